"""Replays and retries calls.

A replay is a new run that refers to the old one; a retry belongs to the same run.

A failed call whose message is a dead letter is retried as the same call. If an error plug received
the failure, or the dead letter is gone, it is retried as a new call of the same run, with the
recorded input; only a step of a canvas, and a stream, remain the same call. A failure that only
reports others stands for these; see `reported_failures`.

A failed call is *awaited* if a gather or join waits for its retry. Only its dead letter has its
*tickets*, its shares of what these wait for (`model/calls/tickets.py`). Without that letter the
call is *stranded*, and cannot be retried. A call that is sent again from its record gets *late*
tickets, for which no gather or join waits.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import islice

from msgspec import Struct, structs

from flowctl.base.text.approval_links import has_hidden_link
from flowctl.base.text.formatting import plural
from flowctl.errors import (
    BrokerUnavailable,
    Denied,
    FlowError,
    NotFound,
    PublishFailed,
    Refused,
    Unavailable,
)
from flowctl.model.addresses import (
    NO_QUEUE,
    QueueName,
    SocketName,
    dead_queue,
    has_socket,
    queue_of,
)
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_events import AS_NEW_CALL
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.canvas import HANDLER, Canvas, Step
from flowctl.model.calls.joining import JOIN_TIMEOUT
from flowctl.model.calls.messages import (
    Failure,
    Gather,
    Message,
    Outgoing,
    Payload,
    SendOptions,
)
from flowctl.model.calls.pointers import Pointer, read_pointer
from flowctl.model.calls.replay_plans import repeat_id, retry_id
from flowctl.model.calls.runs import RunState, RunStatus, replayed_text
from flowctl.model.calls.tickets import late_ticket
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId, RunId, derived_id, new_id
from flowctl.model.networks.collectors import Collector
from flowctl.model.networks.flow import Socket
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.planning.canvas import at
from flowctl.services import waiting
from flowctl.services.calls import (
    earlier_replays,
    replaced_inputs,
    reported_failures,
    schedules,
    sent_compositions,
)
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues, sockets
from flowctl.services.object_names import scope
from flowctl.services.queues import backlog, queues, stored_calls
from flowctl.services.queues.letter_origins import origin_finder
from flowctl.services.records import call_changes, call_descent, call_pages, tags

_FAR = 10_000
"""The minimum number of failures that are searched for those without a retry."""
_MOST_RUNS = 100_000
LETTER_TIMEOUT = 15.0
"""Seconds to wait for a dead letter.

If its worker has died, the scheduler publishes it after five seconds.
"""
_HIDDEN_LINK = (
    "warning: records lack the links of approvals, so a repeated call got one that does not work; "
    "decide with `flowctl approve`, or in the cockpit"
)
_UNSENT = "try again when a scheduler runs: see flowctl status"


class Repeat(Struct, frozen=True, kw_only=True):
    """A replayed or retried call."""

    old: Call
    id: CallId
    """The new call; the old one itself if its dead letter was sent back."""
    run_id: RunId
    ends_before: tuple[str, ...] = ()
    """For a replay, the sockets of the gathers and joins around the call; they do not run again."""
    is_step: bool = False
    """For a replay, whether the call is a step of a composition or canvas, and now runs alone."""
    has_hidden_link: bool = False
    """Whether its input, from the record, lacks the secret part of the link of an approval."""

    @property
    def notes(self) -> list[str]:
        """What the user may not expect."""
        notes = [
            f"{socket} does not run again: replay the call that its values descend from"
            for socket in self.ends_before
        ]
        if self.is_step:
            alone = f"{self.old.socket} runs alone, without the later steps of its composition"
            if self.old.status is CallStatus.FAILED and not self.old.is_caught:
                notes.append(
                    f"{alone}; its run stays failed, and a retry or a replay of that run would "
                    f"repeat this step: flowctl errors rm {self.old.id} gives the run up"
                )
            else:
                notes.append(f"{alone}; to repeat all steps: flowctl replay {self.old.run_id}")
        if self.old.status not in TERMINAL:
            remedy = f"to end it: flowctl cancel --run {self.old.run_id}"
            notes.append(f"call {self.old.id} has not ended, so both will run; {remedy}")
        return [*notes, _HIDDEN_LINK] if self.has_hidden_link else notes


class Choice(Struct, frozen=True, kw_only=True):
    """A selection of failures; empty means any."""

    names: tuple[str, ...] = ()
    """IDs of calls, or their first characters."""
    processor: str = ""
    socket: str = ""
    type: str = ""
    """The name of the exception."""
    filter: CallFilter = CallFilter()
    repeated: bool = False
    """Whether to include failures that were already retried in their run."""


def failures(control: Control, which: Choice) -> list[Call]:
    """Return the selected failed calls, newest first, at most `limit`.

    Raises:
        NotFound: there is no call with this ID.
        Refused: a call that was named did not fail.
    """
    if which.names:
        return [_require_failed(control, name) for name in which.names]
    limit = which.filter.limit
    failed: list[Call] = []
    most_pages = -(-max(limit, _FAR) // call_pages.ROWS)  # rounded up
    for page in islice(failure_pages(control, which), most_pages):
        failed += page
        if len(failed) >= limit:
            break
    return failed[:limit]


def failure_pages(control: Control, which: Choice) -> Iterator[list[Call]]:
    """Yield all failed calls of a selection without IDs in pages, newest first."""
    which = _with_full_name(control, which)
    call_filter = structs.replace(
        which.filter,
        network=which.filter.network or scope(control),
        processor=which.processor,
        socket=which.socket,
        status=(CallStatus.FAILED,),
        text=which.type,
    )
    for page in call_pages.pages(control, call_filter):
        matching = [call for call in page if not which.type or _type(call) == which.type]
        yield matching if which.repeated else not_replayed(control, matching)


def _with_full_name(control: Control, which: Choice) -> Choice:
    named = sockets.in_filter(control, structs.replace(which.filter, socket=which.socket))
    call_filter = structs.replace(which.filter, network=named.network)
    return structs.replace(which, socket=named.socket, filter=call_filter)


def unrecorded(control: Control, which: Choice) -> list[Call]:
    """Return failed calls for the selected dead letters that have no record, such as after `gc`.

    Their time is that of their send; without one they count as old.
    """
    if which.names or which.filter.version:
        return []
    which = _with_full_name(control, which)
    network = scope(control, which.filter.network)
    by_queue = {
        dead_queue(socket.queue): socket
        for socket in control.store.flows.sockets(network, which.processor)
        if which.socket in ("", socket.name)
    }
    since = which.filter.since
    until = which.filter.until
    failed = []
    for dead, depth in backlog.due_depths(control, by_queue).items():
        letters = queues.all_messages(control, dead) if depth.ready else []
        ended = control.store.traffic.calls.ended_calls([letter.id for letter in letters])
        recorded = {call.id for call in ended}
        failed += [
            _failed(by_queue[dead], letter) for letter in letters if letter.id not in recorded
        ]
    if which.filter.tags and failed:
        runs = set(tags.runs(control, which.filter.tags, _MOST_RUNS))
        failed = [call for call in failed if call.run_id in runs]
    return [
        call
        for call in failed
        if which.type in ("", _type(call))
        and not (since and (call.sent_at is None or call.sent_at < since))
        and not (until and call.sent_at and call.sent_at >= until)
    ]


def _failed(socket: Socket, letter: Message) -> Call:
    """Return the failed call that a dead letter without a record stands for."""
    kind, _, text = letter.reason.partition(": ")
    return call_of(
        letter,
        network=socket.network,
        socket=socket.name,
        status=CallStatus.FAILED,
        worker="",
        agent="",
        outputs=0,
        failure=Failure(type=kind, message=text),
    )


def not_replayed(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return those of these calls that were not retried in their run."""
    retried = control.store.traffic.retries.find_retries(calls)
    return [call for call in calls if call.id not in retried]


def _type(call: Call) -> str:
    return call.failure.type if call.failure else ""


def _require_failed(control: Control, name: str) -> Call:
    call = control.store.traffic.calls.get(name)
    if call.status is CallStatus.FAILED:
        return call
    state = control.store.traffic.runs.state(call.run_id)
    raise Refused(
        f"call {call.id} is {call.status}, it did not fail",
        remedy=(state and interrupted_retry_advice(control, state))
        or f"flowctl replay {call.id} runs it again as a new run",
    )


def interrupted_retries(control: Control, state: RunState) -> list[Call]:
    """Return the calls of a run that a retry has reopened, but whose dead letters it has not sent.

    An outage of the broker or the end of the command can separate these two steps.
    """
    traffic = control.store.traffic
    queued = [calls.call for calls in state.waits if calls.status is RunStatus.QUEUED]
    interrupted: list[Call] = []
    for network, name in by_socket(control, traffic.calls.find(queued)):
        with suppress(NotFound, Denied):  # the socket was removed, or its payloads are hidden
            socket = control.store.flows.socket(name, network)
            letters = queues.all_messages(control, dead_queue(socket.queue))
            of_run = {letter.id: letter for letter in letters if letter.run_id == state.id}
            reopened = traffic.retries.find_requeued(list(of_run))
            interrupted += [_failed(socket, of_run[id_]) for id_ in of_run if id_ in reopened]
    return interrupted


def interrupted_retry_advice(control: Control, state: RunState) -> str:
    """Return how to complete the `interrupted_retries` of a run; empty if none is known."""
    with suppress(Unavailable):
        if interrupted_retries(control, state):
            return f"a retry was interrupted; complete it: flowctl errors retry --run {state.id}"
    return ""


def read_input(control: Control, call: Call) -> Value:
    """Return the input of a call.

    Raises:
        Refused: it is not recorded; the message tells why.
    """
    recorded = control.store.traffic.calls.input(call.id)
    if recorded is not None:
        return recorded
    if control.store.traffic.calls.stand_in(call.id):
        raise hidden_input(call)
    if call.status is CallStatus.JOINED:
        raise Refused(
            f"the value of {call.id} was used by another call",
            remedy=f"replay that call, which flowctl trace {call.id} shows",
        )
    if call.status not in TERMINAL:
        raise Refused(f"call {call.id} is {call.status}", remedy="wait until it has ended")
    raise Refused(
        f"the input of {call.id} is not on record",
        remedy="give it with --input",
    )


def hidden_input(call: Call) -> Refused:
    """Return the refusal to read the input of a call, which its task or its sender hides."""
    return Refused(
        f"the input of {call.id} is hidden, so it is not on record", remedy="give it with --input"
    )


def replay(control: Control, name: str, edited: Payload | None = None) -> Repeat:
    """Run a call again as a new run, with the same or another input.

    Raises:
        NotFound: there is no such call, or its socket is gone.
        Refused: its input is not on record, or it is a canvas whose definition is not stored.
    """
    control.refuse_readonly()
    old = control.store.traffic.calls.get(name)
    network, _ = renamed_queues.present_sockets(control, [old])[old.id]
    control.may_write(Right.SEND, network)
    target, value = prepare_replay(control, old, edited)
    if isinstance(target, Canvas):
        return _replay_composition(control, old, target, value)
    return _replay_call(control, old, target, value)


def _replay_call(control: Control, old: Call, socket: Socket, value: Value) -> Repeat:
    message = new_message(control, old, value, schedules.due_of(control, old))
    call_id = message.id
    call_descent.inherit_tags(control, {call_id: old}, socket)
    around = collectors_around(control, socket)
    _send(control, socket, as_late(message, around))
    note(control, "replayed", [(old, AS_NEW_CALL + call_id)])
    ends = tuple(collector.socket for collector in around)
    is_step = not old.is_handler and bool(control.store.traffic.calls.find_steps([old]))
    return structs.replace(repeat_of(old, message), ends_before=ends, is_step=is_step)


def prepare_replay(
    control: Control, old: Call, edited: Payload | None
) -> tuple[Socket | Canvas, Value]:
    """Return where `replay` sends a call, and its input, or raise as it does; change nothing."""
    target = _replay_target(control, old, is_edited=edited is not None)
    if old.status in (CallStatus.RUNNING, CallStatus.RECEIVED) and edited is None:
        raise Refused(f"call {old.id} is {old.status}", remedy="wait until it has ended")
    edited = edited and replaced_inputs.prepare(control, [old], edited)
    return target, _input_of(control, old, edited)


def _replay_target(control: Control, old: Call, *, is_edited: bool) -> Socket | Canvas:
    """Return the socket of a call to replay, or the composition that a program has sent.

    Such a composition is stored while it can be retried.
    """
    reported_failures.refuse_left_steps(control, old)
    if _is_pattern(old):
        stored = control.store.traffic.canvases.find([old.id])
        if not (stored and stored[0].is_composition):
            raise _not_in_recipe(old)
        if is_edited:
            raise Refused(
                f"call {old.id} is a composition, which has no input",
                remedy="send it again with other arguments",
            )
        return stored[0]
    reported_failures.refuse_relay(old)
    network, place = renamed_queues.present_sockets(control, [old])[old.id]
    return control.store.flows.socket(place, network)


def _replay_command(control: Control, name: str) -> str:
    """Return the command with which `replay` would accept a call; empty if there is none."""
    try:
        old = control.store.traffic.calls.get(name)
        needs_input = bool(control.store.traffic.calls.without_input([old.id]))
        _replay_target(control, old, is_edited=needs_input)
    except (NotFound, Refused, Denied):
        return ""
    return f"flowctl replay {old.id[:12]}" + (" --input JSON" if needs_input else "")


def replay_advice(control: Control, call: Call, first: str, effect: str) -> str:
    """Return what helps a failed call that cannot be retried: if possible, to replay `first`.

    `effect` is what that replay starts. No replay reaches a gather or join that waits for the call.
    """
    run_id = call.run_id
    if reported_failures.is_awaited(control, call):
        remedy = f"end the run, in which a gather or join waits: flowctl cancel --run {run_id}"
        command = _replay_command(control, run_id)
        return f"{remedy}, then {command} starts the whole run again" if command else remedy
    runs = earlier_replays.of_ids(control, [run_id, first])
    if run_ids := runs.get(run_id) or runs.get(first):
        return f"it was already {replayed_text(run_ids)}: see flowctl trace {run_ids[-1][:12]}"
    if command := _replay_command(control, first):
        return f"{command} starts {effect}"
    return f"it cannot be replayed, so send it again; flowctl errors rm {call.id[:12]} gives it up"


def _replay_composition(control: Control, old: Call, canvas: Canvas, value: Value) -> Repeat:
    call_id = sent_compositions.send_again(control, old, canvas, value)
    note(control, "replayed", [(old, AS_NEW_CALL + call_id)])
    return Repeat(old=old, id=call_id, run_id=RunId(call_id))


def retry(
    control: Control,
    calls: Sequence[Call],
    edited: Payload | None = None,
    *,
    once: bool = False,
    named: bool = False,
) -> list[Repeat]:
    """Retry failed calls with `edited` as their input, or each with its own.

    With `once`, one without a dead letter runs only once, however often this is called.
    For a canvas, its failed steps are retried. A report without such a step is skipped, unless the
    user has `named` the calls.

    Raises:
        NotFound: the socket of one was removed.
        Refused: the run of one was cancelled; or the input of one is neither in the dead letters
            nor recorded, or it is awaited and its dead letter is gone (those before it are
            retried); or a named one was retried already, or only reports a failure and has no
            failed step or is `edited`.
        TimedOut: the dead letter of one has not reached its queue.
    """
    if named:
        _refuse_named(control, calls, is_edited=edited is not None)
    calls, _ = reported_failures.by_cause(control, calls)
    present = renamed_queues.present_sockets(control, calls)
    control.may_write(Right.SEND, *{network for network, _ in present.values()})
    _refuse_cancelled(control, by_dropped_retry(control, calls)[1])
    call_changes.check_locks(control, calls)
    if edited and calls:
        edited = replaced_inputs.prepare(control, calls, edited)
    repeats: list[Repeat] = []
    try:
        repeats.extend(_retry(control, calls, edited, once=once))
    finally:
        if repeats:
            _record_retries(control, repeats, is_edited=bool(edited))
    return repeats


def _refuse_named(control: Control, calls: Sequence[Call], *, is_edited: bool) -> None:
    advise = partial(replay_advice, control)
    reported_failures.refuse_reports(control, calls, advise, is_edited=is_edited)
    for old, new in control.store.traffic.retries.find_retries(calls).items():
        remedy = f"flowctl show call {min(new)} shows what became of that retry"
        raise Refused(f"call {old} was already retried as {min(new)}", remedy=remedy)


def refuse_retry(control: Control, call: Call, *, has_no_letter: bool = False) -> None:
    """Raise `Refused` if `retry` would not run a named call with its own input; change nothing.

    With `has_no_letter`, its dead letter is not looked for.
    """
    _refuse_named(control, [call], is_edited=False)
    causes, _ = reported_failures.by_cause(control, [call])
    split_cancelled = by_cancelled_run if has_no_letter else by_dropped_retry
    _refuse_cancelled(control, split_cancelled(control, causes)[1])
    for cause in by_removed_socket(control, causes)[1]:
        raise Refused(f"{cause.socket} was removed", remedy=f"restore {cause.socket} for a retry")
    awaited = {cause.id for cause in control.store.traffic.retries.find_awaited(causes)}
    unrecorded = control.store.traffic.calls.without_input([cause.id for cause in causes])
    lost = [cause for cause in causes if cause.id in awaited or cause.id in unrecorded]
    if not has_no_letter:
        _, lost = _by_missing_letter(control, causes, {cause.id for cause in lost})
    refuse_stranded([cause for cause in lost if cause.id in awaited])
    for cause in lost:
        raise Refused(
            f"the input of {cause.id} is not on record",
            remedy=f"flowctl errors retry {cause.id[:12]} --input JSON continues its run",
        )


def _record_retries(control: Control, repeats: Sequence[Repeat], *, is_edited: bool) -> None:
    """Add the entry for retried calls to the history."""
    if is_edited:
        # The command line may contain the new input, which not every reader of the history may see.
        author = control.author and structs.replace(control.author, command="")
        control = replace(control, author=author)
    call_changes.record(
        control,
        "retry",
        "flowctl errors retry",
        [repeat.old for repeat in repeats],
        "",
        f"{plural(len(repeats), 'call')} sent again",
    )


def _retry(
    control: Control, calls: Sequence[Call], edited: Payload | None, *, once: bool
) -> Iterator[Repeat]:
    flows = control.store.flows
    grouped = by_socket(control, calls).items()
    # All sockets are looked up first, so that nothing is retried if one was removed.
    groups = [(flows.socket(name, network), group) for (network, name), group in grouped]
    letters_by_queue = {
        socket.queue: dead_letters(control, dead_queue(socket.queue), {call.id for call in group})
        for socket, group in groups
    }
    if len(groups) > 1:
        # Otherwise a canvas could fail again with the steps of one socket before they are sent.
        sendable = {id_ for letters in letters_by_queue.values() for id_ in letters}
        steps = [call.id for call in calls if call.canvas and call.id in sendable]
        control.store.traffic.retries.reopen(steps)
    for socket, group in groups:
        dead = dead_queue(socket.queue)
        chosen = {call.id: call for call in group}
        letters = letters_by_queue[socket.queue]
        held = [chosen[CallId(name)] for name in letters if name in chosen]
        if edited is None:
            queues.return_letters(control, dead, [letters[call.id] for call in held])
        elif held:
            _replace_letters(control, socket, [(call, letters[call.id]) for call in held], edited)
        yield from (Repeat(old=call, id=call.id, run_id=call.run_id) for call in held)
    # Only now, since these may be refused: the steps above are reopened already.
    for socket, group in groups:
        letters = letters_by_queue[socket.queue]
        rest = [call for call in reversed(group) if call.id not in letters]
        if not once:  # another command may have taken them since they were selected
            rest = control.store.traffic.retries.find_pending(rest)
        if rest:
            yield from _send_from_records(control, socket, rest, edited, once=once)


def _send_from_records(
    control: Control, socket: Socket, calls: Sequence[Call], edited: Payload | None, *, once: bool
) -> Iterator[Repeat]:
    """Retry failed calls of a socket that have no dead letter."""
    refuse_stranded(control.store.traffic.retries.find_awaited(calls))
    around = collectors_around(control, socket)
    broken = control.store.traffic.retries.breakages(causes=[call.id for call in calls])
    pointers = {breakage.cause: breakage.pointer for breakage in broken}
    passed = control.store.traffic.streams.passed([call.id for call in calls])
    cleaning_up = control.store.traffic.cancels.find_cleaning_up(calls)
    for call in calls:
        value = _input_of(control, call, edited)
        due = schedules.due_of(control, call)
        message = new_message(control, call, value, due, run_id=call.run_id, once=once)
        # A value that timed out returns to its join; other records have the whole input.
        argument = call.argument if call.failure and call.failure.reason == JOIN_TIMEOUT else ""
        message = structs.replace(message, parent=call.parent, plug=call.plug, argument=argument)
        message = structs.replace(message, cleans_up=call.id in cleaning_up)
        if pointer := pointers.get(call.id):
            message = _in_canvas(control, call, message, pointer)
        elif call.is_handler:  # its canvas has ended without it
            message = _as_same_step(control, call, message, call.canvas)
        elif socket.spec.stream or passed[call.id].count:  # its values and gathers belong to it
            message = _as_same_call(control, call, message)
        if message.id != call.id and not once:  # simultaneous retries run once
            message = structs.replace(message, id=retry_id(call.id), keyed=True)
        if message.id == call.id:
            _send_reopened(control, socket, as_late(message, around))
        else:
            _send(control, socket, as_late(message, around))
            note(control, "sent again", [(call, AS_NEW_CALL + message.id)])
        yield repeat_of(call, message)


def _send_reopened(control: Control, socket: Socket, message: Message) -> None:
    """Send the only message of a reopened call; in an outage, leave that to the scheduler."""
    try:
        _send(control, socket, message)
    except BrokerUnavailable:
        backlog.wait_for_room(control, [Outgoing(queue=socket.queue, message=message).as_repeat()])
        raise


def repeat_of(old: Call, message: Message) -> Repeat:
    """Return the repeat of a call by a message with its recorded input."""
    is_hidden = has_hidden_link(message.body)
    return Repeat(old=old, id=message.id, run_id=message.run_id, has_hidden_link=is_hidden)


def _in_canvas(control: Control, call: Call, message: Message, pointer: Pointer) -> Message:
    """Prepare the retry of a call that failed a canvas and has no dead letter.

    Returns its message.
    """
    retries = control.store.traffic.retries
    if pointer.canvas == call.id:  # the canvas could not use its input, and starts again
        return structs.replace(message, canvas=retries.abandon_canvas(call.id))
    return _as_same_step(control, call, message, call.canvas or pointer.text())


def _as_same_step(control: Control, call: Call, message: Message, position: str) -> Message:
    """Reopen a failed step, and return a message that continues it."""
    pointer = read_pointer(position)
    cleans_up = pointer is not None and pointer.cleans_up
    if pointer and (canvases := control.store.traffic.canvases.find([pointer.canvas])):
        canvas = canvases[0]  # it has the trace and the priority, which a record lacks
        step = at(canvas.program, pointer.path)
        priority = step.priority if isinstance(step, Step) and step.priority else canvas.priority
        message = structs.replace(message, traceparent=canvas.traceparent, priority=priority)
    same_call = _as_same_call(control, call, message)
    return structs.replace(same_call, canvas=position, cleans_up=cleans_up)


def _as_same_call(control: Control, call: Call, message: Message) -> Message:
    """Reopen a failed call, and return a message that continues it."""
    control.store.traffic.retries.reopen([call.id])
    return structs.replace(
        message, id=call.id, replays="", attempt=call.attempt, polls=call.attempt - 1, again=True
    )


def retriable(
    control: Control, calls: Sequence[Call], *, needs_input: bool = True
) -> tuple[list[Call], list[str]]:
    """Return the calls that a retry by a filter runs, and a note for each kind of skipped call."""
    chosen, reports = reported_failures.by_cause(control, calls)
    chosen, ended = by_dropped_retry(control, chosen)
    chosen, gone = by_removed_socket(control, chosen)
    awaited = control.store.traffic.retries.find_awaited(chosen)
    chosen, stranded = _by_missing_letter(control, chosen, {call.id for call in awaited})
    replayed = earlier_replays.of_calls(control, reports)
    reports = [call for call in reports if call.id not in replayed]
    caught = [call for call in reports if call.is_caught]
    reports = [call for call in reports if not call.is_caught]
    rejected = [call for call in reports if call.is_rejected]
    reports = [call for call in reports if not call.is_rejected]
    kinds = (
        (caught, "with caught failures"),
        (rejected, "of rejected approvals"),
        (ended, "of cancelled runs"),
        (gone, "of removed tasks"),
        (stranded, "of waiting gathers or joins, whose dead letters are gone,"),
    )
    notes = [f"{plural(len(group), 'call')} {kind} skipped" for group, kind in kinds if group]
    notes += _describe_skipped_reports(control, reports)
    if replayed:
        run_ids = sorted({run_id for runs in replayed.values() for run_id in runs})
        notes.append(f"{plural(len(replayed), 'call')} skipped, already {replayed_text(run_ids)}")
    chosen, lost = _by_missing_input(control, chosen) if needs_input else (chosen, [])
    if lost:
        remedy = f"flowctl errors retry {lost[0].id[:12]} --input JSON"
        notes.append(f"{plural(len(lost), 'call')} without a recorded input skipped: {remedy}")
    return chosen, notes


def _describe_skipped_reports(control: Control, reports: Sequence[Call]) -> Iterator[str]:
    others, final = reported_failures.by_final_failure(control, reports)
    if final:
        skipped = f"{plural(len(final), 'composition')} skipped after clean-up or a deadline"
        first = reported_failures.first_to_repeat(final[0])
        yield f"{skipped}: {replay_advice(control, final[0], first, 'one again')}"
    if others:
        skipped = f"{plural(len(others), 'call')} that cannot run alone"
        yield f"{skipped} skipped: flowctl errors retry {others[0].id[:12]} names a remedy"


def by_cancelled_run(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Split calls into those that can be retried and those cancelled alone or with their run."""
    places = renamed_queues.present_sockets(control, calls)
    # A call may fail just before its worker learns that it was cancelled.
    cancelled = control.store.traffic.cancels.find_cancelled(
        [Cancellable.of_record(call, Recipient(*places[call.id])) for call in calls]
    )
    return _split(calls, lambda call: call.id in cancelled)


def by_dropped_retry(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Split calls likewise, by their dead letters where they have some.

    If the calls before one have no records, only its message shows that it follows from a handler.
    """
    _, cancelled = by_cancelled_run(control, calls)
    if not cancelled:
        return list(calls), []
    letters = _letters_of(control, [call for call in cancelled if not call.canvas])
    places = renamed_queues.present_sockets(control, cancelled)
    dropped: set[str] = {call.id for call in cancelled if call.id not in letters}
    dropped.update(
        control.store.traffic.cancels.find_cancelled(
            [
                Cancellable.of_message(letter, Recipient(*places[letter.id]))
                for letter in letters.values()
            ]
        )
    )
    return _split(calls, lambda call: call.id in dropped)


def _letters_of(control: Control, calls: Sequence[Call]) -> dict[str, Message]:
    """Return the dead letters of those of these calls that have one."""
    letters: dict[str, Message] = {}
    for (network, name), group in by_socket(control, calls).items():
        ids: set[str] = {call.id for call in group}
        of_socket = dead_letters(control, dead_queue(queue_of(network, name)), ids)
        letters |= {id_: of_socket[id_] for id_ in ids & of_socket.keys()}
    return letters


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
    """Split calls into those that can be retried and those whose socket was removed."""
    known = {(socket.network, socket.name) for socket in control.store.flows.sockets()}
    gone = {
        call.id
        for place, group in by_socket(control, calls).items()
        if place not in known
        for call in group
    }
    return _split(calls, lambda call: call.id in gone)


def _by_missing_input(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Split calls into those that can be retried and those with no input record or dead letter."""
    missing = control.store.traffic.calls.without_input([call.id for call in calls])
    return _by_missing_letter(control, calls, missing)


def _by_missing_letter(
    control: Control, calls: Sequence[Call], needing: Set[str]
) -> tuple[list[Call], list[Call]]:
    """Return the calls that can be retried, and those of `needing` that have no dead letter."""
    doubted = [call for call in calls if call.id in needing and not _is_pattern(call)]
    lost = {call.id for call in doubted} - _letters_of(control, doubted).keys()
    return _split(calls, lambda call: call.id in lost)


def _refuse_cancelled(control: Control, gone: Sequence[Call]) -> None:
    if gone:
        raise Refused(
            f"{gone[0].id} or its run was cancelled",
            remedy=replay_advice(
                control,
                gone[0],
                reported_failures.first_to_repeat(gone[0]),
                "it again as a new run",
            ),
        )


def refuse_stranded(calls: Sequence[Call]) -> None:
    """Refuse awaited calls without a dead letter.

    Only the dead letter records their place in the gather or join.
    """
    if calls:
        raise Refused(
            f"a gather or join waits for call {calls[0].id}, whose dead letter is gone",
            remedy=(
                "restore it with `flowctl undo`, or end the run: "
                f"flowctl cancel --run {calls[0].run_id}"
            ),
        )


def of_run(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return the replays and retries of these calls."""
    return control.store.traffic.calls.replays([call.id for call in calls])


def _is_pattern(call: Call) -> bool:
    """Return whether a call represents a canvas pattern, not a call of a socket."""
    return not has_socket(call.socket)


def _not_in_recipe(call: Call) -> Refused:
    return Refused(
        f"call {call.id} is a composition ({call.socket}) that was sent directly: "
        "its definition is deleted when it ends",
        remedy="send it again, or replay or retry a step of it: flowctl trace " + call.id,
    )


def by_socket(control: Control, calls: Sequence[Call]) -> dict[tuple[str, SocketName], list[Call]]:
    """Return calls by the present network and name of their socket, which may be removed."""
    grouped: dict[tuple[str, SocketName], list[Call]] = {}
    present = renamed_queues.present_sockets(control, calls)
    for call in calls:
        if not _is_pattern(call):
            grouped.setdefault(present[call.id], []).append(call)
    return grouped


def dead_letters(control: Control, dead: QueueName, chosen: Set[str]) -> dict[str, Message]:
    """Return the dead letters of a socket, by id, the oldest first.

    A failure is recorded before its dead letter is published, so this waits for those of the chosen
    calls.

    Raises:
        TimedOut: one of them has not reached the queue.
    """

    def read() -> dict[str, Message]:
        return {message.id: message for message in queues.all_messages(control, dead)}

    def check() -> waiting.ConditionState:
        unsent = late & stored_calls.unsent_owners(control, [dead]).keys()
        sentence = f"the dead letter of {min(unsent, default='')} has not reached its queue"
        return waiting.ConditionState(not unsent, sentence, _UNSENT)

    # First the outbox: a message that is not there any more is in the queue.
    late = chosen & stored_calls.unsent_owners(control, [dead]).keys()
    letters = read()
    if late := late - letters.keys():
        waiting.until(check, control.clock, timeout=LETTER_TIMEOUT)
        return read()
    return letters


def count_copies(control: Control, dead: QueueName) -> Counter[str]:
    """Count the dead letters by call: after the crash of a worker, one may be published twice."""
    return Counter(letter.id for letter in queues.all_messages(control, dead))


def _replace_letters(
    control: Control, socket: Socket, letters: Sequence[tuple[Call, Message]], edited: Payload
) -> None:
    """Send dead letters back with another input, and delete them with their copies."""
    dead = dead_queue(socket.queue)
    copies = count_copies(control, dead)
    for call, letter in letters:
        _return_edited(control, socket, call, letter, edited)
        backlog.forget_letter(control, dead, call.id, copies[call.id])


def _return_edited(
    control: Control, socket: Socket, call: Call, letter: Message, edited: Payload
) -> None:
    """Send a dead letter back with another input.

    A worker that gets it twice checks the record first.
    """
    # Until it is joined, the input replaces one value: it keeps its argument and its plug.
    may_be_value = letter.plug or call.is_unrun or socket.spec.join.field
    is_value = may_be_value and not control.store.traffic.joins.find_fired([call.id])
    argument = letter.argument if is_value else ""
    origin = origin_finder(control, socket.queue)(letter.origin)
    has_origin = is_value and origin in queues.model_queue_names(control)
    message = structs.replace(
        letter,
        body=edited.body,
        content_type=edited.content_type
        if argument
        else replaced_inputs.content_type(control, call, edited),
        argument=argument,
        gathers=letter.gathers if is_value else _without_own_gather(letter),
        reason="",
        origin="",
        again=True,
    )
    control.store.traffic.retries.reopen([call.id])
    _send(control, socket, message, origin if has_origin else NO_QUEUE)


def _without_own_gather(letter: Message) -> tuple[Gather, ...]:
    """Return the tickets of a dead letter whose input is now the whole list of its gather."""
    return tuple(
        ticket for ticket in letter.gathers if not (letter.plug and ticket.collector == letter.plug)
    )


def collectors_around(control: Control, socket: Socket) -> list[Collector]:
    """Return the gathers and joins whose generator or fork precedes a socket, outermost first."""
    collectors = control.store.traffic.unrun_calls.collectors(socket.network)
    return collectors.around(socket.name, socket.queue)


def as_late(message: Message, around: Sequence[Collector]) -> Message:
    """Return a repeat that ends at the gathers and joins around it.

    Their other values are not repeated.
    """
    return structs.replace(
        message, gathers=tuple(late_ticket(collector, message.id) for collector in around)
    )


def new_message(
    control: Control, old: Call, value: Value, due: str, *, run_id: str = "", once: bool = False
) -> Message:
    """Return the message that repeats a call in a run, by default a new one.

    With `once` it has a key. A handler remains one, so that it can pass on its failure.
    """
    options = SendOptions(run_id=run_id, replays=old.id, due=due, key=old.id if once else "")
    call_id = repeat_id(old.id) if once else CallId(new_id())
    message = Message.first(call_id, value, options, sent_at=control.clock.now())
    if not old.is_handler:
        return message
    no_canvas = CallId(derived_id("alone", call_id))
    pointer = Pointer(no_canvas, (HANDLER,), is_composition=True, is_handler=True)
    return structs.replace(message, canvas=pointer.text())


def _input_of(control: Control, old: Call, edited: Payload | None) -> Value:
    if edited:
        return Value(edited.body, replaced_inputs.content_type(control, old, edited))
    return read_input(control, old)


def _send(control: Control, socket: Socket, message: Message, queue: QueueName = NO_QUEUE) -> None:
    queues.declare(control, queues.socket_specs(socket))
    outgoing = [Outgoing(queue=queue or socket.queue, message=message)]
    control.store.traffic.runs.expect(outgoing)
    try:
        control.broker.publish(outgoing)
    except FlowError as error:
        if not (isinstance(error, PublishFailed) and error.is_full):
            control.store.traffic.runs.withdraw(outgoing)
            raise
        backlog.wait_for_room(control, outgoing)


def note(control: Control, action: str, notes: Iterable[tuple[Call, str]]) -> None:
    """Record an event of each of these calls."""
    now = control.clock.now()
    control.store.events.add(
        [
            Event(
                id=0,
                at=now,
                kind="call",
                object=call.id,
                action=action,
                note=text,
                network=call.network,
                run_id=call.run_id,
            )
            for call, text in notes
        ]
    )
