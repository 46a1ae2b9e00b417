"""Cancels the calls whose run-time schedule was paused or deleted while they waited.

A worker knows the declared schedules of its sockets, but not the run-time schedules, which may be
very many. So it looks up the schedule when such a call arrives, together with the record of the
call (`duplicates.py`). It sets `ActiveCall.refusal`, on which the admission acts.
"""

from collections.abc import Sequence

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.unstarted import unscheduled
from flowctl.services.control import Control


def refuse_unscheduled(control: Control, calls: Sequence[ActiveCall]) -> None:
    """Refuse the calls that have not started, if their schedule was paused or deleted."""
    scheduled = [call for call in calls if call.needs_its_schedule and not call.is_recorded]
    if not scheduled:
        return
    ids = {call.message.schedule_id for call in scheduled}
    present = {one.id: one for one in control.store.schedules.with_ids(ids, with_payload=False)}
    for call in scheduled:
        stored = present.get(call.message.schedule_id)
        sent_at = call.message.sent_at
        if stored is None or (stored.schedule.paused and sent_at and sent_at < stored.timed_at):
            call.refusal = unscheduled(call, is_paused=stored is not None)
