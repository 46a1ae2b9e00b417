"""Addresses of RabbitMQ as pika connects to them."""

import ssl
from pathlib import Path

import pytest

from flowctl.broker.rabbit.address import parameters_of, tls_files
from flowctl.broker.rabbit.connection import read_loss
from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.errors import BrokerUnavailable, Misconfigured
from tests.servers.authority import Authority
from tests.support.web_server import reply, web_server

SECRET = "hunter2-canary"


def test_a_url_becomes_parameters_with_bounded_waits() -> None:
    parameters = parameters_of(
        f"amqp://me:{SECRET}@host:5673/flows?verify=verify_none", "agent publish"
    )
    assert (parameters.host, parameters.port) == ("host", 5673)
    assert parameters.virtual_host == "flows"
    assert parameters.heartbeat == 15
    assert parameters.stack_timeout == 10
    assert parameters.connection_attempts == 1
    assert parameters.client_properties["connection_name"] == "agent publish"


def test_a_url_over_tls_checks_the_name_of_the_host() -> None:
    parameters = parameters_of("amqps://me:x@broker.example/", "n")
    assert parameters.ssl_options is not None
    assert parameters.ssl_options.server_hostname == "broker.example"
    assert parameters.ssl_options.context.check_hostname


@pytest.mark.parametrize(("host", "port"), [("mq", 5671), ("mq:5672", 5672)])
def test_a_private_authority_spares_the_time_to_load_those_of_the_system(
    host: str, port: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(ssl.SSLContext, "load_default_certs")
    authority = Authority(tmp_path / "ca").certificate
    parameters = parameters_of(f"amqps://{host}/?cacertfile={authority}", "n")
    assert parameters.port == port
    assert parameters.ssl_options is not None
    assert parameters.ssl_options.server_hostname == "mq"


@pytest.mark.parametrize(
    "url", [f"amqp://me:{SECRET}@localhost:port/", f"amqp://me:{SECRET}@localhost/?heartbeat=x"]
)
def test_invalid_url_is_reported_without_its_password(url: str) -> None:
    with pytest.raises(Misconfigured) as caught:
        parameters_of(url, "n")
    assert SECRET not in str(caught.value)
    assert caught.value.__cause__ is None
    assert caught.value.__context__ is None


@pytest.mark.parametrize(
    "query",
    [
        "verify=verify_none&server_name_indication=mq.example",
        "ssl_cert_reqs=none&ssl_server_hostname=mq.example",
    ],
)
def test_tls_options_follow_rabbitmq_and_celery_names(query: str) -> None:
    parameters = parameters_of(f"amqps://me:x@h/v?{query}&heartbeat=60", "n")
    assert parameters.ssl_options is not None
    assert parameters.ssl_options.server_hostname == "mq.example"
    assert parameters.ssl_options.context.verify_mode is ssl.CERT_NONE


@pytest.mark.parametrize("query", ["", "?server_name_indication=mq.example", "?verify=verify_peer"])
def test_servers_are_verified_unless_the_url_forbids_it(query: str) -> None:
    parameters = parameters_of(f"amqps://me:x@h/v{query}", "n")
    assert parameters.ssl_options is not None
    assert parameters.ssl_options.context.verify_mode is ssl.CERT_REQUIRED
    assert parameters.ssl_options.context.check_hostname
    assert tls_files(f"amqps://me:x@h/v{query}")[0]


def test_an_unknown_authority_is_not_taken_for_a_server_that_is_down() -> None:
    refused = ssl.SSLCertVerificationError(1, "certificate verify failed: unknown authority")
    assert "cacertfile" in read_loss(refused).error("mq").remedy
    assert "is running" in read_loss(ConnectionRefusedError(111, "refused")).error("mq").remedy


@pytest.mark.slow
def test_the_http_api_is_verified_like_the_broker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority, context = Authority(tmp_path / "ca"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("server"))
    with web_server(reply(200, b'{"tags": ["administrator"]}'), tls=context) as server:
        with pytest.raises(BrokerUnavailable, match="certificate verify failed") as caught:
            RabbitAccounts("amqps://127.0.0.1/", server.url).check()
        assert "cacertfile" in caught.value.remedy
        for query in (f"cacertfile={authority.certificate}", "verify=verify_none"):
            RabbitAccounts(f"amqps://127.0.0.1/?{query}", server.url).check()
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.certificate))
        RabbitAccounts("amqps://127.0.0.1/", server.url).check()
    assert len(server.requests) == 3


def test_missing_certificates_are_reported() -> None:
    with pytest.raises(
        Misconfigured, match="certificates cannot be loaded: No such file"
    ) as caught:
        parameters_of(f"amqps://me:{SECRET}@h/?cacertfile=/nowhere/ca.pem", "n")
    assert SECRET not in str(caught.value)


def test_an_unknown_option_is_named_without_its_value() -> None:
    with pytest.raises(Misconfigured, match='the option "colour" cannot be used') as caught:
        parameters_of(f"amqp://localhost/?heartbeat=5&colour={SECRET}", "n")
    assert SECRET not in str(caught.value)
