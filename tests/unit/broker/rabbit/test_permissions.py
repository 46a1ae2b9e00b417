"""The permissions of accounts at RabbitMQ, tried on names of queues and exchanges."""

import re
from datetime import UTC, datetime
from typing import Any

import pytest

from flowctl.broker.rabbit.management.permissions import permissions_of
from flowctl.model import addresses
from flowctl.model.cluster.access import Account, Right, Role
from flowctl.model.ids import new_id

OWN, OTHER = "shop.price.total", "orders.price.total"
TRASH = addresses.trash_queue(addresses.QueueName(OWN), new_id()[-8:])
FOREIGN = ("celery", "amq.topic", "amq.gen-x.y", "amq.default.x")
"""Names that flowctl gives to nothing."""
NAMES = (
    OWN, OTHER, TRASH, "shopping.price.total", "amq.default", "flowctl.network.shop", "flowctl.network.orders",
    "flowctl.due", "flowctl.lost", "flowctl.delay.1024ms", "flowctl.probe", *FOREIGN,
)  # fmt: skip


def permitted_names(role: Role, **options: Any) -> dict[str, set[str]]:
    """Return the names that each permission of an account includes, as the server matches them."""
    account = Account(
        name="ana", role=role, created_by="x", created_at=datetime.now(UTC), **options
    )
    granted = permissions_of(account)
    patterns = {"configure": granted.configure, "write": granted.write, "read": granted.read}
    return {
        name: {one for one in NAMES if re.search(pattern, one)}
        for name, pattern in patterns.items()
    }


@pytest.mark.parametrize("role", [Role.OPERATOR, Role.DEVELOPER, Role.ADMIN])
def test_users_only_publish_to_their_networks(role: Role) -> None:
    own = {OWN, TRASH, "flowctl.network.shop", "flowctl.probe"}
    found = permitted_names(role, networks=("shop",))
    assert found == {"configure": set(), "write": own, "read": set()}


def test_a_developer_of_all_networks_cannot_use_the_exchanges_of_daemons() -> None:
    found = permitted_names(Role.DEVELOPER)
    assert found["write"] >= {OWN, OTHER, "flowctl.network.orders"}
    assert not found["write"] & {
        "amq.default",
        "flowctl.due",
        "flowctl.lost",
        "flowctl.delay.1024ms",
    }
    assert not found["read"] | found["configure"]


def test_a_viewer_neither_sends_nor_reads_messages() -> None:
    assert permitted_names(Role.VIEWER, networks=("shop",)) == {
        "configure": set(),
        "write": {OWN, TRASH},
        "read": set(),
    }


def test_single_rights_count() -> None:
    granted = permitted_names(Role.VIEWER, networks=("shop",), granted=(Right.SEND,))
    assert granted["write"] == {OWN, TRASH, "flowctl.network.shop", "flowctl.probe"}
    revoked = permitted_names(Role.OPERATOR, networks=("shop",), revoked=(Right.SEND,))
    assert revoked["write"] == {OWN, TRASH}


def test_administrators_use_everything() -> None:
    assert set(map(frozenset, permitted_names(Role.ADMIN).values())) == {frozenset(NAMES)}


def test_daemons_use_only_what_flowctl_declares() -> None:
    own = set(NAMES) - {"amq.default", *FOREIGN}
    used = {"write": own | {"amq.default"}, "read": own}
    assert permitted_names(Role.SCHEDULER) == {"configure": own, **used}
    assert permitted_names(Role.AGENT) == {"configure": {"flowctl.due", "flowctl.lost"}, **used}


def test_the_http_api_only_publishes_to_networks() -> None:
    assert permitted_names(Role.API) == permitted_names(Role.DEVELOPER)


def test_special_characters_in_names_have_no_meaning() -> None:
    account = Account(
        name="ana",
        role=Role.DEVELOPER,
        networks=("a-b",),
        created_by="x",
        created_at=datetime.now(UTC),
    )
    pattern = permissions_of(account).write
    assert re.search(pattern, "a-b.c.d")
    assert not re.search(pattern, "a-b")
    assert not re.search(pattern, "axb.c.d")
