"""In copies of networks, the plugs of gathers and of `wait: all` keep their names, on both databases."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.naming import named_target
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.load.nodes import no_source
from flowctl.services.control import Control, open_control
from flowctl.services.editing import drafts
from flowctl.services.networks import recipes, renaming, undo
from flowctl.services.queues import queues
from flowctl.state.store import Store
from tests.support.stores import apply, enqueue, outgoing, processor


def user(name: str, network: str) -> ProcessorSpec:
    return ProcessorSpec(name=name, source=no_source(name), network=network, concurrency=0)


ALL = (SocketSpec(name="all", task="all", wait_all=True),)
LISTS = NetworkSpec(
    name="lists",
    processors=(
        processor("do", "work"),
        processor("pair", sockets=ALL),
        processor("read", "many"),
        processor("sum", "add", "count"),
        processor("top", "high"),
    ),
    plugs=(
        PlugSpec(source="read.many", target="do.work"),
        PlugSpec(source="do.work", target="sum.add", gather="read.many"),
        PlugSpec(source="do.work", target="sum.count", gather="read.many", name="size"),
        PlugSpec(source="do.work", target="top.high", gather="read.many"),
        PlugSpec(source="sum.add", target="pair.all"),
        PlugSpec(source="sum.count", target="pair.all"),
    ),
)
"""Its results leave in two places."""
SHOP = NetworkSpec(
    name="shop",
    processors=(processor("end", sockets=ALL), user("stats", "lists")),
    plugs=(PlugSpec(source="stats.many", target="end.all"),),
)
MALL = NetworkSpec(name="mall", processors=(user("one", "shop"),))


@pytest.fixture
def control(tmp_path: Path, state_url: str, store: Store) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings) as opened:
        for spec in (LISTS, SHOP, MALL):
            apply(store, spec)
        yield opened.for_user("cli", "flowctl test")


def joined_queues(control: Control) -> dict[str, tuple[str, str]]:
    """Return the queue of each plug whose values wait for others, and how functions call a gather, by ID."""
    return {
        plug.id: (plug.queue, named_target(plug.spec) if plug.spec.gather else "")
        for plug in control.store.flows.plugs()
        if plug.spec.gather or plug.spec.target.endswith(".all")
    }


def arguments(control: Control, socket: str) -> list[str]:
    """Return the sources of the values of a socket in `shop`, in the order of its arguments."""
    plugs = sorted(control.store.flows.plugs("shop"), key=lambda plug: plug.name)
    return [plug.spec.source for plug in plugs if plug.spec.target == socket]


@pytest.mark.slow
@pytest.mark.parametrize("address", ["lists/do", "lists/pair", "shop/stats", "mall/one"])
def test_the_plugs_keep_their_queues(control: Control, address: str) -> None:
    flows, names = control.store.flows, ("lists", "shop", "mall")
    before, plugs = [flows.spec(name) for name in names], joined_queues(control)
    assert len(plugs) == 5 + 7 + 7
    renaming.rename_processor(control, address, "zebra")
    revision = control.store.revision()
    for name in names:
        flows.renew_copies(name)
    assert control.store.revision() == revision
    assert joined_queues(control) == plugs
    undo.undo(control)
    assert [flows.spec(name) for name in names] == before


@pytest.mark.slow
def test_a_new_plug_takes_its_place_among_the_kept_ones(control: Control) -> None:
    renaming.rename_processor(control, "shop/stats", "figures")
    plugs = joined_queues(control)
    last = PlugSpec(source="do.work", target="pair.all", name="third")
    apply(control.store, structs.replace(LISTS, plugs=(*LISTS.plugs, last)))
    assert plugs.items() <= joined_queues(control).items()
    assert arguments(control, "figures-pair.all") == [
        "figures-sum.add", "figures-sum.count", "figures-do.work",
    ]  # fmt: skip


@pytest.mark.slow
def test_a_new_order_of_the_arguments_reaches_the_copies(control: Control) -> None:
    renaming.rename_processor(control, "shop/stats", "figures")
    first = structs.replace(LISTS.plugs[-1], name="first")
    apply(control.store, structs.replace(LISTS, plugs=(*LISTS.plugs[:-1], first)))
    assert arguments(control, "figures-pair.all") == ["figures-sum.count", "figures-sum.add"]


@pytest.mark.slow
def test_another_copy_can_take_the_former_name(control: Control) -> None:
    renaming.rename_processor(control, "shop/stats", "figures")
    plugs, spec = joined_queues(control), control.store.flows.spec("shop")
    renamed = NetworkSpec(
        name="shop",
        processors=(spec.processors[0], user("figures", "lists"), user("stats", "lists")),
        plugs=(PlugSpec(source="figures.many", target="end.all", name="stats.many-end.all"),),
    )
    apply(control.store, renamed)
    assert plugs.items() <= joined_queues(control).items()
    assert arguments(control, "stats-pair.all") == ["stats-sum.add", "stats-sum.count"]
    revision = control.store.revision()
    control.store.flows.renew_copies("shop")
    assert control.store.revision() == revision


@pytest.mark.slow
def test_functions_of_a_later_copy_send_by_the_same_names(control: Control) -> None:
    renaming.rename_processor(control, "lists/do", "job")
    apply(control.store, NetworkSpec(name="late", processors=(user("stats", "lists"),)))
    found = {
        named_target(plug.spec) for plug in control.store.flows.plugs("late") if plug.spec.gather
    }
    assert found == {"sum.add", "size", "top.high"}


@pytest.mark.slow
def test_a_plug_that_gathers_the_values_of_a_copy_stays_as_declared(control: Control) -> None:
    def office(name: str, source: str = "do") -> NetworkSpec:
        steps = processor(source, "work"), user(name, "reader"), processor("sum", "add")
        kept = "" if source == "do" else "do.work-sum.add"
        gather = PlugSpec(
            source=f"{source}.work", target="sum.add", gather=f"{name}.many", name=kept
        )
        plugs = gather, PlugSpec(source=f"{name}.many", target=f"{source}.work", name="values")
        return NetworkSpec(name="office", processors=steps, plugs=plugs)

    flows = control.store.flows
    apply(control.store, NetworkSpec(name="reader", processors=(processor("read", "many"),)))
    apply(control.store, office("input"))
    assert flows.spec("office").plugs == office("input").plugs
    plugs = joined_queues(control)
    for address, name in (("office/input", "source"), ("reader/read", "x"), ("office/do", "job")):
        renaming.rename_processor(control, address, name)
    assert flows.spec("office").plugs == office("source", "job").plugs
    assert flows.plug("do.work-sum.add", "office").spec.gather == "source-x.many"
    assert joined_queues(control) == plugs
    revision = control.store.revision()
    flows.renew_copies("office")
    assert control.store.revision() == revision


@pytest.mark.slow
def test_draft_renames_an_embedded_network_processor(control: Control) -> None:
    """It also renames a processor that sends to it; a message waits in every queue."""
    plug = PlugSpec(source="ask.size", target="stats.many")
    processors = (processor("ask", "size"), *SHOP.processors)
    apply(control.store, NetworkSpec(name="shop", processors=processors, plugs=(plug, *SHOP.plugs)))

    def names() -> list[str]:
        return [row.name for row in queues.rows_of(control, "shop")]

    queues.ensure(control, names())
    enqueue(control, [outgoing(name, name) for name in names()])
    before, plugs = control.store.flows.spec("shop"), joined_queues(control)
    draft = drafted.begin(*recipes.present(control, "shop"))
    for old, new in (("stats", "figures"), ("ask", "order")):
        draft = drafted.rename_processor(draft, old, new, f"rename {old}")
    planned = recipes.with_affected(control, drafts.plan(control, draft))
    assert (planned.changes.changes, planned.waiting, planned.affected) == ((), {}, ())
    drafts.apply(control, planned)
    assert control.store.flows.spec("shop") == draft.spec
    assert joined_queues(control) == plugs
    assert queues.count_waiting(control, names()) == dict.fromkeys(names(), 1)
    undo.undo(control)
    assert control.store.flows.spec("shop") == before
    assert joined_queues(control) == plugs
    assert queues.count_waiting(control, names()) == dict.fromkeys(names(), 1)
