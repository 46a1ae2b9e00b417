"""Undo and redo changes: only the objects that they changed, and never later changes.

An entry of the change log (`model/cluster/journal.py`) has either the differences of objects before
and after, or a `Shift` of messages between queues or into the trash. The entries of one command are
undone together. An undo is itself an entry; the two entries name each other in `undoes` and
`undone_by`.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import chain, islice

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.base.text.formatting import plural
from flowctl.errors import Conflict, NotFound, Refused
from flowctl.model.addresses import is_trash
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import (
    FOLLOW,
    KEEP_CODE,
    RELEASING,
    SAME_FILES,
    WITHDRAW,
    DesiredState,
    Difference,
    Entry,
    Shift,
    new_names,
    reversed_differences,
)
from flowctl.model.cluster.rollouts import Rollout
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.states import Desired
from flowctl.planning.rollout_reports import sentence
from flowctl.recipe.changes.change_text import describe_change
from flowctl.recipe.changes.diff import Changes, diff, refuse_stale, revert
from flowctl.recipe.editing.draft_edits import with_new_names
from flowctl.recipe.load.new_names import in_turn
from flowctl.services.control import Control
from flowctl.services.networks.networks import refuse_while_waiting
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.recipe.changes import operator_changes
lazy from flowctl.recipe.load.validate import validate
lazy from flowctl.services import change_log
lazy from flowctl.services.cluster import socket_pauses
lazy from flowctl.services.networks import (
    affected,
    release_checks,
    renamed_queues,
    renaming,
    rollbacks,
    rollout_ends,
    stable_versions,
)
lazy from flowctl.services.queues import backlog, queues, trash
lazy from flowctl.services.sources import former_variables

_RECENT = 500
_OPERATED = frozenset({"requested", "gate", "pause", "serving", "lock"})
"""Kinds of differences that operators make, besides those of the concurrency."""

Report = Callable[[str], None]
"""Receives a sentence about what an undo or redo leaves for an administrator to do."""


def _ignore(_sentence: str) -> None:
    pass


class Due(Struct, frozen=True, kw_only=True):
    """The changes that an undo or a redo without a number applies to."""

    entries: list[Entry]
    made: Entry
    """The change that is reversed; for a redo, this is the undo."""
    over: Entry | None = None
    """A later change of the same user that cannot be undone, so the user may not mean `entries`."""

    @property
    def what(self) -> str:
        """A summary of the changes."""
        return "; ".join(f"{entry.action}, {entry.result}" for entry in self.entries)


def undo(
    control: Control, number: int = 0, *, force: bool = False, report: Report = _ignore
) -> list[Entry]:
    """Undo one change, or all changes of the user's latest command, and return them.

    Raises:
        Conflict: an object was changed later; for a release, by another release.
        Refused: the change cannot be undone, or messages wait in queues that would lose their
            consumer.
    """
    control.refuse_readonly()
    if number:
        return take_back(control, [change_log.find(control, number)], force=force, report=report)
    latest = due(control)
    if latest.over:
        commands = "; ".join(f"flowctl undo {entry.id}" for entry in _in_undo_order(latest.entries))
        raise Refused(
            f"your latest change, {latest.over.id} ({latest.over.action}), cannot be undone",
            remedy=f"{commands} undoes the one before: {latest.what}",
        )
    return take_back(control, latest.entries, force=force, report=report)


def take_back(
    control: Control, chosen: Sequence[Entry], *, force: bool = False, report: Report = _ignore
) -> list[Entry]:
    """Undo these changes; raises as `undo` does."""
    control.refuse_readonly()
    ordered = _in_undo_order(chosen)
    for entry in ordered:
        _refuse_undo(entry)
        _reverse(control, entry, is_redo=False, force=force, report=report)
    return ordered


def _in_undo_order(entries: Sequence[Entry]) -> list[Entry]:
    """Return changes in the order of their undo.

    Moves of messages are last, as their queues may have to return first.
    """
    return sorted(entries, key=lambda entry: (entry.shift is not None, -entry.id))


def redo(
    control: Control, number: int = 0, *, force: bool = False, report: Report = _ignore
) -> list[Entry]:
    """Redo one change that was undone, or all changes that the user's latest undo undid.

    Raises:
        Conflict: an object was changed later.
        Refused: the change was not undone.
    """
    control.refuse_readonly()
    chosen = [change_log.find(control, number)] if number else due_again(control).entries
    return repeat(control, chosen, force=force, report=report)


def repeat(
    control: Control, chosen: Sequence[Entry], *, force: bool = False, report: Report = _ignore
) -> list[Entry]:
    """Redo these changes; raises as `redo` does."""
    control.refuse_readonly()
    for entry in sorted(chosen, key=lambda entry: entry.id):
        if not entry.undone_by:
            raise Refused(f"change {entry.id} was not undone", remedy="flowctl history")
        _reverse(control, entry, is_redo=True, force=force, report=report)
    return list(chosen)


def effect(control: Control, entry: Entry) -> str:
    """Return the result of a change that was just undone or redone.

    For messages, that is where they are now.
    """
    undone_by = change_log.find(control, entry.id).undone_by if entry.shift else 0
    return change_log.find(control, undone_by).result if undone_by else entry.result


def due(control: Control) -> Due:
    """Return what the next undo applies to: the changes of the latest command that can be undone.

    Raises:
        NotFound: there is nothing to undo.
        Refused: it is unclear whether the user means production or a copy.
    """
    over = None
    for entry in _own_changes(control):
        if entry.undoes or entry.undone_by or entry.action in (FOLLOW, SAME_FILES):
            continue

        _refuse_other_environment(control, entry, "undo")
        of_command = _of_same_command(control, entry)
        if undoable := [one for one in of_command if one.can_be_undone and one.action != WITHDRAW]:
            for one in undoable:
                if _concerns_additions(control, one):
                    raise _withdrawal_refusal(one, "undo")
            return Due(entries=undoable, made=entry, over=over)

        if entry.action == WITHDRAW:
            raise _withdrawal_refusal(entry, "undo")
        over = over or entry

    raise NotFound("change", "", message="there is nothing to undo", remedy="flowctl history")


def due_again(control: Control) -> Due:
    """Return what the next redo applies to: all changes that the user's latest undo undid.

    Raises:
        NotFound: there is nothing to redo.
        Refused: it is unclear whether the user means production or a copy.
    """
    of_user = list(_own_changes(control))
    # By the undo, not by the author of the change: a user can undo changes of others.
    undone = control.store.journal.undone_entries(
        [entry.id for entry in of_user if entry.action == "undo"]
    )
    undos = {entry.undone_by for entry in undone}
    newest = next((entry for entry in of_user if entry.id in undos), None)

    if newest is None:
        raise NotFound("change", "", message="there is nothing to redo", remedy="flowctl history")
    _refuse_other_environment(control, newest, "redo")

    numbers = {entry.id for entry in _of_same_command(control, newest)}
    entries = [entry for entry in undone if entry.undone_by in numbers]

    for entry in entries:
        rollout = _withdrawn_rollout(control, entry)
        if (rollout and rollout.version == entry.version) or _concerns_additions(control, entry):
            raise _withdrawal_refusal(entry, "redo")

    return Due(entries=entries, made=newest)


def _withdrawal_refusal(entry: Entry, verb: str) -> Refused:
    """Return the error for an undo or redo without a number that would release withdrawn code."""
    return Refused(
        f"a canary of {entry.network} was withdrawn, and this {verb} would give its code all runs",
        remedy=f"nothing, if the stable version is to stay; else: flowctl {verb} {entry.id}",
    )


def _withdrawn_rollout(control: Control, entry: Entry) -> Rollout | None:
    """Return the withdrawn rollout that a change has begun, or during which it was made."""
    unstable = stable_versions.canaries(control, entry.network) if entry.version else {}
    rollout = unstable.get(entry.id)
    return rollout if rollout and not rollout.is_active else None


def _concerns_additions(control: Control, entry: Entry) -> bool:
    """Return whether a change has removed what only a withdrawn canary had."""
    removed = {(one.kind, one.name) for one in entry.differences if one.after is None}
    rollout = _withdrawn_rollout(control, entry) if removed else None
    added = (change for change in (rollout.tried if rollout else ()) if change.before is None)
    return any((change.kind, change.name) in removed for change in added)


def _own_changes(control: Control) -> Iterator[Entry]:
    """Return the user's recent changes, newest first, without those made in another environment.

    The pipelines of all environments often share one user.
    """
    changes = chain.from_iterable(change_log.pages(control, who=control.who))
    own = (
        entry
        for entry in changes
        if not _is_of_unselected_copy(control, entry) or change_log.names_its_target(entry)
    )
    return islice(own, _RECENT)


def _is_of_unselected_copy(control: Control, entry: Entry) -> bool:
    """Return whether a change is that of a copy, while neither it nor an environment is selected.

    A cockpit also undoes its changes of the copies that it shows.
    """
    is_of_cockpit = control.author and control.author.interface == entry.interface == "ui"
    is_selected = control.environment or control.settings.network
    return bool(control.store.environments.of(entry.network)) and not (is_selected or is_of_cockpit)


def _refuse_other_environment(control: Control, entry: Entry, verb: str) -> None:
    """Refuse to pass over a change that the user may mean, for an older one of production."""
    if _is_of_unselected_copy(control, entry):
        environment = control.store.environments.of(entry.network)
        raise Refused(
            f"your latest change, {entry.id} ({entry.action}), is in environment {environment}",
            remedy=f"flowctl --environment {environment} {verb}; "
            f"for production: flowctl {verb} ID, with an ID of `flowctl history`",
        )


def _of_same_command(control: Control, entry: Entry) -> list[Entry]:
    """Return the changes that were made by the same command as this one."""
    return control.store.journal.entries(batch=entry.batch, limit=_RECENT)


def _refuse_undo(entry: Entry) -> None:
    if entry.undone_by:
        raise Refused(
            f"change {entry.id} was already undone by change {entry.undone_by}",
            remedy=f"flowctl redo {entry.id}",
        )
    if entry.undoes:
        raise Refused(
            f"change {entry.id} is an {entry.action} of {entry.undoes}",
            remedy=f"flowctl {'redo' if entry.action == 'undo' else 'undo'} {entry.undoes}",
        )
    if not entry.can_be_undone:
        raise Refused(f"change {entry.id} ({entry.action}) cannot be undone")


def _reverse(control: Control, entry: Entry, *, is_redo: bool, force: bool, report: Report) -> None:
    """Undo a change of any kind, or with `is_redo` redo it."""
    right = Right.OPERATE if all(map(_is_operated, entry.differences)) else Right.DEVELOP
    control.may_write(right, entry.network)
    if entry.shift is not None:
        _reverse_move(control, entry, entry.shift, is_redo=is_redo)
    elif any(difference.kind == "serving" for difference in entry.differences):
        _reverse_agent_request(control, entry, is_redo=is_redo)
    elif entry.differences[0].kind == socket_pauses.KIND:
        _reverse_socket_pause(control, entry, is_redo=is_redo)
    elif entry.differences[0].kind == renaming.KIND:
        reversal = _reversal_entry(control, entry, entry.result, is_redo=is_redo)
        if left := renaming.reverse(control, entry, reversal, again=is_redo, force=force):
            report(left)
    else:
        _reverse_network_change(control, entry, is_redo=is_redo, force=force)


def _is_operated(change: Difference) -> bool:
    """Return whether the right to operate suffices to reverse a difference, as for `scale`."""
    if change.kind != "processor" or change.before is None or change.after is None:
        return change.kind in _OPERATED
    before, after = (
        decoding.convert(to_builtins(spec), ProcessorSpec) for spec in (change.before, change.after)
    )
    return replace(before, concurrency=after.concurrency) == after


def _reverse_move(control: Control, entry: Entry, shift: Shift, *, is_redo: bool) -> None:
    """Undo or redo a move or a purge of messages."""
    history = control.store.renaming.history()
    # A queue of the trash keeps its name.
    target = shift.target if is_trash(shift.target) else history.present(shift.target, entry.at)
    source = shift.source if is_trash(shift.source) else history.present(shift.source, entry.at)
    shift = replace(shift, source=source, target=target)
    change_log.check_locks(control, (*entry.objects, f"queue/{source}"))

    if is_redo:
        _move_again(control, entry, shift)
        return

    if is_trash(shift.target):
        queues.ensure(control, [shift.source])
        count = trash.bring_back(control, entry, shift)
    else:
        count = _move_back(control, entry, shift)

    control.store.journal.add(
        _reversal_entry(
            control, entry, f"{plural(count, 'message')} back to {shift.source}", is_redo=False
        )
    )


def _move_again(control: Control, entry: Entry, shift: Shift) -> None:
    """Repeat a change with the messages that wait now, as a new change with its own undo."""
    if entry.action == "purge":
        queues.purge(control, shift.source)
    elif is_trash(shift.target):
        raise Refused(
            f"change {entry.id} removed selected messages and cannot be redone",
            remedy="flowctl queue rm QUEUE ID",
        )
    else:
        queues.move(control, shift.source, shift.target, shift.ids)
    control.store.journal.redone(entry.id)


def _move_back(control: Control, entry: Entry, shift: Shift) -> int:
    in_target = {message.id for message in queues.all_messages(control, shift.target)}
    # A move without a result was interrupted: some messages never left their queue.
    stayed = [] if entry.result else queues.all_messages(control, shift.source)
    missing = set(shift.ids) - in_target - {message.id for message in stayed}
    if missing:
        raise Conflict(
            f"{plural(len(missing), 'message')} of change {entry.id} left {shift.target} later"
        )
    queues.ensure(control, [shift.source])
    moved = [id_ for id_ in shift.ids if id_ in in_target]
    return backlog.move(control, shift.target, shift.source, ids=moved) if moved else 0


def _reverse_agent_request(control: Control, entry: Entry, *, is_redo: bool) -> None:
    """Undo or redo a request to an agent."""
    (change,) = entry.differences
    expected, target = (change.before, change.after) if is_redo else (change.after, change.before)

    def work() -> tuple[None, Entry]:
        fleet = control.store.fleet
        if str(fleet.agent(change.name).requested_status) != expected:
            refuse_stale([f"agent {change.name}"])
        fleet.request_agent(change.name, Desired(target))
        return None, _reversal_entry(
            control, entry, f"agent {change.name} {target}", is_redo=is_redo
        )

    control.store.journal.keep(work)


def _reverse_socket_pause(control: Control, entry: Entry, *, is_redo: bool) -> None:
    """Undo or redo the pausing or resuming of a socket."""
    (change,) = _differences_of(entry, is_redo=is_redo)

    def work() -> tuple[None, Entry]:
        _refuse_concurrent(control, entry)
        sockets = control.store.flows.sockets(entry.network)
        present = [socket_pauses.requested_status(s) for s in sockets if s.name == change.name]
        if present != [change.before]:
            refuse_stale([f"socket {change.name}"])
        socket_pauses.write(control, entry.network, change.name, Desired(change.after))
        return None, _reversal_entry(control, entry, describe_change([change]), is_redo=is_redo)

    control.store.journal.keep(work)


class _UndoPlan(Struct, frozen=True, kw_only=True):
    """How a network changes when a change is undone or redone."""

    present: DesiredState | None
    """None if the network does not exist."""
    target: DesiredState | None
    """None if the network is deleted."""
    spec: NetworkSpec
    """The target, or an empty network if it is deleted."""
    changes: Changes
    differences: tuple[Difference, ...]
    """Those of the entry; of a release, with what operators have set since."""


def _reverse_network_change(control: Control, entry: Entry, *, is_redo: bool, force: bool) -> None:
    """Undo or redo a change of a network."""
    if _undo_canary(control, entry):
        return

    verb = "redo" if is_redo else "undo"
    # The revision first: if the network changes in between, it is read again.
    revision = control.store.revision()
    planned = _plan(control, entry, is_redo=is_redo)
    _refuse_invalid(control, entry, planned, verb=verb, force=force)
    release_checks.enforce(control, _as_plan(planned, force=force))
    variables = _former_variables(control, entry, planned, is_redo=is_redo, force=force)

    def work() -> tuple[None, Entry]:
        _refuse_concurrent(control, entry)
        if rollout := _later_canary(control, entry):
            rollout_ends.make_way(control, rollout, verb, NetworkSpec(name=entry.network))

        is_current = control.store.revision() == revision
        current = planned if is_current else _plan(control, entry, is_redo=is_redo)
        _carry_out(control, current, control.clock.now() if is_redo else entry.at)
        former_variables.store(control, entry.network, variables)

        carried_out = replace(entry, differences=current.differences)
        if planned.changes.names:
            result = change_log.described_changes(planned.changes)
        else:
            result = describe_change(_differences_of(carried_out, is_redo=is_redo)) or "done"
        return None, _reversal_entry(control, carried_out, result, is_redo=is_redo)

    control.store.journal.keep(work)
    renamed_queues.follow_changes(control, planned.changes)


def _former_variables(
    control: Control, entry: Entry, planned: _UndoPlan, *, is_redo: bool, force: bool
) -> former_variables.Restored:
    """Return the variables that the processors get back whose release is undone or redone."""
    if not (planned.present and entry.version and rollbacks.is_release(control, entry)):
        return {}
    changed = {change.name for change in planned.changes.of("processor")}
    present, target = (
        replace(spec, processors=tuple(one for one in spec.processors if one.name in changed))
        for spec in (planned.present.spec, planned.spec)
    )
    version = entry.version if is_redo else entry.version - 1
    return former_variables.plan(control, present, target, version, force=force)


def _with_operator_changes(
    control: Control, entry: Entry, present: DesiredState | None
) -> tuple[Difference, ...]:
    """Return the differences of a change, so that the undo of a release keeps later settings."""
    if not (present and entry.version) or entry.action in KEEP_CODE:
        return entry.differences
    if not rollbacks.is_release(control, entry):
        return entry.differences

    sides = [
        decoding.convert(side, ProcessorSpec)
        for change in entry.differences
        for side in (change.before, change.after)
        if change.kind == "processor" and side
    ]
    fields = rollbacks.secrets_of_today(control, present.spec, sides)
    with suppress(NotFound):  # a later change has expired
        later = rollbacks.changes_after(control, entry.network, entry.version)
        fields += rollbacks.set_by_operators(control, present.spec, later)
    return operator_changes.kept_in_differences(entry.differences, fields)


def _as_plan(planned: _UndoPlan, *, force: bool) -> Plan:
    """Return an undo or a redo in the form that the checks take."""
    return Plan(
        recipe=Recipe(spec=planned.spec, source=""),
        revision=None,
        changes=planned.changes,
        waiting={},  # `_refuse_invalid` counts them, with the dead letters
        origin=Origin.VERSION,
        is_forced=force,
        is_reversal=True,
        stable=planned.present.spec if planned.present else None,
    )


def _later_canary(control: Control, entry: Entry) -> Rollout | None:
    """Return the running canary if a change is a release, and not later than that canary."""
    if entry.action not in RELEASING or not entry.version:
        return None
    active = control.store.rollouts.active(entry.network)
    return next((rollout for rollout in active if entry.version <= rollout.version), None)


def _undo_canary(control: Control, entry: Entry) -> bool:
    """Withdraw the running canary if this change has begun it, and return whether that is so."""

    def work() -> bool:
        rollout = _later_canary(control, entry)
        if rollout is None or rollout.version != entry.version:
            return False
        result = f"canary {rollout.name} withdrawn"
        rollout_ends.undo(control, rollout, _reversal_entry(control, entry, result, is_redo=False))
        return True

    return bool(_later_canary(control, entry)) and control.store.journal.run_locked(work)


def _plan(control: Control, entry: Entry, *, is_redo: bool) -> _UndoPlan:
    """Read the network and return what changes; raise `Conflict` if an object changed later."""
    present = control.store.journal.desired_state(entry.network)
    if present and (rollout := _later_canary(control, entry)):
        present = replace(present, spec=control.store.rollouts.stable_spec(rollout))
    changed = _with_operator_changes(control, entry, present)
    try:
        target = revert(present, changed, again=is_redo)
    except Conflict as error:
        # The usual advice, to undo the later change, would release the withdrawn code.
        if not is_redo and (withdrawn := _withdrawn_rollout(control, entry)):
            text = f"change {entry.id} cannot be undone any more: {sentence(withdrawn)}"
            raise Conflict(text, remedy=f"flowctl versions {entry.network}") from error
        raise

    spec = target.spec if target else NetworkSpec(name=entry.network)
    if present is None:
        return _UndoPlan(
            present=None, target=target, spec=spec, changes=diff(None, spec), differences=changed
        )
    used = [processor.name for processor in present.spec.processors]
    names = in_turn(new_names(_differences_of(entry, is_redo=is_redo)), used)
    changes = replace(diff(with_new_names(present.spec, names), spec), names=names)
    return _UndoPlan(
        present=present, target=target, spec=spec, changes=changes, differences=changed
    )


def _refuse_concurrent(control: Control, entry: Entry) -> None:
    if control.store.journal.entry(entry.id).undone_by != entry.undone_by:
        raise Conflict(f"another user undid or redid change {entry.id} at the same time")


def _refuse_invalid(
    control: Control, entry: Entry, planned: _UndoPlan, *, verb: str, force: bool
) -> None:
    """Refuse an invalid network, and queues with messages that would lose their consumer."""
    if planned.target is not None:
        source = f"network {entry.network} without change {entry.id}"
        validate(planned.spec, source=source, is_stored=True)
    gone = affected.abandoned_queues(planned.changes, planned.spec)
    if gone and not force:
        remedy = f"to leave them in their queues: flowctl {verb} {entry.id} --force"
        waiting = backlog.count_left_by_removal(control, gone)
        refuse_while_waiting(waiting, entry.network, remedy)


def _carry_out(control: Control, planned: _UndoPlan, as_of: datetime) -> None:
    """Change the network, in the transaction of the change log.

    Sockets get the IDs that they had at `as_of`.
    """
    flows = control.store.flows
    name = planned.spec.name
    if planned.target is None:
        flows.delete_network(name)
        return
    before = planned.present
    if planned.changes.names:
        renaming.change_renamed(control, planned.changes.names, planned.spec, as_of)
        before = control.store.journal.desired_state(name)
    else:
        flows.apply(planned.changes, expect=None, as_of=as_of)
    before = before or DesiredState(spec=NetworkSpec(name=name), requested={})
    control.store.journal.restore(name, planned.target, before)


def _reversal_entry(control: Control, entry: Entry, result: str, *, is_redo: bool) -> Entry:
    """Return the entry of the change log for the undo or redo of a change."""
    action = "redo" if is_redo else "undo"
    command = f"flowctl {change_log.reversal_command(action, entry.id)}"
    reversal = change_log.entry_of(control, action, command, entry.network)
    changed = _differences_of(entry, is_redo=is_redo)
    return replace(
        reversal, objects=entry.objects, result=result, differences=changed, undoes=entry.id
    )


def _differences_of(entry: Entry, *, is_redo: bool) -> tuple[Difference, ...]:
    """Return the differences that undoing or redoing a change makes."""
    return entry.differences if is_redo else reversed_differences(entry.differences)
