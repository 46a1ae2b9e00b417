"""Decides which failed calls can be retried, and why the others cannot.

A retry by a filter skips the others, and a retry by IDs refuses them. Each `by_...` function
returns two lists: the calls that pass its check, and those that do not.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from functools import partial

from flowctl.base.text.formatting import plural
from flowctl.errors import (
    Refused,
)
from flowctl.model.calls import refused_sends
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.runs import replayed_text
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Skipped
from flowctl.services.repairs.reported_failures import Advice
lazy from flowctl.services.calls import left_calls
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.repairs import earlier_replays, repeating, replays, reported_failures

WITHOUT_TICKETS = "of waiting gathers or joins, whose dead letters are gone,"


def refuse_named(control: Control, calls: Sequence[Call], *, is_edited: bool) -> None:
    """Refuse calls that a user has named, if they were retried already or only report others."""
    advise = partial(replays.replay_advice, control)
    reported_failures.refuse_reports(control, calls, advise, is_edited=is_edited)
    for old, new in control.store.traffic.retries.find_retries(calls).items():
        remedy = f"flowctl show call {min(new)} shows what became of that retry"
        raise Refused(f"call {old} was already retried as {min(new)}", remedy=remedy)


def required(
    control: Control, calls: Sequence[Call], *, needs_input: bool = True, needs_socket: bool = True
) -> list[Call]:
    """Return the calls that a retry of these runs; a report is replaced by its failed steps.

    Raises:
        NotFound: the socket of one was removed.
        Refused: one was cancelled, or can only be retried from a dead letter that it lacks.
    """
    left_calls.refuse(calls)
    causes, _ = reported_failures.by_cause(control, calls)
    refuse_cancelled(control, by_dropped_retry(control, causes)[1])
    _refuse_replacements(causes)

    if needs_socket:
        for network, name in repeating.by_socket(control, causes):
            control.store.flows.socket(name, network)

    _, without_letter = _by_missing_letter(control, causes, {cause.id for cause in causes})
    refuse_needing_letter(control, without_letter)
    if needs_input:
        for cause in _by_missing_input(control, without_letter)[1]:
            repeating.input_of(control, cause, None, "errors retry")  # raises with the reason
    return causes


def refuse_retry(control: Control, call: Call, *, has_no_letter: bool = False) -> None:
    """Raise `Refused` if a retry would not run a named call with its own input; change nothing.

    With `has_no_letter`, its dead letter is not looked for.
    """
    refuse_named(control, [call], is_edited=False)
    causes, _ = reported_failures.by_cause(control, [call])
    split_cancelled = by_cancelled_run if has_no_letter else by_dropped_retry
    refuse_cancelled(control, split_cancelled(control, causes)[1])
    _refuse_replacements(causes)

    for call_id, run_ids in earlier_replays.of_calls(control, causes).items():
        replayed = f"call {call_id[:12]} was already {replayed_text(run_ids)}"
        raise Refused(replayed, remedy=f"{replayed}: see flowctl trace {run_ids[-1][:12]}")
    for cause in by_removed_socket(control, causes)[1]:
        raise Refused(f"{cause.socket} was removed", remedy=f"restore {cause.socket} for a retry")

    without_letter = causes
    if not has_no_letter:
        _, without_letter = _by_missing_letter(control, causes, {cause.id for cause in causes})
    refuse_needing_letter(control, without_letter)

    for call_id in sorted(_without_usable_input(control, without_letter)):
        raise Refused(
            f"the input of {call_id} is not on record",
            remedy=f"flowctl errors retry {call_id[:12]} --input JSON continues its run",
        )


def retriable(
    control: Control, calls: Sequence[Call], *, needs_input: bool = True
) -> tuple[list[Call], list[str]]:
    """Return the calls that a retry by a filter runs, and a note for each kind of skipped call."""
    chosen, skipped = split(control, calls, needs_input=needs_input)
    return chosen, [group.note for group in skipped]


def split(
    control: Control,
    calls: Sequence[Call],
    *,
    needs_input: bool = True,
    needs_socket: bool = True,
    keeps_replayed: bool = False,
) -> tuple[list[Call], list[Skipped]]:
    """Return the calls that a retry by a filter runs, and the others by their reasons."""
    chosen, reports = reported_failures.by_cause(control, calls)
    chosen, ended = by_dropped_retry(control, chosen)
    chosen, gone = by_removed_socket(control, chosen) if needs_socket else (chosen, [])
    chosen, refused = _by_refused_key(control, chosen)
    awaited = control.store.traffic.retries.find_awaited(chosen)
    chosen, without_letter = _by_missing_letter(control, chosen, {call.id for call in awaited})

    candidates = [*(() if keeps_replayed else chosen), *ended, *reports]
    replayed = earlier_replays.of_calls(control, candidates)
    chosen = [call for call in chosen if call.id not in replayed]
    ended = [call for call in ended if call.id not in replayed]
    reports = [call for call in reports if call.id not in replayed]

    reports, caught = _split(reports, lambda call: call.is_caught)
    reports, rejected = _split(reports, lambda call: call.is_rejected)

    kinds = (
        (caught, "with caught failures"),
        (rejected, "of rejected approvals"),
        ([call for call in ended if not call.canvas], "of cancelled runs"),
        ([call for call in ended if call.canvas], "of compositions that cannot continue"),
        (gone, "of removed tasks"),
        (refused, "with refused keys, which could repeat work,"),
        (without_letter, WITHOUT_TICKETS),
    )
    skipped = [
        Skipped(group, f"{plural(len(group), 'call')} {kind} skipped")
        for group, kind in kinds
        if group
    ]
    skipped += _describe_skipped_reports(control, reports)

    if done := [call for call in candidates if call.id in replayed]:
        runs = replayed_text(sorted({run_id for runs in replayed.values() for run_id in runs}))
        skipped.append(Skipped(done, f"{plural(len(done), 'call')} skipped, already {runs}"))

    chosen, lost = _by_missing_input(control, chosen) if needs_input else (chosen, [])
    if lost:
        remedy = f"flowctl errors retry {lost[0].id[:12]} --input JSON"
        note = f"{plural(len(lost), 'call')} without a recorded input skipped: {remedy}"
        skipped.append(Skipped(lost, note))

    return chosen, skipped


def _describe_skipped_reports(control: Control, reports: Sequence[Call]) -> Iterator[Skipped]:
    others, final = reported_failures.by_final_failure(control, reports)
    if final:
        skipped = f"{plural(len(final), 'composition')} skipped after clean-up or a deadline"
        first = reported_failures.first_to_repeat(final[0])
        advice = replays.replay_advice(control, final[0], first, "one again")
        yield Skipped(final, f"{skipped}: {advice.text}")
    if others:
        skipped = f"{plural(len(others), 'call')} that cannot run alone"
        remedy = f"flowctl errors retry {others[0].id[:12]} names a remedy"
        yield Skipped(others, f"{skipped} skipped: {remedy}")


def by_cancelled_run(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Split calls into those that can be retried and those cancelled alone or with their run."""
    sockets = renamed_queues.present_sockets(control, calls)
    # A call may fail just before its worker learns that it was cancelled.
    cancelled = control.store.traffic.cancels.find_cancelled(
        [Cancellable.of_record(call, Recipient(*sockets[call.id])) for call in calls]
    )
    return _split(calls, lambda call: call.id in cancelled)


def by_dropped_retry(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Split calls as `by_cancelled_run` does, but by their dead letters where these exist.

    A call that follows from a handler survives a cancellation. If the earlier calls have no
    records, only the dead letter shows that.
    """
    _, cancelled = by_cancelled_run(control, calls)
    if not cancelled:
        return list(calls), []

    # Nothing precedes the first call of a run, and the position of a step shows the same.
    followers = [call.id for call in cancelled if str(call.id) != call.run_id and not call.canvas]
    parked = control.store.traffic.parked.letters(followers) if followers else {}
    letters = {id_: sent.message for id_, sent in parked.items()}
    sockets = renamed_queues.present_sockets(control, [c for c in cancelled if c.id in letters])
    dropped: set[str] = {call.id for call in cancelled if call.id not in letters}
    dropped.update(
        control.store.traffic.cancels.find_cancelled(
            [
                Cancellable.of_message(letter, Recipient(*sockets[letter.id]))
                for letter in letters.values()
            ]
        )
    )
    return _split(calls, lambda call: call.id in dropped)


def _split(
    calls: Sequence[Call], is_skipped: Callable[[Call], bool]
) -> tuple[list[Call], list[Call]]:
    """Return the calls that are kept, and those that are skipped."""
    kept: list[Call] = []
    skipped: list[Call] = []
    for call in calls:
        if is_skipped(call):
            skipped.append(call)
        else:
            kept.append(call)
    return kept, skipped


def by_removed_socket(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Split calls into those that can be retried and those whose socket was removed.

    A new network under the name of a deleted one has other sockets, whatever their names.
    """
    known = {(socket.network, socket.name) for socket in control.store.flows.sockets()}
    history = control.store.renaming.history()

    gone = set()
    for (network, socket), group in repeating.by_socket(control, calls).items():
        if (network, socket) not in known:
            gone |= {call.id for call in group}
        elif created_at := history.replaced_deleted_at(network):
            gone |= {
                call.id for call in group if call.finished_at and call.finished_at < created_at
            }

    return _split(calls, lambda call: call.id in gone)


def _by_missing_input(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Split calls into those that can be retried and those with no input record or dead letter."""
    _, without_letter = _by_missing_letter(control, calls, {call.id for call in calls})
    missing = _without_usable_input(control, without_letter)
    return _split(calls, lambda call: call.id in missing)


def _without_usable_input(control: Control, calls: Sequence[Call]) -> set[str]:
    missing = control.store.traffic.calls.without_input([call.id for call in calls])
    return missing | repeating.with_hidden_links(control, calls)


def _by_missing_letter(
    control: Control, calls: Sequence[Call], needing_ids: Set[str]
) -> tuple[list[Call], list[Call]]:
    """Split off the calls that are in `needing_ids` and have no dead letter."""
    needing = [
        call for call in calls if call.id in needing_ids and not repeating.is_canvas_pattern(call)
    ]
    lost = {call.id for call in needing}
    if lost:
        lost -= control.store.traffic.parked.letter_queues(lost).keys()
    return _split(calls, lambda call: call.id in lost)


def _by_refused_key(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Split off the refused sends that have no retry; see `model/calls/refused_sends.py`."""
    refused = {call.id for call in calls if refused_sends.is_refused(call)}
    kept, without_letter = _by_missing_letter(control, calls, refused)
    kept, replacements = _split(kept, refused_sends.is_replacement)
    return kept, without_letter + replacements


def _refuse_replacements(calls: Sequence[Call]) -> None:
    for call in filter(refused_sends.is_replacement, calls):
        raise _refused_key(call, "it may be the same work as an earlier value of its key")


def _refused_key(call: Call, reason: str) -> Refused:
    advice = Advice(
        f"flowctl show call {call.id[:12]} says how to send it again; "
        f"flowctl errors rm {call.id[:12]} gives it up",
        gives_up="call",
    )
    return advice.as_refusal(f"call {call.id} has no retry: {reason}")


def refuse_needing_letter(control: Control, calls: Sequence[Call]) -> None:
    """Refuse those calls without a dead letter for which their records do not suffice."""
    for call in filter(refused_sends.is_refused, calls):
        raise _refused_key(call, "its key was refused, and only its dead letter had that key")
    refuse_awaited_without_letter(control.store.traffic.retries.find_awaited(calls))


def refuse_replayed(replays_by_call: Mapping[str, Sequence[str]]) -> None:
    """Raise `Refused` for the first of these calls, given with their replays, if there is one."""
    for call_id, run_ids in replays_by_call.items():
        raise Refused(
            f"nothing was retried: call {call_id[:12]} was already {replayed_text(run_ids)}",
            remedy=f"to do its work a second time: flowctl errors retry {call_id[:12]} -y",
        )


def refuse_cancelled(control: Control, cancelled: Sequence[Call]) -> None:
    """Raise `Refused` for the first of these cancelled calls, if there is one."""
    if cancelled:
        call = cancelled[0]
        replay_id = reported_failures.first_to_repeat(call)
        advice = replays.replay_advice(control, call, replay_id, "it again as a new run")
        # A final failure cancels steps as a user does.
        other = ", or a deadline or another step has ended its composition" if call.canvas else ""
        raise advice.as_refusal(f"{call.id} or its run was cancelled{other}")


def refuse_awaited_without_letter(calls: Sequence[Call]) -> None:
    """Raise `Refused` for the first of these calls, if there is one.

    A gather or join waits for each call, and only the lost dead letter had the tickets for it.
    """
    if calls:
        call = calls[0]
        advice = Advice(
            f"restore it with `flowctl undo`, or end the run: flowctl cancel --run {call.run_id}",
            gives_up="run",
        )
        raise advice.as_refusal(
            f"a gather or join waits for call {call.id}, whose dead letter is gone"
        )
