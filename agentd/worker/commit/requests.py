"""Answers the requests of running calls.

Executors have no credentials, and reach only their network in this way.

`_HANDLERS` lists the kinds, and applications add their own. `write`, `read` and `members` serve
the entries of result backends. `send` commits tasks before the outcome of their sender.
`AT_ONCE` does so for sends from Django's `on_commit`, and from background tasks between calls.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Any, NamedTuple

import msgspec

from agentd.runtime.wire import AT_ONCE, COMMAND_REPLY
from agentd.worker.applications import registry
from agentd.worker.applications.interface import RequestHandler
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.sent_calls import (
    NoTarget,
    Send,
    Sends,
    further_calls,
    keys_of,
    sent_calls,
    target_of,
)
from agentd.worker.call.tags import sent_tags
from agentd.worker.commit.recording import record_tags, record_waiting_tags
from flowctl.base import decoding
from flowctl.errors import FlowError, Refused, Unavailable
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.values import check_size
from flowctl.model.cluster.placement import Assignment
from flowctl.model.ids import CallId
from flowctl.model.local_run import RunInput
from flowctl.portable.formats.references import ids_in
from flowctl.portable.tasks.entries import Entry
from flowctl.services.calls import run_inputs, task_records
from flowctl.services.control import Control
from flowctl.services.records import call_tags


class CallRequest(NamedTuple):
    """One request of a call, or of code that an executor runs between calls."""

    running: ActiveCall | None
    kind: str
    head: Any
    """Unchecked: the user's code can write any frame."""
    answer: Callable[[dict[str, object]], None]
    """Gets `answer` or `error`; must not block."""
    unrecorded: Sequence[ActiveCall] = ()
    """Senders to record as running first; else their runs would end with the calls they send."""

    @property
    def call(self) -> ActiveCall:
        """The running call; raises Refused if there is none."""
        if self.running is None:
            raise Refused("only a running call can reach the cluster")
        return self.running

    def value_ids(self) -> list[str]:
        """Return the large values that must be stored before it is served."""
        if self.kind != AT_ONCE:
            return []
        with suppress(msgspec.ValidationError):  # its handler reports that
            _, sends = decoding.convert(self.head, tuple[str, Sends])
            return [id_ for send in sends for id_ in ids_in(send.arguments.encode())]
        return []


def request_of(
    running: ActiveCall | None, kind: str, head: Any, answer: Callable[[dict[str, object]], None]
) -> CallRequest:
    """Return a request, and note its sends in the call, which may end before it is served."""
    if running is None or kind not in ("send", AT_ONCE) or running.has_sent_early:
        return CallRequest(running, kind, head, answer)
    if registry.application_of_call(running).is_scheduler(running.route.socket.spec.task):
        return CallRequest(running, kind, head, answer)  # its sends start separate runs
    running.has_sent_early = True
    senders = running.members or [running]
    unrecorded = [call for call in senders if not call.is_recorded]
    for call in senders:
        call.has_sent_early = call.is_recorded = True
    return CallRequest(running, kind, head, answer, unrecorded)


class Serving(NamedTuple):
    """What handlers use."""

    control: Control
    publish: Callable[[list[Outgoing]], None]
    """Publish messages that are in the outbox."""
    assignment: Assignment


def serve(serving: Serving, requests: list[CallRequest]) -> None:
    """Answer requests in order and remove each, so that an outage repeats only the rest."""
    while requests:
        together = list(takewhile(_may_share, requests)) or requests[:1]
        response = _respond(serving, together)
        if "error" in response and len(together) > 1:  # one must not fail the others
            together = requests[:1]
            response = _respond(serving, together)
        for request in together:
            request.answer(response)
        del requests[: len(together)]


def _may_share(request: CallRequest) -> bool:
    """Return whether a request can share a transaction with others."""
    return request.kind == "write" and request.running is not None


def _respond(serving: Serving, requests: list[CallRequest]) -> dict[str, object]:
    """Return the common response to requests whose heads are joined."""
    joined = requests[0]
    try:
        if joined.unrecorded:
            now = serving.control.clock.now()
            records = [call.running_record(now) for call in joined.unrecorded]
            serving.control.store.traffic.recorder.begin(records)
        if len(requests) > 1:
            joined = joined._replace(head=[entry for request in requests for entry in request.head])
        return {"answer": _HANDLERS[joined.kind](serving, joined)}
    except Unavailable:
        raise
    except (FlowError, msgspec.ValidationError, KeyError, TypeError) as error:
        return {"error": str(error)}


def _write(serving: Serving, request: CallRequest) -> None:
    entries = decoding.convert(request.head, list[Entry])
    serving.control.store.traffic.entries.write(request.call.route.network, entries)


def _read(serving: Serving, request: CallRequest) -> Sequence[object]:
    ids = decoding.convert(request.head, list[str])
    return task_records.read(serving.control, request.call.route.network, ids, is_confined=True)


def _run_input(serving: Serving, request: CallRequest) -> RunInput:
    """Return the input of the first call of a run."""
    members = request.call.members or [request.call]
    call = next((member for member in members if member.message.run_id == request.head), None)
    if call is None:
        raise Refused("a call can read only the input of its own run")
    run_id = call.message.run_id
    is_retry_of_first = call.message.replays and not call.message.parent
    socket: str
    if call.message.id == CallId(run_id) or is_retry_of_first:
        socket = call.route.socket.name
        given = call.whole_input()
    else:
        socket, given = run_inputs.recorded(serving.control, call.route.network, run_id)
    return run_inputs.for_executor(socket, given)


def _tags(serving: Serving, request: CallRequest) -> dict[str, str]:
    """Return the tags of the running call, or of one call of a batch."""
    members = request.call.members or [request.call]
    call = next((member for member in members if member.message.id == request.head), None)
    if call is None:
        raise Refused("read context.tags while the call runs")
    running = call.running_record(serving.control.clock.now())
    return {tag.name: tag.value for tag in call_tags.of_running(serving.control, running)}


def _members(serving: Serving, request: CallRequest) -> Sequence[object]:
    entries = serving.control.store.traffic.entries
    return entries.members(request.call.route.network, str(request.head))


def _check(_serving: Serving, request: CallRequest) -> str:
    """Return why a send has no receiver; an empty text if it has one."""
    route = request.call.route
    try:
        target_of(decoding.convert(request.head, Send), route.network, route.queues, route.names)
    except NoTarget as error:
        return error.message
    return ""


def _send(serving: Serving, request: CallRequest) -> None:
    sends = decoding.convert(request.head, Sends)
    serving.publish(_commit_sends(serving.control, serving.assignment, request.call, sends))


def _send_at_once(serving: Serving, request: CallRequest) -> None:
    """Record the sends of the call that a request names; if that does not run, they start runs."""
    parent_id, sends = decoding.convert(request.head, tuple[str, Sends])
    running = request.running
    calls = (running.members or [running]) if running else ()
    parent = next((call for call in calls if call.message.id == parent_id), None)
    serving.publish(_commit_sends(serving.control, serving.assignment, parent, sends))


def _reply(serving: Serving, request: CallRequest) -> None:
    processor = serving.assignment.processor
    application = registry.application_of(processor.spec.source)
    application.reply_to_command(serving.control, processor.network, request.head)


def _in_own_network(handler: RequestHandler) -> Callable[[Serving, CallRequest], object]:
    def handle(serving: Serving, request: CallRequest) -> object:
        return handler(serving.control, request.call.route.network, request.head)

    return handle


_HANDLERS: dict[str, Callable[[Serving, CallRequest], object]] = {
    "write": _write,
    "read": _read,
    "run_input": _run_input,
    "tags": _tags,
    "members": _members,
    "check": _check,
    "send": _send,
    AT_ONCE: _send_at_once,
    COMMAND_REPLY: _reply,
    **{kind: _in_own_network(handler) for kind, handler in registry.REQUESTS.items()},
}


def _commit_sends(
    control: Control, assignment: Assignment, call: ActiveCall | None, sends: Sends
) -> list[Outgoing]:
    """Record what a running call, or code outside of all calls, has sent.

    Return the messages from the outbox.
    """
    network = assignment.processor.network
    now = control.clock.now()
    parent = call.message if call else None
    sent = sent_calls(parent, sends, network, assignment.queues, now, names=assignment.names)
    if not sent:
        return []

    for _, outgoing in sent:
        check_size(outgoing.message)

    records = tuple(record for record, _ in sent)
    sender = Finished(
        call=call.running_record(now) if call else records[0],
        sent=records,
        outgoing=tuple(outgoing for _, outgoing in sent),
        keys=keys_of(sends, network, assignment.names),
        may_repeat=any(send.task_id for send in sends),
        further_calls=further_calls(sends, sent, network),
        record=False,
    )

    record_tags(control, sent_tags(sender))
    if inputs := registry.entries_of_sends(sender, sends):
        control.store.traffic.entries.write(network, inputs)

    new = control.store.traffic.outbox.add_sent(sender)
    record_waiting_tags(control, new, assignment.tagging)
    return new
