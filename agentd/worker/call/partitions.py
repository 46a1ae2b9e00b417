"""The partitions of a call: what is stored for a socket with `limit`, `fair` or `debounce`. Pure.

A call whose input lacks the field of a limit or of `fair` is in the partition without a name, with
all others that lack it. It is not debounced: such values may have nothing in common.
"""

from collections.abc import Sequence
from datetime import timedelta

from msgspec import structs

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.field_paths import text_at
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.messages import Message
from flowctl.model.networks.flow import Argument, Track
from flowctl.model.states import CallStatus
from flowctl.planning.partitions import limit_field


def held_call_of(call: ActiveCall, arguments: Sequence[Argument]) -> HeldCall:
    """Return what is stored for a call; `arguments` are those of its task."""
    route = call.route
    spec = call.route.socket.spec
    message = _with_ttl(call)
    if call.redelivered and route.processor.spec.track is not Track.ALL:
        # It may have run without a record, so its outputs must be sent as repeats.
        message = structs.replace(message, again=True)

    given = call.whole_input()
    fields = {
        path: text_at(path, given, parameters=arguments) if path else ""
        for path in {rule.by for rule in (spec.limit, spec.fair, spec.debounce) if rule}
    }
    limited = fields[spec.limit.by] if spec.limit else ""
    fair = fields[spec.fair.by] if spec.fair else limited

    reason = HoldReason.FAIR
    partition = fair
    due_at = None
    if (debounce := spec.debounce) and _may_be_superseded(call, fields[debounce.by], debounce.by):
        reason = HoldReason.DEBOUNCE
        partition = fields[debounce.by]
        due_at = call.received_at + timedelta(seconds=debounce.wait)
    elif spec.limit:
        reason = HoldReason.LIMIT
        partition = limited
        due_at = message.expires

    return HeldCall(
        message=message,
        socket=route.socket.queue,
        queue=route.queue,
        reason=reason,
        since=call.received_at,
        partition=partition,
        due_at=due_at,
        limit_name=spec.limit_name(route.socket.queue),
        limit_partition=limited,
        fair_partition=fair,
        limit_by=limit_field(spec.limit),
    )


def _with_ttl(call: ActiveCall) -> Message:
    """Return the message of a call, which expires after the `ttl` of its plug.

    A debounce does not count.
    """
    message = call.message
    plug = call.route.inbound
    debounce = call.route.socket.spec.debounce
    if plug is None or not plug.spec.queue.ttl:
        return structs.replace(message, expires=None) if message.reason else message
    seconds = plug.spec.queue.ttl + (debounce.longest if debounce else 0.0)
    expires = call.received_at + timedelta(seconds=seconds)
    if message.reason:  # a dead letter, which would never expire with its `reason`
        return structs.replace(message, expires=expires, reason="", origin="", again=True)
    return structs.replace(message, expires=min(expires, message.expires or expires))


def _may_be_superseded(call: ActiveCall, partition: str, path: str) -> bool:
    """Return whether debounce applies; a canvas or gather needs each call."""
    message = call.message
    tickets = call.route.tickets(message, call.gathers)
    collectors = (tickets.collectors.by_name[name] for name in tickets.carried)
    is_needed = message.canvas or any(collector.generator for collector in collectors)
    return bool(partition or not path) and not is_needed


def add_place(call: ActiveCall, finished: Finished) -> Finished:
    """Let a call's commit free its place, or keep it for the retry if its partition is ordered."""
    finished.place = call.place
    limit = call.route.socket.spec.limit
    if finished.call.status is CallStatus.RETRYING and limit and limit.concurrency == 1:
        sent = finished.outgoing
        finished.retry = next(
            outgoing for outgoing in sent if outgoing.message.id == call.message.id
        )
        finished.outgoing = tuple(outgoing for outgoing in sent if outgoing is not finished.retry)
    return finished
