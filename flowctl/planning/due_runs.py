"""The first message of the run of a due time or period, and its record."""

from datetime import datetime

from flowctl.model.calls.messages import LOW, Message, Outgoing, SendOptions
from flowctl.model.calls.values import ARGUMENTS, JSON, Value
from flowctl.model.cluster.due_records import DueRecord
from flowctl.model.ids import CallId, fire_call_id
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning.periods import due_time, period_of, value_of
from flowctl.planning.schedule import due_in_zone


def first_run(
    stored: StoredSchedule,
    key: datetime,
    now: datetime,
    *,
    backfill_id: str = "",
    value: Value | None = None,
) -> tuple[DueRecord, Outgoing]:
    """Return the record and the message of a new run for the `due_at` of a record.

    `value` replaces the input, which is the period or else the payload of the schedule.
    """
    call_id = fire_call_id(stored.fire_name, f"{key.isoformat()} {now.isoformat()} {backfill_id}")
    period = period_of(stored.schedule, key)
    record = DueRecord(
        socket=stored.fire_name,
        due_at=key,
        period=period.label if period else "",
        run_id=call_id,
        backfill_id=backfill_id,
        sent_at=now,
    )
    sent = first_message(stored, key, call_id, now, is_backfill=bool(backfill_id), value=value)
    return record, sent


def first_message(
    stored: StoredSchedule,
    key: datetime,
    call_id: CallId,
    sent_at: datetime,
    *,
    is_backfill: bool = False,
    value: Value | None = None,
) -> Outgoing:
    """Return the message alone. That of a backfill has a low priority, and no pause cancels it."""
    schedule = stored.schedule
    options = SendOptions(
        scheduled=not is_backfill,
        schedule_id=stored.id if stored.key else "",
        priority=LOW if is_backfill else "",
        tags=stored.tags,
    ).with_due(due_in_zone(schedule, due_time(schedule, key)))

    if value is None and (period := period_of(schedule, key)):
        value = value_of(period)
    value = value or Value(schedule.payload.encode(), ARGUMENTS if stored.key else JSON)
    message = Message.first(call_id, value, options, sent_at=sent_at)
    return Outgoing(queue=stored.socket, message=message)
