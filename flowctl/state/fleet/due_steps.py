"""Sums up the calls of a run for the record of its due time; the database does the counting."""

from collections import defaultdict
from datetime import datetime
from typing import NamedTuple

from flowctl.model.addresses import SocketName, address_of, has_socket
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import RESULT_PLUG
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.cluster.due_records import DueOutcome, StepOutcome
from flowctl.model.states import CallStatus
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.fields import moment

_SUMS = f"""SELECT network, socket, status, COUNT(*), SUM(duration), MIN(COALESCE(started_at, at)),
MAX(finished_at) FROM call WHERE run_id = {{0}} AND plug <> '{RESULT_PLUG}'
AND substr(error, 1, {len(SKIPPED.type) + 1}) <> '{SKIPPED.type}:'"""
_OF_RUN = f"{_SUMS} GROUP BY 1, 2, 3"
_FOLLOWING = f"""WITH RECURSIVE links AS (SELECT id, parent FROM call WHERE run_id = {{0}}),
following (id) AS (
    SELECT id FROM links WHERE id = {{1}}
    UNION SELECT links.id FROM links JOIN following ON links.parent = following.id
) {_SUMS} AND id IN (SELECT id FROM following) GROUP BY 1, 2, 3"""
_OUTCOMES = {
    CallStatus.FAILED: DueOutcome.FAILED,
    CallStatus.CANCELLED: DueOutcome.CANCELLED,
    **dict.fromkeys(
        (CallStatus.FINISHED, CallStatus.JOINED, CallStatus.SUPERSEDED), DueOutcome.GOOD
    ),
}
_WORST_FIRST = (DueOutcome.FAILED, DueOutcome.RUNNING, DueOutcome.CANCELLED, DueOutcome.GOOD)


class _Sum(NamedTuple):
    """The calls of one socket that have one status."""

    network: str
    socket: SocketName
    status: str
    calls: int
    seconds: float | None
    began: int
    ended: int | None


class DueSteps(Repository):
    """The steps of the runs of due times."""

    @reading
    def of_call(self, first: Call) -> tuple[tuple[StepOutcome, ...], datetime | None]:
        """Return the tasks of a call and of all that follow from it, and when the last ended."""
        if str(first.id) == first.run_id:
            rows = look_up(self.database, _OF_RUN, [(first.run_id,)])
        else:
            rows = look_up(self.database, _FOLLOWING, [(first.run_id, first.id)])
        sums = sorted(map(_Sum._make, rows), key=lambda one: (one.began, one.socket))

        by_task = defaultdict[str, list[_Sum]](list)
        for one in sums:
            if has_socket(one.socket):
                is_own = one.network == first.network
                by_task[one.socket if is_own else address_of(one.network, one.socket)].append(one)

        ended = max((one.ended for one in sums if one.ended), default=None)
        steps = tuple(_step(name, parts) for name, parts in by_task.items())
        return steps, moment(ended) if ended else None


def _step(name: str, parts: list[_Sum]) -> StepOutcome:
    outcomes = (_OUTCOMES.get(CallStatus(part.status), DueOutcome.RUNNING) for part in parts)
    return StepOutcome(
        socket=name,
        outcome=min(outcomes, key=_WORST_FIRST.index),
        calls=sum(part.calls for part in parts),
        seconds=round(sum(part.seconds or 0.0 for part in parts), 6),
    )
