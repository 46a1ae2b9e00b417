"""Joins by a field combine values of several runs, of which one continues.

If the last value belongs to another run, the call starts from a new message in the run that
continues, which goes through the outbox. An event on each value names that call, so that traces
lead from one run to the other.

For example, an order waits for its payment, which is sent later and so begins another run. The
order came over a plug, so its run continues. The call of the payment completes the join, but does
not run. Both values are stored as the input of a new child of the order's call, the continuation.
When its message arrives, `Joins.arrive` finds that input by its ID, as for a repeated delivery.
"""

from collections.abc import Mapping, Sequence

from msgspec import structs

from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.joining import JOINED_BY, JOINED_WITH, Arrival, Slot
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import CallId, child_call_id
from flowctl.model.states import CallStatus
from flowctl.state.calls.call_rows import write_calls
from flowctl.state.calls.join_values import Contribution, write
from flowctl.state.calls.outbox import put
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import update, write_events
from flowctl.state.db.traffic_tables import CallRow


def write_across_runs(
    database: Database,
    fresh: Mapping[CallId, Arrival],
    fired: dict[CallId, list[Contribution]],
    spent: set[str],
) -> None:
    """Do as `write`, after moving the values in `fired` to the calls that continue their runs."""
    started: list[tuple[CallId, Call, Outgoing]] = []
    events: list[Event] = []
    for arrival in fresh.values():
        call = arrival.call
        used = fired[arrival.call.id]
        if not (arrival.field and used):
            continue

        main = _continuing(used)
        # With the mode `latest`, the run of the last value always continues.
        if arrival.mode == "zip" and main.message.run_id != call.run_id:
            call, outgoing = _continuation(call, main)
            started.append((arrival.call.id, call, outgoing))
            # The caller reads `fired` afterwards: a call without values does not run.
            fired[call.id] = used
            fired[arrival.call.id] = []
        events += _links(database, call, used)

    write(database, fresh, fired, spent)
    if started:
        write_calls(database, [call for _, call, _ in started])
        # The continuation is the only output of its parent.
        for chunk in chunks([call.parent for _, call, _ in started]):
            update(database, CallRow, [CallRow.id.in_(chunk)], outputs=1)
        messages = [(owner, outgoing) for owner, _, outgoing in started]
        put(database, messages, recorded={call.id for _, call, _ in started})

    write_events(database, events)


def _continuing(used: Sequence[Contribution]) -> Slot:
    """Return the value whose run continues: the first from a canvas or plug, or else the first."""
    slots = (slot for _, slot in used)
    return min(slots, key=lambda slot: (not slot.message.canvas, not slot.message.plug))


def _continuation(last: Call, main: Slot) -> tuple[Call, Outgoing]:
    """Return the record and the message of the call that follows a value.

    The queue of the message has the name of the socket.
    """
    value = main.message
    message = value.child(
        child_call_id(value.id, JOINED_BY, 0),
        value,
        argument=main.argument,
        hops=value.hops,
        gathers=value.gathers,
        canvas=value.canvas,
        sent_at=last.received_at,
    )

    call = call_of(
        message,
        network=last.network,
        socket=last.socket,
        status=CallStatus.QUEUED,
        worker="",
        agent="",
        outputs=0,
    )
    return call, Outgoing(queue=main.socket, message=message)


def _links(database: Database, call: Call, used: Sequence[Contribution]) -> list[Event]:
    """Return the events that connect a call with its values of other runs, in both directions."""
    link = Event(
        id=0,
        at=database.clock.now(),
        kind="call",
        object=call.id,
        action=JOINED_WITH,
        note="",
        network=call.network,
        run_id=call.run_id,
    )

    events = []
    for value_id, slot in used:
        if (run_id := slot.message.run_id) != call.run_id:
            events += [
                structs.replace(link, note=value_id),
                structs.replace(
                    link, object=value_id, action=JOINED_BY, note=call.id, run_id=run_id
                ),
            ]
    return events
