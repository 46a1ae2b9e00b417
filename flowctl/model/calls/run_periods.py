"""Explains the duration of a run, or of any of its nodes (`run_nodes.py`).

Only the calls that the end of the node has waited for decide its duration: the child that ended
last, the steps before that one, and so on within each. Making any other call faster would not have
ended the node earlier.
"""

from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import NamedTuple

from flowctl.model.calls.call_events import Repair
from flowctl.model.calls.calls import Call
from flowctl.model.calls.run_nodes import OPEN_STATUSES, NodeKind, RunNode, RunRecords
from flowctl.model.calls.run_trees import RETRIED, run_end
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.wait_reasons import WAIT_REASONS, Activity
from flowctl.model.states import CallStatus

_OVERLAP = timedelta(milliseconds=2)
"""By which a step may seem to begin before the previous one has ended."""
LEAST_DELAY = timedelta(seconds=1)
"""A call that starts sooner has only waited in its queue."""


class Period(NamedTuple):
    """A time that a node has spent on one activity."""

    node: RunNode
    activity: Activity
    begin: datetime
    end: datetime

    @property
    def seconds(self) -> float:
        """Its length."""
        return (self.end - self.begin).total_seconds()


class Share(NamedTuple):
    """The periods of a path with one activity at one socket."""

    seconds: float
    longest: Period


def deciding_path(node: RunNode, records: RunRecords) -> Iterator[tuple[RunNode, list[Period]]]:
    """Yield the nodes of the deciding path, each with the periods that it has added to it."""
    stack = [(node, node.end)]
    while stack:
        current, until = stack.pop()
        own = _own_periods(current, records)
        own_end = own[-1].end if own else None
        for child in _deciding_children(current, until, own_end):
            if current.missing and child.end + _OVERLAP < until:
                own.append(Period(current, Activity.OTHER, child.end, until))
            stack.append((child, min(child.end, until)))
            until = min(until, child.begin)
        if current.is_unread and current.is_step and not current.children:
            own.append(Period(current, Activity.OTHER, own_end or current.begin, until))
        yield current, list(_before(own, until))


def _before(periods: list[Period], until: datetime) -> Iterator[Period]:
    for period in periods:
        if period.activity is Activity.OTHER or period.end <= until:
            yield period
        elif period.begin < until:
            yield period._replace(end=until)


def shares(node: RunNode, records: RunRecords) -> list[Share]:
    """Return what the duration of a node was spent on, the largest share first."""
    alike = defaultdict[tuple[Activity, str], list[Period]](list)
    for member, periods in deciding_path(node, records):
        call = member.first_call
        for period in periods:
            alike[period.activity, call.socket if call else ""].append(period)
    summed = (
        Share(sum(period.seconds for period in periods), max(periods, key=_length))
        for periods in alike.values()
    )
    return sorted((share for share in summed if share.seconds > 0), key=lambda s: -s.seconds)


def _length(period: Period) -> float:
    return period.seconds


def _deciding_children(
    node: RunNode, until: datetime, own_end: datetime | None
) -> Iterator[RunNode]:
    """Yield the children that a node has waited for until a moment, the last one first."""
    ended = [child for child in node.children if child.end <= until + _OVERLAP]
    last = max(ended, key=_lateness, default=None)
    if last is None or (own_end is not None and last.end <= own_end and not last.is_step):
        return
    yield last
    begin = last.begin
    is_loop = node.kind is NodeKind.LOOP
    steps = [child for child in node.children if is_loop or child.is_step]
    for step in sorted(steps, key=_outcome_time, reverse=True):
        if step.begin < begin and not step.is_open and _outcome_time(step) <= begin + _OVERLAP:
            yield step
            begin = step.begin


def _lateness(node: RunNode) -> tuple[datetime, int]:
    """Of open nodes, which all end now, the one that best explains the wait is the latest."""
    if node.is_open:
        return node.end, len(OPEN_STATUSES) - OPEN_STATUSES.index(node.status)
    has_only_joined = node.call is not None and node.call.status is CallStatus.JOINED
    return (node.begin if has_only_joined else node.end), 0


def _outcome_time(step: RunNode) -> datetime:
    """Return when the next step could start; what a step has sent may end later."""
    finished_at = step.call.finished_at if step.call else None
    return min(finished_at or step.end, step.end)


def repair_of(node: RunNode, records: RunRecords) -> Repair | None:
    """Return when the call of a node has failed and was retried by a user, if it was."""
    if (call := node.call) is None:
        return None
    if repair := records.repairs.get(call.id):
        # A composition fails and continues with its step, and does not run again.
        is_for_step = call.outputs and call.started_at and call.started_at < repair.failed_at
        return None if is_for_step else repair
    earlier = next((child.call for child in node.children[:1] if child.role == RETRIED), None)
    if earlier and earlier.finished_at and call.sent_at:
        return Repair(earlier.finished_at, call.sent_at)
    return None


def _own_periods(node: RunNode, records: RunRecords) -> list[Period]:
    """Return the periods of the call of a node; a repair divides its wait."""
    periods = _wait_and_run(node, records)
    if not (periods and (repair := repair_of(node, records))):
        return periods
    wait, *run = periods
    failed_at = min(max(wait.begin, repair.failed_at), wait.end)
    sent_at = min(max(failed_at, repair.sent_at), wait.end)
    return [
        Period(node, Activity.RETRY, wait.begin, failed_at),
        Period(node, Activity.REPAIR, failed_at, sent_at),
        wait._replace(begin=sent_at),
        *run,
    ]


def _wait_and_run(node: RunNode, records: RunRecords) -> list[Period]:
    """Return the wait and the run of the call of a node; no period has a negative length."""
    call = node.call
    if call is None or node.kind is not NodeKind.CALL:
        return []
    if node.own_status is RunStatus.QUEUED and call.received_at:  # after a decision or a retry
        return [Period(node, _past_wait(call, timedelta(), records), node.begin, node.end)]
    if node.own_status in WAIT_REASONS:
        return [Period(node, WAIT_REASONS[node.own_status].activity, node.begin, node.end)]
    start = min(max(node.begin, call.started_at or call.finished_at or node.end), node.end)
    waited = Period(node, _past_wait(call, start - node.begin, records), node.begin, start)
    if call.started_at is None:
        return [waited]
    end = min(max(start, run_end(call) or call.finished_at or node.end), node.end)
    return [waited, Period(node, Activity.RUNNING, start, end)]


def _past_wait(call: Call, length: timedelta, records: RunRecords) -> Activity:
    hold = records.holds.get((call.network, call.socket))
    if hold in (RunStatus.APPROVAL, RunStatus.EVENT):
        return WAIT_REASONS[hold].activity
    if call.status is CallStatus.JOINED:
        return Activity.JOIN
    if call.attempt > 1 or call.replays or call.id in records.interrupted:
        return Activity.RETRY
    if hold is RunStatus.HELD:
        return Activity.LIMIT_OR_QUEUE
    return Activity.QUEUE_OR_DELAY if length >= LEAST_DELAY else Activity.QUEUE
