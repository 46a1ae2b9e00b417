import doctest

import pytest

from flowctl.features.monitoring.services import supported_releases
from flowctl.features.monitoring.services.supported_releases import PRODUCTS, find_release


def test_docstring_examples_pass() -> None:
    failed, tried = doctest.testmod(supported_releases)
    assert (failed, tried) == (0, 2)


@pytest.mark.parametrize(
    ("text", "is_supported"),
    [
        ("Postgres 12.22, database flow at db: ok", False),
        ("Postgres 13.1 (Debian 13.1-1), database flow at db: ok", True),
        ("RabbitMQ 3.9.27, cluster mq", False),
        ("RabbitMQ 4.3.0-rc.1, cluster mq", True),
        ("SQLite 3.33.0 at /data/state.db: ok", False),
        ("systemd 252 (252.38-1~deb12u1)", True),
    ],
)
def test_release_is_parsed_from_the_server_version_string(text: str, is_supported: bool) -> None:
    release = find_release(text)
    assert release is not None
    assert release.is_supported is is_supported


def test_another_product_has_no_release() -> None:
    assert find_release("LavinMQ 2.1, cluster Postgres") is None


def test_every_product_was_tested_in_a_supported_release() -> None:
    assert all(support.tested >= support.oldest for support in PRODUCTS.values())
