"""Sends calls to sockets, and finds their records.

The IDs of a send with an idempotency key are derived from the key (`records/keys.py`). So a
repeated send has the same IDs, and workers run each ID once. A queued call usually has no record
yet.

Two statuses end a call without an outcome: `SUPERSEDED` if a debounce ran a later call instead, and
`JOINED` if another call has received the value in a join.

`replies.py` recognizes the state of a call by comparing it with the sentences here.
"""

import json
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from datetime import timedelta
from typing import TYPE_CHECKING

from msgspec import Struct, structs

from flowctl.base.text.formatting import plural
from flowctl.errors import (
    CallFailed,
    FlowError,
    InvalidInput,
    NotFound,
    Refused,
    StateDenied,
)
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.call_queries import SORTED_AT_ONCE, SORTED_IF_FEW, CallFilter
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.cancellation_keys import ANYWHERE, Cancellable, Recipient
from flowctl.model.calls.field_paths import text_at, unread
from flowctl.model.calls.held_calls import HeldQuery
from flowctl.model.calls.joining import JOIN_TIMEOUT, JOINED_BY, JOINED_WITH, needs
from flowctl.model.calls.messages import (
    DEFAULT_OPTIONS,
    Message,
    ObjectPayload,
    Outgoing,
    Payload,
    SendOptions,
)
from flowctl.model.calls.values import BYTES, JSON
from flowctl.model.calls.waits import REASONS
from flowctl.model.cuts import ALL, Cut
from flowctl.model.ids import CallId, RunId, is_id
from flowctl.model.networks.embedding import EntrySocket
from flowctl.model.networks.flow import Socket, Track
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.portable.formats.references import LARGE, MARK, SIGN
from flowctl.portable.tasks.derived_ids import vendor_state
from flowctl.services.calls.publishing import publish, publish_stored
from flowctl.services.control import Control
from flowctl.services.outages import sending
lazy from flowctl.model.calls.keyed_inputs import fingerprint_of, fingerprints_of_send
lazy from flowctl.portable.formats.fingerprints import Fingerprint
lazy from flowctl.services.calls import json_text, period_sends
lazy from flowctl.services.calls.argument_checks import check as check_arguments
lazy from flowctl.services.calls.restarts import restart as restart_call
lazy from flowctl.services.calls.sent_events import check as check_events
lazy from flowctl.services.networks.parameters import refuse_incomplete
lazy from flowctl.services.queues import stored_calls
lazy from flowctl.services.records import keys, repeated_keys
lazy from flowctl.services.values.payloads import store_payloads
lazy from flowctl.services.values.sent_references import checked as checked_references
lazy from flowctl.services.values.stored_fields import for_sender as stored_fields_for_sender

if TYPE_CHECKING:
    from flowctl.services.records.repeated_keys import KeyClaim

QUEUED = "the call waits in its queue"
NO_RECORD = "nothing is on record: the call waits in its queue, or its record is gone"
"""Replaces `QUEUED` for a call of another sender, which may have ended or never existed."""
SUPERSEDED = "a later call runs instead, and has not ended"
_SENTENCES = {
    CallStatus.QUEUED: "the call was sent again, or by a function, and waits for a worker",
    CallStatus.RETRYING: "the call is retrying: it waits for its next attempt",
    CallStatus.JOINED: "its value was used by a call of another run",
    CallStatus.SUPERSEDED: SUPERSEDED,
}
WAITS_AGAIN = (_SENTENCES[CallStatus.QUEUED], _SENTENCES[CallStatus.RETRYING])
"""The sentences about a recorded call whose message waits for a worker."""
_MOST_LINKS = 20
"""Other runs, and values of other runs, that a trace shows."""


class CancelledKey(Refused):
    """The key of a send belongs to a cancelled call."""


class KeyCheck(Struct, frozen=True):
    """What earlier sends with the same key mean for some messages."""

    to_send: Sequence[Message]
    cancelled: Sequence[CallId] = ()
    """The calls that a user has cancelled."""
    claimed: KeyClaim | None = None


def json_payload(text: str | bytes, *, argument: str = "") -> Payload:
    """Return a payload of valid JSON text.

    Raises:
        InvalidInput: it is no JSON; the message says where.
    """
    return Payload(body=json_text.normalize(text), argument=argument)


def text_payload(text: str) -> Payload:
    """Return a payload that is a JSON string."""
    return Payload(body=json.dumps(text, ensure_ascii=False).encode())


def bytes_payload(body: bytes) -> Payload:
    """Return a payload of unchanged bytes."""
    return Payload(body=body, content_type=BYTES)


def line_payloads(
    lines: Iterable[bytes], to_payload: Callable[[bytes], Payload]
) -> Iterator[Payload]:
    """Yield the payload of each line that is not blank.

    Raises:
        InvalidInput: a line cannot be read; the message has its number.
    """
    for number, line in enumerate(lines, 1):
        if line.strip():
            try:
                yield to_payload(line)
            except InvalidInput as error:
                message = f"line {number}: {error.message}"
                raise InvalidInput(message, remedy=error.remedy) from error


def send(
    control: Control,
    socket: Socket,
    payloads: Sequence[Payload],
    options: SendOptions = DEFAULT_OPTIONS,
    *,
    ids: Sequence[CallId] = (),
) -> list[CallId]:
    """Send payloads to a socket and return the IDs of their calls, once they are durable.

    All sends with the same key run the function once while the call is on record, whatever became
    of it. Payloads for arguments share a run, so that they meet in a join by run. `ids` is as for
    `messages`.

    Raises:
        PublishFailed: the queue refused some.
        Refused: the key belongs to a cancelled call, so nothing would run.
        KeyConflict: the key belongs to a call with other arguments.
    """
    with sending(control, len(payloads)):
        prepared = messages(control, socket, payloads, options, ids=ids)
        prepared, stored = restart_failed(control, socket, prepared, options)
        send_messages(control, socket, prepared, options, stored)
    return [message.id for message in prepared]


def admit_list(
    control: Control, socket: Socket, payloads: Iterable[Payload], options: SendOptions
) -> Iterable[Payload]:
    """Return the payloads of a list that is going to be sent in parts (`keys.admit_ahead`)."""
    if not options.key:
        return payloads

    def to_inputs(whole: Sequence[Payload]) -> list[Fingerprint]:
        stored = sendable(control, socket.network, whole, socket.name, has_key=True)
        return [fingerprint_of(payload) for payload in stored]

    control.may_send(socket.network, socket.name)
    scope = options.key_scope or socket.scope_of_keys
    return keys.admit_ahead(control, socket.network, scope, options, payloads, to_inputs)


def restart_failed(
    control: Control, socket: Socket, prepared: list[Message], options: SendOptions
) -> tuple[list[Message], list[Outgoing]]:
    """Apply that option to the result of `messages`; also return what is stored by that."""
    if not options.restart_failed:
        return prepared, []

    return restart_call(control, socket, prepared, options.delay)


def publish_restarts(
    control: Control, socket: Socket, messages: Sequence[Message], stored: Sequence[Outgoing]
) -> Sequence[Message]:
    """Publish what `restart_failed` has stored, and return the other messages."""
    if not stored:
        return messages
    publish_stored(control, stored, [socket])
    stored_ids = {sent.message.id for sent in stored}
    return [message for message in messages if message.id not in stored_ids]


def send_messages(
    control: Control,
    socket: Socket,
    prepared: Sequence[Message],
    options: SendOptions = DEFAULT_OPTIONS,
    stored: Sequence[Outgoing] = (),
) -> None:
    """Send the result of `messages` or of `restart_failed`; raises as `send` does."""
    check = reuse_key(control, socket, prepared, options)
    with releasing_keys(control, check):
        # The arguments of one call (`together`) are useless if one of them is cancelled.
        if check.cancelled and (len(check.cancelled) == len(prepared) or prepared[0].together):
            raise cancelled_key(check.cancelled[0])

        cancelled = set(check.cancelled)
        to_send = [message for message in check.to_send if message.id not in cancelled]
        unstored = publish_restarts(control, socket, to_send, stored)
        try:
            publish(control, socket, unstored, delay=options.delay)
        except FlowError as error:
            published = {message.id for message in unstored}
            ids = [message.id for message in prepared]
            error.note_send(ids, [id_ for id_ in ids if id_ not in published])
            raise


def releasing_keys(control: Control, check: KeyCheck) -> AbstractContextManager[None]:
    """Surround the publishing of checked messages; keys that were not sent are free again."""
    if check.claimed is None:
        return nullcontext()
    return repeated_keys.released_on_error(control, check.claimed)


def cancelled_key(call_id: CallId) -> Refused:
    """Return the error for a send whose key belongs to a cancelled call."""
    return CancelledKey(
        f"nothing was sent: the key belongs to call {call_id}, which was cancelled",
        remedy="send it with another key",
    )


def reuse_key(
    control: Control, socket: Socket, prepared: Sequence[Message], options: SendOptions
) -> KeyCheck:
    """Prepare to send messages with a key.

    Earlier calls whose messages expired or were purged have never run, and are reopened.

    Workers recognize a repeated message, but three kinds of repeats must not be sent. The repeat of
    a delayed call would overtake that call. A delayed repeat of a call that has run could arrive
    after the record of that call has expired. And in a queue with a `max_length`, the repeats of
    calls that have left the queue would take the room of the calls that are still to be sent.

    Raises:
        KeyConflict: a key belongs to a call with other arguments.
    """
    ids = [message.id for message in prepared if message.keyed]
    if not ids:
        return KeyCheck(prepared)

    control.may_send(socket.network, socket.name)
    traffic = control.store.traffic

    with keys.ignoring_outage() if options.tolerates_outage else suppress(StateDenied):
        ended = traffic.calls.ended_calls(ids)
        recipient = Recipient(socket.network, socket.name)
        cancelled_messages = traffic.cancels.find_cancelled(
            [Cancellable.of_message(message, recipient) for message in prepared]
        ).keys()

        unrun_ids = {call.id for call in ended if call.is_unrun and not _timed_out_in_join(call)}
        if to_reopen := sorted(unrun_ids - cancelled_messages):
            repeated_keys.release(control, socket.network, to_reopen)

        inputs = fingerprints_of_send(prepared)
        claimed = repeated_keys.claim(control, socket.network, options.key, inputs, options.delay)
        if to_reopen:
            traffic.retries.restore(to_reopen, sent_at=prepared[0].sent_at)

        run_statuses = {call.id: call.status for call in ended if call.id not in unrun_ids}
        delayed_ids = stored_calls.find_delayed(control, socket.queue, ids)
        withheld_ids = delayed_ids.union(run_statuses if options.delay else ())
        if socket.spec.queue.max_length:
            # A reopened call is `QUEUED` even if the queue has refused its message.
            withheld_ids |= traffic.calls.dequeued_ids(ids) - set(to_reopen)

        # A failure in a cancelled run can no longer be retried.
        cancelled_ids: set[str] = {
            id_ for id_ in ids if id_ in cancelled_messages and id_ not in run_statuses
        }
        failed = [call for call in ended if run_statuses.get(call.id) is CallStatus.FAILED]
        cancelled_ids.update(
            traffic.cancels.find_cancelled(
                [Cancellable.of_record(call, recipient) for call in failed]
            )
        )
        cancelled_ids |= {
            id_ for id_, status in run_statuses.items() if status is CallStatus.CANCELLED
        }

        return KeyCheck(
            [message for message in prepared if message.id not in withheld_ids],
            [id_ for id_ in ids if id_ in cancelled_ids],
            claimed,
        )

    return KeyCheck(prepared)


def _timed_out_in_join(call: Call) -> bool:
    """Return whether a value timed out in a join; a repeat of its key does not reopen it."""
    return call.failure is not None and call.failure.reason == JOIN_TIMEOUT


def messages(
    control: Control,
    socket: Socket,
    payloads: Sequence[Payload],
    options: SendOptions = DEFAULT_OPTIONS,
    *,
    ids: Sequence[CallId] = (),
    reply_to: str = "",
) -> list[Message]:
    """Return the messages for payloads; their outcomes are sent to `reply_to`.

    `ids` replace the IDs that the calls would get.
    """
    if socket.spec.named_by:
        check_events(socket, payloads)
    if has_period := socket.spec.has_period:
        payloads = period_sends.with_inputs(control, socket, payloads)
    payloads = sendable(control, socket.network, payloads, socket.name, has_key=bool(options.key))
    if socket.task and socket.task.result and not options.is_checked:
        check_arguments(control, socket, payloads)
    if (socket.spec.tags or socket.spec.join.field) and any(MARK in p.body for p in payloads):
        payloads = stored_fields_for_sender(control, socket, payloads)
    if socket.spec.join.field:
        _check_join_field(socket, payloads)
    elif payloads and payloads[0].argument and not options.run_id:
        refuse_incomplete(control, socket, [payload.argument for payload in payloads])
    ids = ids or keys.ids_of_send(control, socket, options, payloads)
    is_one_call = _are_arguments(payloads) or _is_unchecked_argument(socket, payloads)
    together = ",".join(part.argument for part in payloads) if is_one_call else ""
    if together and not options.run_id:
        options = structs.replace(options, run_id=ids[0])
    options = with_current_span(options)
    now = control.clock.now()
    made = [
        Message.first(
            call_id,
            payload,
            options,
            sent_at=now,
            argument=payload.argument,
            together=together,
            reply_to=reply_to,
        )
        for payload, call_id in zip(payloads, ids, strict=True)
    ]
    return [period_sends.identified(control, socket, one) for one in made] if has_period else made


def with_current_span(options: SendOptions) -> SendOptions:
    """Return options that continue the trace of the sender, if that uses OpenTelemetry."""
    get_current_span = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if options.traceparent or get_current_span is None:
        return options

    span = get_current_span().get_span_context()
    if not span.is_valid:
        return options
    traceparent = f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"
    tracestate = vendor_state(span.trace_state.to_header())
    return structs.replace(options, traceparent=traceparent, tracestate=tracestate)


def _check_join_field(socket: Socket, payloads: Sequence[Payload]) -> None:
    """Refuse values that a join by a field could never match; complete arguments need no field."""
    path = socket.spec.join.field
    parameters = socket.task.arguments if socket.task else ()
    given_arguments = {payload.argument for payload in payloads}
    if _are_arguments(payloads) and set(needs(parameters)) <= given_arguments:
        return

    for payload in payloads:
        names = [payload.argument] if payload.argument else needs(parameters) or [""]
        may_match = any(
            text_at(path, payload, name) or unread(path, payload, name) for name in names
        )
        if payload.content_type == JSON and not may_match:
            raise InvalidInput(
                f"nothing was sent: {socket.name} joins by {path}, and the value has no such field",
                remedy=f"send a value with a text or number at {path}",
            )


def sendable(
    control: Control,
    network: str,
    payloads: Sequence[Payload],
    socket: str = "",
    *,
    has_key: bool = False,
) -> Sequence[Payload]:
    """Return payloads that messages can carry; large values are stored.

    For a send that `has_key`, the references to these have checksums.

    Raises:
        InvalidInput: one refers to a stored value that the sender may not read.
    """
    payloads = with_checked_references(control, payloads)
    for payload in payloads:
        if len(payload.body) > LARGE or type(payload) is ObjectPayload:
            return store_payloads(control, network, payloads, socket, has_key=has_key)
    return payloads


def with_checked_references(control: Control, payloads: Sequence[Payload]) -> Sequence[Payload]:
    """Return payloads whose references the sender may use; see `sent_references.checked`."""
    for payload in payloads:
        if SIGN in payload.body and MARK in payload.body:
            return checked_references(control, payloads)
    return payloads


def _is_unchecked_argument(socket: Socket, payloads: Sequence[Payload]) -> bool:
    """Return whether only a worker can tell if a single argument is a complete call."""
    is_single = len(payloads) == 1 and bool(payloads[0].argument)
    return is_single and not (socket.task or socket.spec.join.has_rule or socket.spec.wait_all)


def _are_arguments(payloads: Sequence[Payload]) -> bool:
    return len(payloads) > 1 and all(payload.argument for payload in payloads)


def progress(control: Control, ids: Sequence[CallId]) -> tuple[Call | None, str]:
    """Return the call that has an outcome, if any, and a sentence about their state."""
    records = [call for call_id in ids if (call := _record_of(control, call_id))]
    if records and all(call.status is CallStatus.JOINED for call in records):
        records = _receiving_calls(control, records[-1]) or records
    records = [successor_of(control, call) for call in records]
    with_outcome = next((call for call in records if is_outcome(call)), None)
    return with_outcome, _state_sentence(control, records)


def successor_of(control: Control, call: Call) -> Call:
    """Return the call that ran instead of a superseded one, once it has ended.

    For a replaced round of a loop, return the first call of that loop. Otherwise the call itself is
    returned.
    """
    if call.may_be_replaced_round and control.store.traffic.calls.first_rounds([call]):
        return _record_of(control, CallId(call.parent)) or call
    if call.status is CallStatus.SUPERSEDED and call.failure:
        later = _record_of(control, CallId(call.failure.call_id))
        return later if later and is_outcome(later) else call
    return call


def _receiving_calls(control: Control, joined: Call) -> list[Call]:
    """Return the calls that may have received a joined call's value: by a field, or in its run."""
    with suppress(StateDenied):  # callers read no events, and depend on the reply
        if links := control.store.traffic.joins.links([joined.id], JOINED_BY):
            return list(filter(None, [_record_of(control, CallId(links[0][1]))]))
    same_run = CallFilter(network=joined.network, socket=joined.socket, run_id=joined.run_id)
    candidates, _ = control.store.traffic.calls.page(same_run)
    return [call for call in candidates if call.status is not CallStatus.JOINED]


def _record_of(control: Control, call_id: CallId) -> Call | None:
    with suppress(NotFound):
        return control.store.traffic.calls.get(call_id)
    return None


def is_outcome(call: Call) -> bool:
    """Return whether a call has a result or a failure.

    A call that joined or was superseded has neither.
    """
    return call.status in TERMINAL - {CallStatus.JOINED, CallStatus.SUPERSEDED}


def _state_sentence(control: Control, records: Sequence[Call]) -> str:
    if not records:
        return QUEUED
    call = records[-1]
    if call.status in _SENTENCES:
        return _SENTENCES[call.status]
    if call.status is CallStatus.WAITING and call.started_at is not None:
        return f"{call.socket} is running; flowctl trace {call.id} shows its progress"
    if call.status is CallStatus.WAITING:
        return _waiting_sentence(control, call.id)
    return f"the call is {call.status}" + (f" on {call.worker}" if call.worker else "")


def _waiting_sentence(control: Control, call_id: CallId) -> str:
    traffic = control.store.traffic
    with suppress(StateDenied):  # callers read no held calls
        if traffic.approvals.decisions([call_id]):
            return "the call has a decision, and waits for the scheduler or a worker"
        for held in stored_calls.count_held(control, HeldQuery(ids=[call_id])):
            return f"the call waits for {REASONS[held.reason]}"
    return "the value waits in a join: values of other arguments are missing"


def refuse_failed(call: Call | Answer) -> None:
    """Raise `CallFailed` with the remote failure if the call failed."""
    if call.status not in (CallStatus.FAILED, CallStatus.CANCELLED):
        return
    failure = call.failure
    reason = f"{failure.type}: {failure.message}" if failure else str(call.status)
    raise CallFailed(
        f"{call.socket} failed: {reason}",
        remedy=f"flowctl show call {call.id}",
        kind=failure.type if failure else str(call.status),
        traceback=failure.traceback if failure else "",
        socket=call.socket,
        call_id=call.id,
    )


def is_recorded(control: Control, socket: Socket) -> bool:
    """Return whether the processor of a socket records all calls."""
    return control.store.sockets.track(socket.network, socket.processor) is Track.ALL


def refuse_unrecorded(control: Control, socket: Socket) -> None:
    """Refuse to wait for a result that will not be recorded.

    Raises:
        Refused: the processor of this socket keeps no results. For the socket of a network that is
            used as a processor, that also applies to the processors of its `exits`.
    """
    exits = socket.exits if isinstance(socket, EntrySocket) else ()
    exit_processors = [processor_of(SocketName(end)) for end in exits]
    for name in dict.fromkeys([socket.processor, *exit_processors]):
        track = control.store.sockets.track(socket.network, name)
        if track is not Track.ALL:
            raise Refused(
                f"{name} stores no results (track: {track})",
                remedy="use `flowctl send`, or set `track: all`",
            )


def find(control: Control, name: str) -> Call:
    """Return the call with this ID or unique beginning of an ID.

    Raises:
        NotFound: there is none.
    """
    try:
        return control.store.traffic.calls.get(name)
    except NotFound as error:
        if is_id(name):
            hint = "it may still be queued, or its record expired (see `flowctl gc --dry-run`)"
            raise NotFound("call", name, remedy=hint) from error
        raise


def complete_id(control: Control, name: str) -> str:
    """Return the ID of the unrecorded run whose ID begins with a name, and else the name.

    Raises:
        InvalidInput: there are several.
    """
    if is_id(name) or not name.isalnum():
        return name
    with suppress(StateDenied):  # an account that may only call
        found = control.store.traffic.run_search.beginning_with(name)
        if len(found) > 1:
            raise InvalidInput(f'several calls begin with "{name}"', remedy="use a longer prefix")
        return found[0] if found else name
    return name


def is_dropped(
    control: Control, ids: Sequence[CallId], recipient: Recipient = ANYWHERE, *, grace: float = 0.0
) -> bool:
    """Return whether unrecorded calls were cancelled, and no worker can start them any more.

    They stay in their queues until a worker records them as cancelled. The cancellation must be at
    least `grace` seconds old.
    """
    candidates = [Cancellable(id_, recipient) for id_ in ids]
    cancelled = control.store.traffic.cancels.find_cancelled(candidates, confirmed=True).values()
    latest = control.clock.now() - timedelta(seconds=grace)
    if not any(not grace or cancellation.at < latest for cancellation in cancelled):
        return False
    # A worker confirms after it has recorded the calls that it had started.
    record = _record_of(control, ids[-1])
    return record is None or record.status is CallStatus.CANCELLED or not record.started_at


def page(control: Control, call_filter: CallFilter) -> tuple[list[Call], int]:
    """Return a page of calls, and their total number.

    Raises:
        InvalidInput: the calls cannot be sorted by this key; the remedy names the possible keys.
    """
    refuse_slow(call_filter)
    return control.store.traffic.calls.page(call_filter)


def refuse_slow(call_filter: CallFilter) -> None:
    """Raise `InvalidInput` if sorting would require reading all calls."""
    key = call_filter.sort.removeprefix("-")
    is_filtered = any(
        (
            call_filter.run_id,
            call_filter.parent,
            call_filter.since,
            call_filter.status,
            call_filter.tags,
        )
    )
    if not key or key in SORTED_AT_ONCE or (key in SORTED_IF_FEW and is_filtered):
        return

    with_filter = ", ".join(SORTED_IF_FEW)
    always = ", ".join(SORTED_AT_ONCE)
    if key in SORTED_IF_FEW:
        raise InvalidInput(
            f"sorting by {key} would read all calls",
            remedy=f"select some with --since 1h, --run or --status, or sort by {always}",
        )
    raise InvalidInput(
        f'cannot sort calls by "{key}"',
        remedy=f"sort by {always}; with --since, --run or --status also by {with_filter}",
    )


def run(control: Control, name: str) -> list[Call]:
    """Return all calls of a run, given by its ID, that of a call, or the beginning of one.

    Raises:
        NotFound: there is neither such a run nor such a call.
    """
    calls = control.store.traffic.calls.run(RunId(name))
    return calls or control.store.traffic.calls.run(find(control, name).run_id)


def continuing_runs(
    control: Control, run_calls: Sequence[Call], known_runs: Collection[RunId]
) -> list[RunId]:
    """Return the further runs in which joins by a field have used the values of these calls."""
    ids = _joined_by(control, run_calls)
    run_of = {call.id: call.run_id for call in control.store.traffic.calls.find(ids)} if ids else {}
    runs = dict.fromkeys(run_of[id_] for id_ in ids if id_ in run_of)
    return [run_id for run_id in runs if run_id not in known_runs]


def trace(control: Control, name: str) -> list[Call]:
    """Return the calls of `run`, with what joins by a field have connected to it.

    These are the runs in which its values continue, and the values of other runs with their
    senders. Both are limited; `cuts_of_trace` says what is missing.
    """
    return with_connected(control, run(control, name))


def with_continuing(control: Control, run_calls: Sequence[Call], most: int = ALL) -> list[Call]:
    """Return calls of one run, and those of at `most` so many runs that continue its values."""
    traffic = control.store.traffic
    traced = list(run_calls)
    runs = {traced[0].run_id}
    unread = list(traced)

    while further := continuing_runs(control, unread, runs)[: most + 1 - len(runs)]:
        runs.update(further)
        unread = [call for run_id in further for call in traffic.calls.run(run_id)]
        traced = unread + traced  # the run that continues comes first

    return traced


def with_connected(control: Control, run_calls: Sequence[Call]) -> list[Call]:
    """Return calls of one run, and what `trace` adds to them."""
    traced = with_continuing(control, run_calls, _MOST_LINKS)
    known = {call.id: call for call in traced}
    for other_id in _joined_with(control, traced)[:_MOST_LINKS]:
        while other_id and other_id not in known and (call := _record_of(control, other_id)):
            known[call.id] = structs.replace(call, output="")
            other_id = CallId(call.parent)

    return list(known.values())


def cuts_of_trace(control: Control, traced: Sequence[Call]) -> tuple[Cut, ...]:
    """Return a cut if joins connect the calls of a trace to runs that it lacks."""
    linked = {*_joined_by(control, traced), *_joined_with(control, traced)}
    lacking = sorted(linked - {call.id for call in traced})
    others = control.store.traffic.calls.find(lacking) if lacking else []
    if not (runs := sorted({call.run_id for call in others})):
        return ()

    part = f"without {plural(len(runs), 'joined run')}"
    return (Cut(f"the trace is shown {part}", part).referring_to(f"flowctl trace {runs[0][:12]}"),)


def _joined_by(control: Control, run_calls: Sequence[Call]) -> list[CallId]:
    """Return the calls of other runs that have used the values of these calls."""
    values = [call.id for call in run_calls if call.status is CallStatus.JOINED]
    return _linked(control, values, JOINED_BY)


def _joined_with(control: Control, run_calls: Sequence[Call]) -> list[CallId]:
    """Return the values of other runs that these calls have used."""
    joining = [call.id for call in run_calls if call.argument or call.plug or not call.parent]
    return _linked(control, joining, JOINED_WITH)


def _linked(control: Control, ids: Sequence[CallId], action: str) -> list[CallId]:
    links = control.store.traffic.joins.links(ids, action) if ids else []
    return list(dict.fromkeys(CallId(other_id) for _, other_id in links))
