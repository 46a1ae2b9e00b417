"""Addresses as the configurations of other programs have them mean the same here, or are refused by name."""

from pathlib import Path

import pika
import pytest

from flowctl.base.config.settings import Settings, load
from flowctl.errors import Misconfigured

SECRET = "hunter2"


def settings(tmp_path: Path, **values: str) -> Settings:
    return load(
        {"FLOWCTL_HOME": str(tmp_path)} | {f"FLOWCTL_{k.upper()}": v for k, v in values.items()}
    )


@pytest.mark.parametrize(
    ("url", "host", "port", "user", "password", "virtual_host"),
    [
        ("amqp://mq", "mq", 5672, "guest", "guest", "/"),
        ("amqp://mq/", "mq", 5672, "guest", "guest", "/"),
        ("amqp://mq//", "mq", 5672, "guest", "guest", "/"),
        ("amqp://mq/%2F", "mq", 5672, "guest", "guest", "/"),
        ("amqp://mq/%2f", "mq", 5672, "guest", "guest", "/"),
        ("amqp://mq/shop", "mq", 5672, "guest", "guest", "shop"),
        ("amqp://mq//shop", "mq", 5672, "guest", "guest", "/shop"),
        ("amqp://mq/eu/shop", "mq", 5672, "guest", "guest", "eu/shop"),
        ("amqp:///shop", "localhost", 5672, "guest", "guest", "shop"),
        ("amqp://me@mq:5673//", "mq", 5673, "me", "guest", "/"),
        ("amqp://me:@mq/", "mq", 5672, "me", "guest", "/"),
        ("amqp://m%40e:p%2Fw%23@mq/a%20b", "mq", 5672, "m@e", "p/w#", "a b"),
        ("amqp://me:x@[::1]:5673//", "::1", 5673, "me", "x", "/"),
        ("amqp://me:x@[::1]", "::1", 5672, "me", "x", "/"),
        ("pyamqp://me:x@mq//", "mq", 5672, "me", "x", "/"),
        ("AMQP://me:x@mq//?heartbeat=30", "mq", 5672, "me", "x", "/"),
        ("amqps://me:x@mq//", "mq", 5671, "me", "x", "/"),
    ],
)
def test_all_rabbitmq_url_forms_resolve_to_the_same_address(
    tmp_path: Path, url: str, host: str, port: int, user: str, password: str, virtual_host: str
) -> None:
    found = pika.URLParameters(settings(tmp_path, broker=url).broker)
    assert (found.host, found.port, found.virtual_host) == (host, port, virtual_host)
    assert (found.credentials.username, found.credentials.password) == (user, password)
    assert (found.ssl_options is not None) == url.startswith("amqps")


@pytest.mark.parametrize(
    ("url", "why"),
    [
        ("redis://mq:6379/0", "is not a RabbitMQ URL"),
        ("mq:5672", "is not a RabbitMQ URL"),
        (f"amqp://me:{SECRET}@a//;amqp://you:{SECRET}@b//", "contains several brokers"),
        (f"amqp://me:{SECRET}@a,b:amqp/", "an invalid port"),
        (f"amqp://me:{SECRET}@a,,b/", "an empty entry"),
        (f"amqp://me:{SECRET}#1@mq/", "a character that must be escaped"),
        (f"amqp://me:{SECRET}/1@mq/", "a character that must be escaped"),
        (f"amqp://me:{SECRET}@::1:5672/", "an IPv6 address without brackets"),
        (f"amqp://me:{SECRET}@mq:amqp/", "an invalid port"),
        (f"amqp://me:{SECRET}", "an invalid port"),
    ],
)
def test_invalid_address_is_rejected_with_its_cause(tmp_path: Path, url: str, why: str) -> None:
    with pytest.raises(Misconfigured, match=why) as refused:
        settings(tmp_path, broker=url)
    assert SECRET not in f"{refused.value} {refused.value.remedy}"


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://me:x@db:5433/flow?sslmode=require",
        "postgresql+psycopg2://me:x@db:5433/flow?sslmode=require",
        "postgresql+asyncpg://me:x@db:5433/flow?sslmode=require",
        "db+postgresql://me:x@db:5433/flow?sslmode=require",
    ],
)
def test_sqlalchemy_postgres_urls_are_converted_for_libpq(tmp_path: Path, url: str) -> None:
    assert settings(tmp_path, state=url).state == "postgresql://me:x@db:5433/flow?sslmode=require"


@pytest.mark.parametrize("url", ["mysql://db/flow", "db:5432/flow", "postgresql:flow", "file:///x"])
def test_other_databases_are_refused(tmp_path: Path, url: str) -> None:
    with pytest.raises(Misconfigured, match="is not the URL of a supported database") as refused:
        settings(tmp_path, state=url)
    assert "postgresql://" in refused.value.remedy
