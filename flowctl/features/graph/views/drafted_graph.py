"""A network with its draft in one picture: what the draft adds, changes and removes. Pure.

A `Draft` has the edits that are not applied yet. An `Item` is a box or a line of the picture.
"""

from collections.abc import Iterable
from datetime import datetime

from msgspec.structs import replace

from flowctl.base.text.formatting import one_line
from flowctl.features.graph.drawing.cursor import Item
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.networks.flow import (
    NetworkSpec,
    Plug,
    PlugKind,
    PlugSpec,
    Processor,
    Socket,
    Topology,
)
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.topology import topology_of
from flowctl.output.render.basics.lines import Line, Span, line
from flowctl.output.render.basics.tones import Tone
from flowctl.recipe.changes.change_text import SIGNS
from flowctl.recipe.changes.diff import Action
from flowctl.recipe.editing.draft import Draft, DraftEdit, summarize_counts

_MARKS: dict[Action, tuple[str, Tone]] = {
    "add": ("added", Tone.GOOD),
    "update": ("changed", Tone.NOTE),
    "remove": ("removed", Tone.BAD),
}


def empty_topology(network: str, now: datetime) -> Topology:
    """Return the topology of a network that does not exist."""
    return topology_of(NetworkSpec(name=network), now)


def combine(stored: Topology, draft: Draft | None) -> Topology:
    """Return a network as its draft describes it, with the objects that the draft removes."""
    if draft is None:
        return stored
    if draft.names:
        stored = _apply_renames(stored, draft)
    drafted = topology_of(_changed_only(stored, draft.spec), stored.network.created_at)
    return replace(
        stored,
        processors=_merge(stored.processors, drafted.processors),
        sockets=_merge(stored.sockets, drafted.sockets),
        plugs=_merge(stored.plugs, drafted.plugs),
    )


def _changed_only(stored: Topology, spec: NetworkSpec) -> NetworkSpec:
    """Return a network with only those processors and plugs that are new or differ.

    Building the record of each takes time.
    """
    processors = {record.name: record.spec for record in stored.processors}
    plugs = {record.name: record.spec for record in stored.plugs}
    return replace(
        spec,
        processors=tuple(
            drafted_spec
            for drafted_spec in spec.processors
            if processors.get(drafted_spec.name) != drafted_spec
        ),
        plugs=tuple(
            drafted_spec
            for drafted_spec in spec.plugs
            if plugs.get(plug_name(drafted_spec)) != drafted_spec
        ),
    )


def _apply_renames(stored: Topology, draft: Draft) -> Topology:
    """Return a network in which renamed processors have their new names."""
    known = topology_of(draft.start, stored.network.created_at)

    def choose[R: (Processor, Socket, Plug)](
        present: Iterable[R], renamed: Iterable[R]
    ) -> tuple[R, ...]:
        records = {record.name: record for record in present}
        return tuple(records.get(record.name, record) for record in renamed)

    return replace(
        stored,
        processors=choose(stored.processors, known.processors),
        sockets=choose(stored.sockets, known.sockets),
        plugs=choose(stored.plugs, known.plugs),
    )


def _merge[R: (Processor, Socket, Plug)](
    stored: Iterable[R], drafted: Iterable[R]
) -> tuple[R, ...]:
    """Return the records of a network with the specs of its draft."""
    records = {record.name: record for record in stored}
    for record in drafted:
        known = records.get(record.name)
        records[record.name] = replace(known, spec=record.spec) if known else record
    return tuple(records[name] for name in sorted(records))


def marks(draft: Draft) -> dict[Item, Span]:
    """Return the mark of each object that the draft changes, such as `+ added`."""
    renamed = {Item(new): Span(f"~ was {old}", Tone.NOTE) for old, new in draft.names.items()}
    changed = {}
    for change in draft.changes.changes:
        label, tone = _MARKS[change.action]
        if change.kind in ("processor", "socket", "plug"):
            item = Item(change.name, change.kind == "plug")
            changed[item] = Span(f"{SIGNS[change.action]} {label}", tone)
    return renamed | changed


def restored_item(step: DraftEdit) -> Item | None:
    """Return the processor or socket that exists again after an edit is undone."""
    if step.renamed:
        return Item(step.renamed[0])
    cards = ("processor", "socket")
    names = [
        difference.name
        for difference in step.differences
        if difference.kind in cards and difference.after is None
    ]
    return Item(min(names)) if names else None


def describe_item(draft: Draft, item: Item) -> str:
    """Return what the draft contains of an object; empty if it does not contain it."""
    if item.is_edge:
        plug = next((plug for plug in draft.spec.plugs if plug_name(plug) == item.name), None)
        if plug is None:
            return ""
        argument = f", argument {plug.argument}" if plug.argument else ""
        gather = f", gathers {plug.gather}" if plug.gather else ""
        return f"{plug.source} -> {plug.target}, {plug.kind}{argument}{gather}"
    name = processor_of(SocketName(item.name))
    processor = next((spec for spec in draft.spec.processors if spec.name == name), None)
    if processor is None:
        return ""
    if processor.network:
        return f"network {processor.network} as a processor"
    sockets = ", ".join(socket.name for socket in processor.sockets) or "none"
    return one_line(f"concurrency {processor.concurrency}, sockets: {sockets}", 60)


def summary(draft: Draft) -> Span:
    """Return the number of changes of a draft, for the bottom bar."""
    renamed = f"{len(draft.names)} renamed" if draft.names else ""
    text = ", ".join(filter(None, (summarize_counts(draft.changes), renamed))) or "no changes"
    return Span(f" draft: {text} ", Tone.CHIP)


def plug_line(plug: PlugSpec) -> Line:
    """Return the line of a plug in the list of possible ones."""
    outcome = "result" if plug.kind is PlugKind.RESULT else f"{plug.kind}"
    if plug.gather:
        outcome = f"gathered: a list for each call of {plug.gather}"
    parts = [
        f"{outcome} of route {plug.route}" if plug.route else outcome,
        f"as argument {plug.argument}" if plug.argument else "",
        "(closes a cycle)" if plug.allow_cycle else "",
    ]
    arrow = "!>" if plug.kind is PlugKind.ERROR else "->"
    return line(
        f"{plug.source} {arrow} ",
        (plug.target, Tone.NAME),
        (f"   {' '.join(filter(None, parts))}", Tone.DIM),
    )
