"""Whatever a person does, undo gives back exactly what was there, and redo what had become of it."""

import dataclasses
from collections.abc import Callable, Iterator, Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.errors import Conflict, FlowError, Refused
from flowctl.model.cluster.journal import Author, DesiredState
from flowctl.model.networks.flow import DeploymentSpec, NetworkSpec, PlugSpec
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import Desired
from flowctl.services import change_log
from flowctl.services.calls import gates_and_data
from flowctl.services.cluster import processors
from flowctl.services.control import Control, open_control
from flowctl.services.networks import network_edits, networks, recipe_reading, recipes, undo
from flowctl.services.queues import queues
from tests.support.stores import apply, beat, empty, outgoing, processor, shop

Act = tuple[str, str]

NAMES = ("parse", "store", "extra")


@pytest.fixture(scope="module")
def base(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Control]:
    home = str(tmp_path_factory.mktemp("home"))
    chosen = load({"FLOWCTL_HOME": home, "HOME": home})
    chosen.paths.make()
    with open_control(chosen) as control:
        control.store.migrate()
        yield control


def begin(base: Control) -> None:
    empty(base.store)
    apply(base.store, shop())
    beat(base.store, "h1")


def me(base: Control) -> Control:
    """A command of its own, as each is."""
    return base.for_user("cli", "flowctl test")


def do(control: Control, act: Act) -> None:
    """Carry one act out; what cannot be in the present state changes nothing."""
    what, name = act
    try:
        _DOING[what](control, name)
    except FlowError:
        return


def _edit(control: Control, change: network_edits.Edit) -> None:
    network_edits.carry_out(control, network_edits.edit(control, "shop", change), force=True)


def _variant(control: Control, name: str) -> None:
    present = control.store.flows.spec("shop")
    spec = replace(
        present,
        strategy="EFFICIENT",
        processors=tuple(
            replace(spec, concurrency=spec.concurrency + 1, enabled=spec.name != name, timeout=7.0)
            for spec in present.processors
        ),
    )
    recipes.apply(control, recipes.plan(control, recipe_reading.from_spec(spec)))


def _serve(control: Control, name: str) -> None:
    from flowctl.services.cluster import fleet

    desired = {"parse": Desired.PAUSED, "store": Desired.RUNNING, "extra": Desired.STOPPED}[name]
    fleet.request_agent(control, "h1", desired)


_PLUG = PlugSpec(source="parse.tick", target="store.save")
_DOING: dict[str, Callable[[Control, str], object]] = {
    "scale": lambda control, name: processors.scale(control, name, "+3"),
    "pause": lambda control, name: processors.request(control, name, Desired.PAUSED),
    "start": lambda control, name: processors.request(control, name, Desired.RUNNING),
    "stop": lambda control, name: processors.request(control, name, Desired.STOPPED),
    "restart": processors.restart,
    "drop": lambda control, name: _edit(control, network_edits.without_processor(name)),
    "add": lambda control, name: _edit(
        control, network_edits.with_processor(processor(name, "run"))
    ),
    "unplug": lambda control, _: _edit(
        control, network_edits.without_plug("parse.rows-store.save")
    ),
    "plug": lambda control, _: _edit(control, network_edits.with_plug(_PLUG)),
    "apply": _variant,
    "socket": lambda control, name: _edit(control, network_edits.without_socket(f"{name}.tick")),
    "pin": lambda control, name: _edit(
        control,
        network_edits.with_deployment(
            DeploymentSpec(name=f"{name}-1", processor=name, agent="h1", concurrency=1)
        ),
    ),
    "unpin": lambda control, name: _edit(control, network_edits.without_deployment(f"{name}-1")),
    "delete": lambda control, _: networks.delete(control, "shop", force=True),
    "agent": _serve,
}
ACTS = st.lists(st.tuples(st.sampled_from(sorted(_DOING)), st.sampled_from(NAMES)), max_size=7)


def observe(control: Control) -> tuple[DesiredState | None, str, str]:
    """Everything that acts can change: the network, its recipe as text, the agent."""
    standing = control.store.journal.desired_state("shop")
    text = recipes.export(control, "shop") if standing else ""
    return standing, text, control.store.fleet.agent("h1").requested_status


@pytest.mark.slow
@settings(max_examples=15, deadline=None)
@given(acts=ACTS)
def test_every_change_can_be_undone_and_redone(base: Control, acts: Sequence[Act]) -> None:
    begin(base)
    states = [observe(base)]
    numbers = [0]
    for act in acts:
        do(me(base), act)
        newest = change_log.history(base, limit=1)
        if newest and newest[0].id != numbers[-1] and newest[0].can_be_undone:
            states.append(observe(base))
            numbers.append(newest[0].id)
        else:
            assert observe(base) == states[-1]
    for number, before in zip(numbers[:0:-1], states[-2::-1], strict=True):
        undo.undo(me(base), number, force=True)
        assert observe(base) == before
    for number, after in zip(numbers[1:], states[1:], strict=True):
        undo.redo(me(base), number, force=True)
        assert observe(base) == after


@pytest.mark.slow
@settings(max_examples=15, deadline=None)
@given(acts=ACTS, chosen=st.integers(0, 20))
def test_out_of_order_undo_is_rejected_or_reverts_only_its_own_change(
    base: Control, acts: Sequence[Act], chosen: int
) -> None:
    begin(base)
    for act in acts:
        do(me(base), act)
    done = [entry for entry in change_log.history(base) if entry.can_be_undone]
    if not done:
        return
    entry, before = done[chosen % len(done)], observe(base)
    try:
        undo.undo(me(base), entry.id, force=True)
    except FlowError:
        assert observe(base) == before
        assert not change_log.find(base, entry.id).undone_by
        return
    undo.redo(me(base), entry.id, force=True)
    assert observe(base) == before


def test_stale_undo_is_rejected_with_a_clear_message(base: Control) -> None:
    begin(base)
    processors.scale(me(base), "parse", "4")
    processors.scale(me(base), "parse", "6")
    first = change_log.history(base)[-1]
    with pytest.raises(Conflict, match="processor parse changed since then") as caught:
        undo.undo(me(base), first.id)
    assert "flowctl history" in caught.value.remedy
    assert base.store.flows.processor("parse").spec.concurrency == 6


def test_one_command_is_undone_as_one(base: Control) -> None:
    begin(base)
    before, control = observe(base), me(base)
    processors.request(control, "parse", Desired.PAUSED)
    processors.request(control, "store", Desired.STOPPED)
    assert len(undo.undo(me(base))) == 2
    assert observe(base) == before
    assert len(undo.redo(me(base))) == 2
    assert base.store.flows.processor("store").requested_status is Desired.STOPPED


def test_nothing_is_undone_twice(base: Control) -> None:
    begin(base)
    processors.scale(me(base), "parse", "4")
    (entry,) = undo.undo(me(base))
    with pytest.raises(Refused, match="was already undone"):
        undo.undo(me(base), entry.id)
    with pytest.raises(Refused, match="is an undo of"):
        undo.undo(me(base), change_log.history(base)[0].id)
    with pytest.raises(FlowError):
        undo.undo(me(base))


def test_redo_targets_the_latest_own_undo_regardless_of_the_original_author(base: Control) -> None:
    begin(base)
    processors.scale(me(base), "parse", "4")
    undo.undo(me(base))
    bob = Author(who="bob@h2", interface="cli", command="flowctl scale", batch="b")
    processors.scale(dataclasses.replace(base, author=bob), "store", "8")
    undo.undo(me(base), change_log.history(base)[0].id)
    assert [entry.who for entry in undo.redo(me(base))] == ["bob@h2"]
    assert base.store.flows.processor("store").spec.concurrency == 8
    assert base.store.flows.processor("parse").spec.concurrency == 1
    undo.redo(me(base))
    assert base.store.flows.processor("parse").spec.concurrency == 4


def test_irreversible_change_hides_earlier_changes_from_undo(base: Control) -> None:
    begin(base)
    processors.scale(me(base), "parse", "4")
    first = change_log.history(base)[0]
    base.broker.declare([QueueSpec(name="shop.parse.rows")])
    base.broker.publish([outgoing("a", "shop.parse.rows", origin="")])
    queues.purge(me(base), "shop.parse.rows", for_good=True)
    with pytest.raises(Refused, match="cannot be undone") as caught:
        undo.undo(me(base))
    assert f"flowctl undo {first.id} undoes the one before" in caught.value.remedy
    assert base.store.flows.processor("parse").spec.concurrency == 4
    undo.undo(me(base), first.id)
    assert base.store.flows.processor("parse").spec.concurrency == 1


def test_undo_restores_replaced_code(base: Control) -> None:
    from flowctl.model.networks.flow import Task
    from flowctl.services.networks import sockets

    begin(base)
    task = Task(name="rows", processor="parse", module="shop.work")
    base.store.flows.save_tasks("shop", "parse", (task,))
    sockets.override(me(base), "parse.rows", "def rows(): return 1")
    sockets.override(me(base), "parse.rows", "def rows(): return 2")
    _edit(me(base), network_edits.without_processor("parse"))
    undo.undo(me(base), force=True)
    assert sockets.task(base, "parse.rows")[0].code.endswith("2")
    undo.undo(me(base))
    assert sockets.task(base, "parse.rows")[0].code.endswith("1")
    undo.undo(me(base))
    assert not sockets.task(base, "parse.rows")[0].code


def test_journal_records_user_and_command(base: Control) -> None:
    begin(base)
    control = base.for_user("tui", "flowctl add processor x --git https://me:secret@host/x.git")
    processors.scale(control, "parse", "4")
    (entry,) = change_log.history(base)
    assert entry.who.count("@") == 1
    assert entry.interface == "tui"
    assert entry.command == "flowctl add processor x --git https://me:***@host/x.git"
    assert entry.result == "processor parse concurrency 1 > 4"
    processors.scale(base.for_user("python"), "parse", "5")
    assert change_log.history(base)[0].command == "flowctl scale shop/parse=5"
    processors.scale(base, "parse", "6")
    assert len(change_log.history(base)) == 2, "daemons write no journal"


def test_recreated_network_is_not_overwritten(base: Control) -> None:
    begin(base)
    networks.delete(me(base), "shop", force=True)
    apply(base.store, NetworkSpec(name="shop"))
    with pytest.raises(Conflict, match="network shop"):
        undo.undo(me(base))


def test_a_gate_is_closed_and_opened_again(base: Control) -> None:
    begin(base)
    gate = processor("tide", "level", type=ProcessorType.GATE)
    _edit(me(base), network_edits.with_processor(gate))
    gates_and_data.set_gate(me(base), "tide", closed=True)
    assert change_log.history(base)[0].result == "gate tide open > closed"
    _edit(me(base), network_edits.without_processor("tide"))
    undo.undo(me(base))
    assert base.store.flows.processor("tide").closed
    undo.undo(me(base))
    assert not base.store.flows.processor("tide").closed
    undo.redo(me(base))
    assert base.store.flows.processor("tide").closed


def test_undo_restores_a_plug_name_with_its_queued_messages(base: Control) -> None:
    begin(base)
    before = observe(base)
    base.broker.declare([QueueSpec(name="shop.parse.rows-store.save")])
    base.broker.publish([outgoing("c1", "shop.parse.rows-store.save")])
    change = network_edits.with_plug_changed(
        "parse.rows-store.save", lambda it: replace(it, name="wide")
    )
    network_edits.carry_out(base.for_user("cli"), network_edits.edit(base, "shop", change))
    assert waits(base) == {"shop.wide": 1}
    undo.undo(me(base))
    assert (waits(base), observe(base)) == ({"shop.parse.rows-store.save": 1}, before)
    undo.redo(me(base))
    assert waits(base) == {"shop.wide": 1}


def waits(base: Control) -> dict[str, int]:
    """Where messages wait."""
    found = base.broker.depth(["shop.wide", "shop.parse.rows-store.save"])
    return {name: depth.ready for name, depth in found.items() if depth.ready}
