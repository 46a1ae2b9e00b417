"""Servers on other hosts need verified TLS, unless their URL declines it."""

import pytest

from flowctl.broker.connect import open_broker
from flowctl.broker.rabbit.address import parameters_of
from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.errors import Misconfigured
from flowctl.state.backends.postgres import PostgresDriver


@pytest.mark.parametrize(
    ("url", "mode"),
    [
        ("postgresql://me@db.invalid/x", "verify-full"),
        ("postgresql://me@localhost,db.invalid/x", "verify-full"),
        ("postgresql://me@/x?host=db.invalid", "verify-full"),
        ("postgresql://me@db.invalid/x?sslmode=prefer", "prefer"),
        ("postgresql://me@127.0.0.1/x", None),
        ("postgresql://me@/x?host=/run/postgresql", None),
    ],
)
def test_a_database_on_another_host_is_verified(
    url: str, mode: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PGSSLMODE", raising=False)
    assert PostgresDriver(url)._dsn.get("sslmode") == mode


@pytest.mark.parametrize("url", ["amqp://me:x@mq.invalid/", "amqp://me:x@localhost,mq.invalid/"])
def test_a_login_goes_to_no_other_host_in_plain_text(url: str) -> None:
    for begin in (open_broker, RabbitAccounts):
        with pytest.raises(Misconfigured, match=r"to mq\.invalid without encryption"):
            begin(url)


def test_the_url_of_a_broker_can_decline_tls() -> None:
    assert parameters_of("amqp://mq.invalid/?verify=verify_none", "test").ssl_options is None
