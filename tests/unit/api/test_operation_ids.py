"""Names of operations in /openapi.json are unique, also for generators that change case and separators."""

import re
from datetime import timedelta
from typing import Any

from flowctl.api.openapi import document
from flowctl.model.networks.flow import Socket, SocketSpec
from tests.support.stores import NOON


def socket(address: str, age: int = 0, network: str = "shop") -> Socket:
    processor, _, name = address.partition(".")
    at = NOON - timedelta(days=age)
    return Socket(
        id=f"{network}/{address}", name=address, receipt="", created_at=at, updated_at=at,
        network=network, processor=processor, spec=SocketSpec(name=name, task=name), queue="",
        timed_at=at,
    )  # fmt: skip


def operation_ids(*sockets: Socket) -> dict[str, str]:
    """Return the names of all operations by their method and path."""
    paths: dict[str, Any] = document(sockets)["paths"]
    return {
        f"{method} {path}": operation["operationId"]
        for path, item in paths.items()
        for method, operation in item.items()
        if method != "parameters"
    }


def test_names_that_differ_in_separators_or_case_stay_distinct() -> None:
    sockets = [
        socket("a-b.f"), socket("a_b.f"), socket("aB.f"), socket("A_b.f"), socket("a-_b.f"),
        socket("c.d", network="shop-a"), socket("a_c.d"),
    ]  # fmt: skip
    found = [
        "_".join(re.findall("[A-Z]?[a-z0-9]+|[A-Z]+", name)).lower()
        for name in operation_ids(*sockets).values()
    ]
    assert len(found) == len(set(found))
    assert len(found) > len(sockets)


def test_a_socket_keeps_its_name_when_a_similar_one_is_added() -> None:
    place = "post /v1/networks/shop/sockets/a_b.f"
    alone = operation_ids(socket("a_b.f", age=2))[place]
    assert alone == "shop_a_b_f"
    assert operation_ids(socket("a-b.f", age=1), socket("a_b.f", age=2))[place] == alone
