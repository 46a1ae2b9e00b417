"""A task can be named without its processor where that is unambiguous."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.services.control import Control
from flowctl.services.networks import renaming, sockets, task_names
from flowctl.tui.commands.command_line import Names
from flowctl.tui.commands.commands import CommandNames, complete, parse
from tests.support import screen

_PAUSED = frozenset({"processor", "socket"})


def recipe(network: str, **processors: str) -> dict[str, Any]:
    """Return a recipe; each value lists the sockets of a processor."""
    source = {"code": "def do(x): return x"}
    specs = {
        name: {"source": source, "sockets": dict.fromkeys(names.split(), "do")}
        for name, names in processors.items()
    }
    return {"version": 1, "network": network, "processors": specs}


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with screen.home(tmp_path / "home") as home:
        home.apply(
            recipe("orders", tasks="price bill mail ship", slow="bill", mail="send", scan="scan")
        )
        home.apply(recipe("depot", tasks="ship scan"))
        yield home.control


@pytest.mark.parametrize(
    ("name", "address"),
    [
        ("price", "orders/tasks.price"),
        ("depot/ship", "depot/tasks.ship"),
        ("mail", "orders/mail.send"),
        ("scan", "orders/scan.scan"),
    ],
)
def test_name_means_a_processor_before_a_task(control: Control, name: str, address: str) -> None:
    assert sockets.find(control, name).address == address


@pytest.mark.parametrize(
    ("name", "listed"),
    [("bill", "slow.bill, tasks.bill"), ("ship", "depot/tasks.ship, orders/tasks.ship")],
)
def test_ambiguous_name_lists_the_tasks(control: Control, name: str, listed: str) -> None:
    with pytest.raises(InvalidInput, match=listed):
        sockets.find(control, name)


def test_name_is_not_sought_in_another_network(control: Control) -> None:
    with pytest.raises(NotFound):
        sockets.find(control, "depot/price")


def test_send_to_a_renamed_processor_keeps_its_target(control: Control) -> None:
    renaming.rename_processor(control, "orders/mail", "post")
    assert sockets.find_target(control, "mail").name == "post.send"


def test_short_names_lead_back_to_their_sockets(control: Control) -> None:
    names = task_names.short_names(control, "orders")
    assert sorted(names.values()) == [
        "price", "scan", "send", "ship", "slow.bill", "tasks.bill", "tasks.mail",
    ]  # fmt: skip
    for address, name in names.items():
        assert sockets.find(control, f"orders/{name}").address == address


@pytest.mark.parametrize(
    ("given", "network", "socket"),
    [
        ("price", "", "tasks.price"),
        ("scan", "", "scan.scan"),
        ("depot/ship", "depot", "tasks.ship"),
        ("depot/tasks.ship", "depot", "tasks.ship"),
        ("parallel", "", "parallel"),
    ],
)
@pytest.mark.slow
def test_filter_gets_the_name_in_records(
    control: Control, given: str, network: str, socket: str
) -> None:
    call_filter = sockets.in_filter(control, CallFilter(socket=given))
    assert (call_filter.network, call_filter.socket) == (network, socket)


def test_processor_keeps_its_name_where_both_are_accepted(control: Control) -> None:
    assert sockets.as_task(control, "mail") is None
    assert sockets.as_task(control, "price").name == "tasks.price"


def test_cockpit_completes_and_pauses_a_task_by_its_short_name(control: Control) -> None:
    names = Names()
    names.read(control)
    words = CommandNames(views={}, looks=frozenset(), verbs={"pause": _PAUSED}, shell=frozenset())
    assert complete("pause pri", words, names) == ["pause price"]
    assert parse("pause price mail", words, names).names == (
        ("socket", "price"),
        ("processor", "mail"),
    )
    assert names.full_name("", "price") == "tasks.price"
