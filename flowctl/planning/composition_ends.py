"""What a task sends over its plugs when the composition that it returned has ended. Pure.

The task is like one whose function has this outcome, except that it has no dead letter: its failed
steps have them.
"""

from collections.abc import Sequence
from datetime import datetime

from msgspec import UNSET, Struct, json, structs

from flowctl.model.addresses import QueueName, SocketName, split_queue
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas
from flowctl.model.calls.failed_tickets import Aftermath, after_cancellation, after_failure
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.plug_messages import (
    child_message,
    delayed_calls,
    over_plug,
    with_task_input,
)
from flowctl.model.calls.scatters import send_once
from flowctl.model.calls.tickets import Tickets
from flowctl.model.calls.values import Value
from flowctl.model.networks.collectors import Collectors
from flowctl.model.networks.flow import Plug, PlugKind
from flowctl.model.states import CallStatus


class Exits(Struct, frozen=True, kw_only=True):
    """Where the outcomes of a task go, under the names that it has now."""

    queue: QueueName
    plugs: Sequence[Plug]
    collectors: Collectors
    delayed_targets: dict[str, str]
    """See `plug_messages.delayed_targets`."""

    @property
    def socket(self) -> SocketName:
        """The name of the task."""
        return split_queue(self.queue)[1]

    @property
    def network(self) -> str:
        """The network of the task."""
        return split_queue(self.queue)[0]

    def of_kind(self, kind: PlugKind) -> list[Plug]:
        """Return the plugs for results, or those for errors."""
        return [plug for plug in self.plugs if plug.spec.kind is kind]


def after_result(exits: Exits, canvas: Canvas, result: Value, now: datetime) -> Aftermath:
    """Return what follows from the result of a composition."""
    if not (exits.plugs or canvas.gathers):
        return Aftermath([], [], False)
    message = canvas.task_message()
    tickets = _tickets(exits, canvas)
    plugs = exits.of_kind(PlugKind.RESULT)
    # Positions cannot be divided among several messages; see `Tickets.scatters`.
    scatters = tickets.scatters if len(plugs) == 1 else ()
    sent = [
        over_plug(plug, child_message(plug, message, 0, result, scatters), now) for plug in plugs
    ]
    outgoing = send_once(tickets, message, sent)
    return Aftermath(outgoing, delayed_calls(exits.network, exits.delayed_targets, sent), False)


def after_failed_step(
    exits: Exits, canvas: Canvas, failure: Failure, task_input: Value | None, now: datetime
) -> Aftermath:
    """Return what follows from the failure of a composition, which a retry may still continue."""
    message = canvas.task_message()
    tickets = _tickets(exits, canvas)
    plugs = exits.of_kind(PlugKind.ERROR)
    scatters = tickets.scatters if len(plugs) == 1 else ()

    of_task = structs.replace(
        failure, socket=exits.socket, call_id=canvas.id, run_id=canvas.run_id, step=UNSET
    )
    document = Value(json.encode(with_task_input(of_task, task_input)))
    # It can fail again after a retry, and each report needs a separate ID.
    number = int(now.timestamp() * 1e6)
    reports = [
        over_plug(plug, child_message(plug, message, number, document, scatters), now)
        for plug in plugs
    ]

    after = after_failure(
        tickets, message, task_call(exits, canvas, CallStatus.FAILED, now), reports
    )
    delayed = delayed_calls(exits.network, exits.delayed_targets, reports)
    return after._replace(records=[*delayed, *after.records])


def after_cancelled(exits: Exits, canvas: Canvas, now: datetime) -> Aftermath:
    """Return what follows for the gathers and joins that await a cancelled composition."""
    call = task_call(exits, canvas, CallStatus.CANCELLED, now)
    return after_cancellation(_tickets(exits, canvas), canvas.task_message(), call)


def task_call(exits: Exits, canvas: Canvas, status: CallStatus, now: datetime) -> Call:
    """Return the call that waited for a canvas, as far as its consequences depend on it."""
    return call_of(
        canvas.task_message(),
        network=exits.network,
        socket=exits.socket,
        status=status,
        worker="",
        agent="",
        outputs=0,
        finished_at=now,
    )


def _tickets(exits: Exits, canvas: Canvas) -> Tickets:
    """Return the tickets of the call, which has passed the gathers and the join of its task."""
    collectors = exits.collectors
    passed = [name for name, own in collectors.by_name.items() if own.socket == exits.socket]
    return Tickets.of(collectors, exits.queue, canvas.gathers).without(passed)
