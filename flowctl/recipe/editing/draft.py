"""A draft of a network: edits that are not applied yet, each with a way back. Pure.

A draft remembers the network that it is based on. If other users change that network in the
meantime, `rebase` merges both, setting by setting.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any

from msgspec import Struct, field, structs

from flowctl.base import decoding
from flowctl.base.text.formatting import plural
from flowctl.errors import Conflict
from flowctl.model.addresses import SocketName, has_network, processor_of, reference_to
from flowctl.model.cluster.journal import DesiredState, Difference
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.changes.change_text import describe_change
from flowctl.recipe.changes.diff import (
    TYPES,
    Action,
    Changes,
    diff,
    differences,
    revert,
    without_load,
)
from flowctl.recipe.editing.draft_edits import renamed_live, with_new_names


class DraftEdit(Struct, frozen=True, kw_only=True):
    """One edit."""

    summary: str = field(name="words")
    """What it did, such as `add processor price`."""
    differences: tuple[Difference, ...]
    renamed: tuple[str, str] | None = None
    """The former and the new name of a processor of the network, if this edit renamed it."""


class Draft(Struct, frozen=True, kw_only=True, dict=True):
    """A network with edits that are not applied yet."""

    base: NetworkSpec
    """The network without the edits."""
    revision: int = 0
    """The revision of `base`; 0 if the network does not exist yet."""
    spec: NetworkSpec
    """The network with the edits."""
    steps: tuple[DraftEdit, ...] = ()

    @property
    def network(self) -> str:
        """The name of the network."""
        return self.base.name

    @cached_property
    def names(self) -> dict[str, str]:
        """The new names of processors of the network, by their present names."""
        renamed: dict[str, str] = {}
        for step in self.steps:
            if not step.renamed:
                continue
            old, new = step.renamed
            original = next((first for first, name in renamed.items() if name == old), old)
            renamed[original] = new
        present = {processor.name for processor in self.base.processors}
        return {old: new for old, new in renamed.items() if old in present and old != new}

    @cached_property
    def start(self) -> NetworkSpec:
        """The network without the edits, but with the new names of its processors."""
        return with_new_names(self.base, self.names)

    @cached_property
    def changes(self) -> Changes:
        """The changes that applying the draft makes."""
        return structs.replace(diff(self.start, self.spec), names=self.names)

    @property
    def is_empty(self) -> bool:
        """Whether applying the draft changes nothing."""
        return self.spec == self.base or self.changes.is_empty

    @property
    def has_new_code(self) -> bool:
        """Whether it contains typed code that the network does not have."""
        stored_code = {processor.source.code for processor in self.base.processors}
        return any(
            processor.source.code not in {"", *stored_code} for processor in self.spec.processors
        )


def begin(base: NetworkSpec, revision: int = 0) -> Draft:
    """Return a draft without edits."""
    return Draft(base=base, revision=revision, spec=base)


def record_edit(draft: Draft, spec: NetworkSpec, summary: str) -> Draft:
    """Return the draft after an edit, which made `spec` of its network."""
    step = DraftEdit(summary=summary, differences=differences(diff(draft.spec, spec)))
    return structs.replace(draft, spec=spec, steps=(*draft.steps, step))


def rename_processor(draft: Draft, old: str, new: str, summary: str) -> Draft:
    """Return the draft with another name for a processor that the network has.

    Raises:
        Conflict: the network has a processor with the new name, which the draft deletes or renames.
    """
    step = DraftEdit(summary=summary, differences=(), renamed=(old, new))
    after = structs.replace(draft, spec=_renamed_spec(draft, old, new), steps=(*draft.steps, step))
    _check_names(draft.base, after.names)
    return after


def _renamed_spec(draft: Draft, old: str, new: str) -> NetworkSpec:
    """Return the network with the edits and another name for a processor.

    Functions can send only to the plugs that the network has, so only these keep their names.
    """
    return renamed_live(draft.spec, old, new, {plug_name(plug) for plug in draft.start.plugs})


def _check_names(present: NetworkSpec, names: Mapping[str, str]) -> None:
    """Raise `Conflict` if a new name of a processor is in use when its turn comes."""
    used = {processor.name for processor in present.processors}
    for old, new in names.items():
        if old not in used:
            continue
        if new in used:
            raise Conflict(
                f'"{old}" cannot be renamed to "{new}": processor "{new}" exists',
                remedy=f"choose another name; or delete or rename {new} first, and apply that",
            )
        used = used - {old} | {new}


def undo_edit(draft: Draft) -> Draft:
    """Return the draft without its last edit."""
    # Not by its differences: the first step may stand for several edits; see `_open_steps`.
    if len(draft.steps) == 1:
        return begin(draft.base, draft.revision)
    if names := draft.steps[-1].renamed:
        spec = _renamed_spec(draft, names[1], names[0])
        return structs.replace(draft, spec=spec, steps=draft.steps[:-1])
    undone = [
        structs.replace(change, before=change.after, after=change.before)
        for change in draft.steps[-1].differences
    ]
    spec = _merge(draft.spec, undone, is_undo=True)
    return structs.replace(draft, spec=spec, steps=draft.steps[:-1])


def rebase(draft: Draft, present: NetworkSpec, revision: int) -> Draft:
    """Return the draft based on the present network, with the changes of other users.

    Raises:
        Conflict: they changed a setting that the draft changes differently, deleted a socket that
            it connects, or use a name that it gives to a processor.
    """
    _check_names(present, draft.names)
    # The names are new already in both networks.
    edits = differences(diff(draft.start, draft.spec))
    spec = _merge(with_new_names(present, draft.names), edits)
    steps = _open_steps(draft, present)
    return structs.replace(draft, base=present, revision=revision, spec=spec, steps=steps)


def _open_steps(draft: Draft, present: NetworkSpec) -> tuple[DraftEdit, ...]:
    """Return the steps of a draft for the present network.

    Steps from before a renaming contain the former name. If the network has the new one already,
    they can only be undone together.
    """
    names = draft.names
    present_names = {processor.name for processor in present.processors}
    if names.keys() <= present_names:
        return draft.steps
    pending = [
        DraftEdit(summary=f"rename {old} to {new}", differences=(), renamed=(old, new))
        for old, new in names.items()
        if old in present_names
    ]
    return (DraftEdit(summary="all edits since the draft was begun", differences=()), *pending)


def _merge(
    spec: NetworkSpec, changes: Sequence[Difference], *, is_undo: bool = False
) -> NetworkSpec:
    """Return a network with changes, of which each setting is applied on its own.

    Raises:
        Conflict: another change of the same setting would be lost; not if `is_undo`.
    """
    objects = {(change.kind, change.name): change.after for change in differences(diff(None, spec))}
    written = [change for change in changes if change.after is not None]
    available = objects.keys() | {(change.kind, change.name) for change in written}
    owners = {name for kind, name in available if kind == "processor"}
    sockets = {name for kind, name in available if kind == "socket"}
    users = _network_users(spec, written)

    edits = []
    # The changes of other users, for the message; one without `after` reads as a removal.
    clashes = []
    for change in changes:
        present = objects.get((change.kind, change.name))
        was, became = (
            None if value is None else decoding.convert(value, TYPES[change.kind])
            for value in (change.before, change.after)
        )

        owner = processor_of(SocketName(change.name))
        if _clashes(present, was, became):
            clashes.append(structs.replace(change, before=was, after=present))
        elif change.kind == "socket" and became is not None and owner not in owners:
            clashes.append(Difference(kind="processor", name=owner, before=owner))
        elif change.kind == "plug" and became is not None:
            # The sockets of a processor that stands for a network are checked when the draft is
            # applied.
            missing_ends = [
                end
                for end in _own_ends(became)
                if end not in sockets and processor_of(reference_to(end)) not in users
            ]
            if missing_ends and is_undo:  # a plug does not return without its sockets
                continue
            clashes += [Difference(kind="socket", name=end, before=end) for end in missing_ends]

        after = _with_changed_fields(present, was, became)
        edits.append(structs.replace(change, before=present, after=after))

    if clashes and not is_undo:
        raise Conflict(
            f"another user changed what the draft changes too: {describe_change(clashes)}",
            remedy="step back with u, or save the draft as a recipe with W",
        )

    state = revert(DesiredState(spec=spec, requested={}), edits, again=True)
    assert state is not None, "no edit of a draft removes the network itself"
    return state.spec


def _network_users(spec: NetworkSpec, written: Sequence[Difference]) -> set[str]:
    """Return the processors that stand for a network, before or after these changes."""
    users = {processor.name for processor in spec.processors if processor.network}
    for change in written:
        if change.kind == "processor" and decoding.convert(change.after, ProcessorSpec).network:
            users.add(change.name)
    return users


def _own_ends(plug: PlugSpec) -> list[str]:
    """Return the sockets that a plug connects, without those of other networks."""
    return [end for end in (plug.source, plug.target) if not has_network(end)]


def _clashes(present: Any, was: Any, became: Any) -> bool:
    """Return whether a change of an object would revert another change of it."""
    if present == became:
        return False
    if present is None or was is None or became is None:
        return bool(without_load(present) != without_load(was))
    return any(
        getattr(without_load(present), name) not in (value, getattr(without_load(was), name))
        for name, value in _changed_fields(without_load(was), without_load(became)).items()
    )


def _with_changed_fields(present: Any, was: Any, became: Any) -> Any:
    """Return an object with the fields that a change sets."""
    if was is None or became is None:
        return became
    fields = _changed_fields(was, became)
    if "scale" in fields:  # the present concurrency may be outside of the new limits
        fields["concurrency"] = became.concurrency
    return present and structs.replace(present, **fields)


def _changed_fields(was: Any, became: Any) -> dict[str, Any]:
    return {
        name: getattr(became, name)
        for name in became.__struct_fields__
        if getattr(was, name) != getattr(became, name)
    }


def summarize_counts(changes: Changes) -> str:
    """Return the number of objects that are added, changed and removed.

    >>> from flowctl.model.networks.flow import PlugSpec
    >>> plug = PlugSpec(source="a.b", target="c.d")
    >>> summarize_counts(diff(NetworkSpec(name="shop"), NetworkSpec(name="shop", plugs=(plug,))))
    '1 plug added'
    """
    changed = changes.summary()["update"]
    parts = [_count_by_kind(changes, "add", "added"), f"{changed} changed" if changed else ""]
    return ", ".join(filter(None, [*parts, _count_by_kind(changes, "remove", "removed")]))


def _count_by_kind(changes: Changes, action: Action, participle: str) -> str:
    """Return the number of objects by kind; the sockets of a counted processor belong to it."""
    processor_names = {change.name for change in changes.of("processor", action)}
    counts = Counter[str](
        change.kind
        for change in changes.changes
        if change.action == action
        and not (change.kind == "socket" and change.owner in processor_names)
    )
    kinds = [plural(counts[kind], kind) for kind in TYPES if counts[kind]]
    return f"{', '.join(kinds)} {participle}" if kinds else ""
