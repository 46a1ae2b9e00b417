"""What a delivery contributes to a join, and what a complete join runs with."""

from typing import Any

import msgspec
import pytest

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.joins import arrival, complete, is_join
from flowctl.errors import Malformed
from flowctl.model.calls.joining import Slot, needs
from flowctl.model.calls.messages import Gather
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.networks.flow import Argument, Join, JoinMode
from tests.support.flows import item, message, plug, route

LEFT = plug("a.x", "add.pair", argument="left")
GATHER = plug("parse.rows", "sum.up", gather="read.file")
SIGNATURE = [
    Argument(name="left", position=0, kind="POSITIONAL_OR_KEYWORD"),
    Argument(name="right", position=1, kind="POSITIONAL_OR_KEYWORD"),
    Argument(name="scale", position=2, kind="POSITIONAL_OR_KEYWORD", has_default=True),
    Argument(name="rest", position=3, kind="VAR_POSITIONAL"),
    Argument(name="only", position=4, kind="KEYWORD_ONLY"),
]


def slot(argument: str, body: bytes, content_type: str = "application/json", **fields: Any) -> Slot:
    value = message(body=body, content_type=content_type, **fields)
    return Slot(socket="shop.sum.up", key="k", argument=argument, message=value)


def test_only_plugs_on_arguments_and_gathers_join() -> None:
    assert is_join(item(route(inbound=LEFT)), lambda _: SIGNATURE)
    assert is_join(item(route(inbound=GATHER)), lambda _: SIGNATURE)
    assert not is_join(item(route(inbound=plug("a.x", "add.pair"))), lambda _: SIGNATURE)


def test_defaults_and_variadics_are_not_waited_for() -> None:
    assert needs(SIGNATURE) == ("left", "right")


def test_an_argument_is_one_value_of_a_zip() -> None:
    found = arrival(item(route(inbound=LEFT)), SIGNATURE)
    assert (found.mode, found.slot.socket, found.slot.key, found.slot.argument, found.needs) == (
        "zip",
        "shop.add.pair",
        "",
        "left",
        ("left", "right"),
    )


def test_join_by_run_combines_only_values_of_the_same_run() -> None:
    through = route(inbound=LEFT, join=Join(mode=JoinMode.LATEST, by_run=True))
    found = arrival(item(through), SIGNATURE)
    assert (found.mode, found.slot.key) == ("latest", "r1")


def argument_call(argument: str, together: str = "", **join: Any) -> ActiveCall:
    """Return a value as a program sends it to an argument."""
    through = route(join=Join(**join)) if join else route()
    return item(through, call_id=argument, argument=argument, together=together)


@pytest.mark.parametrize("join", [{}, {"mode": JoinMode.LATEST}, {"by_run": True}])
def test_arguments_of_one_call_are_joined_only_with_each_other(join: dict[str, Any]) -> None:
    names = "scale,right,left"
    found = [arrival(argument_call(name, names, **join), SIGNATURE) for name in names.split(",")]
    assert {(entry.mode, entry.slot.key, entry.needs) for entry in found} == {
        ("zip", "r1", ("left", "right", "scale"))
    }


def test_partial_arguments_are_joined_with_values_from_other_sources() -> None:
    found = arrival(argument_call("left", "left,scale", by_arrival=True), SIGNATURE)
    assert (found.slot.key, found.needs) == ("", ("left", "right"))


@pytest.mark.parametrize("together", ["left", "left,scale"])
def test_partial_arguments_fail_without_a_rule_or_a_plug(together: str) -> None:
    with pytest.raises(Malformed, match='missing argument "right"'):
        arrival(argument_call("left", together), SIGNATURE)


@pytest.mark.parametrize(
    "made", [argument_call("lef"), argument_call("left", "left,lef"), argument_call("rest")]
)
def test_unknown_argument_is_rejected_before_joining(made: ActiveCall) -> None:
    with pytest.raises(Malformed, match="has no argument"):
        arrival(made, SIGNATURE)


def test_function_with_kwargs_accepts_any_argument_name() -> None:
    anything = [*SIGNATURE, Argument(name="more", position=5, kind="VAR_KEYWORD")]
    assert arrival(argument_call("colour"), anything).slot.argument == "colour"


def test_gather_takes_its_position_from_the_scatter() -> None:
    gathers = (Gather("read.file", "p", 4, 9), Gather("other.x", "q", 0, 1))
    found = arrival(item(route(inbound=GATHER), gathers=gathers, plug=GATHER.name), [])
    assert (found.mode, found.slot.argument, found.total) == ("gather", "4", 9)


def test_a_gather_recognises_values_by_the_id_of_a_renamed_generator() -> None:
    through = route(inbound=GATHER)
    outer, inner = (
        Gather("top.all", "o", 1, 2, "id-top"),
        Gather("load.file", "p", 2, 3, "id-read.file"),
    )
    made = item(through, gathers=(outer, inner), plug=GATHER.name)
    assert arrival(made, []).slot.key == f"{GATHER.name}:p"
    complete(made, arrival(made, []), [slot("0", b"1", gathers=(outer, inner))])
    assert made.gathers == (outer,)


def test_values_of_an_earlier_release_are_gathered_after_their_generator_was_renamed() -> None:
    through = route(inbound=GATHER)
    old, other = Gather("source.file", "p", 2, 3), Gather("top.all", "o", 1, 2, "id-top")
    made = item(through, gathers=(other, old), plug=GATHER.name)
    found = arrival(made, [])
    assert (found.slot.key, found.slot.argument, found.total) == (f"{GATHER.name}:p", "2", 3)
    ambiguous = item(through, gathers=(Gather("a.x", "a", 0, 1), old), plug=GATHER.name)
    with pytest.raises(Malformed, match=r"read\.file"):
        arrival(ambiguous, [])


def test_value_from_outside_the_scatter_is_rejected() -> None:
    with pytest.raises(Malformed, match=r"read\.file"):
        arrival(item(route(inbound=GATHER)), [])


def test_a_complete_gather_runs_with_the_list_in_order_without_absent_places() -> None:
    outer, inner = Gather("top.all", "o", 1, 2), Gather("read.file", "p", 2, 3)
    made = item(route(inbound=GATHER), gathers=(outer, inner), plug=GATHER.name)
    values = [("0", b"1"), ("1", b"null", ABSENT), ("2", b"3")]
    complete(made, arrival(made, []), [slot(*own, gathers=(outer, inner)) for own in values])
    assert msgspec.json.decode(made.input.body) == [1, 3]
    assert made.gathers == (outer,), "the scatter ends here, the outer one goes on"


def test_a_join_of_two_positions_keeps_the_tickets_of_both_for_a_later_gather() -> None:
    gather = plug("add.pair", "sum.up", gather="read.file")
    made = item(route(gather, inbound=LEFT, beyond=(plug("read.file", "a.x"),)))
    first, second = (Gather("read.file", "p", n, 2, "id-read.file", gather.name) for n in (0, 1))
    slots = [slot("left", b"1", gathers=(first,)), slot("right", b"2", gathers=(second,))]
    complete(made, arrival(made, SIGNATURE), slots)
    assert made.gathers == (first, second)


def test_a_complete_zip_runs_with_named_arguments() -> None:
    made = item(route(inbound=LEFT))
    complete(made, arrival(made, SIGNATURE), [slot("left", b"[1]"), slot("right", b'"x"')])
    assert (msgspec.json.decode(made.input.body), made.named) == ({"left": [1], "right": "x"}, True)


def test_only_plugs_start_the_join_of_a_typed_task() -> None:
    with pytest.raises(Malformed, match='missing argument "right"'):
        arrival(item(route(typed=True), argument="left"), SIGNATURE)
    assert arrival(item(route(inbound=LEFT, typed=True)), SIGNATURE).needs == ("left", "right")
