"""Divides the outcome of a batch among its calls."""

from collections.abc import Sequence
from contextlib import suppress

from msgspec import structs

from agentd.execution.frames import Reader
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.routing import CallEnd
from agentd.worker.executors import outcomes
from agentd.worker.executors.executor import EndedCall
from flowctl.base.clock import Clock
from flowctl.errors import Malformed
from flowctl.model.calls.messages import Failure

_ENDED = CallState.ENDED
_OVER = (_ENDED, CallState.RELEASED)
_UNREADABLE = Failure(type="result", message="the executor sent invalid results of a batch")


def unfinished(batch: ActiveCall) -> list[ActiveCall]:
    """Return the calls of a batch that were not cancelled meanwhile."""
    return [member for member in batch.members if member.state not in _OVER]


def divide(
    batch: ActiveCall, outcome: CallEnd, clock: Clock
) -> tuple[list[EndedCall], list[list[ActiveCall]]]:
    """Return the calls that ended, and the groups that run again because the whole batch failed.

    Each call gets its share of the duration, so that the sum of durations stays the time of the
    executor.
    """
    ends = () if outcome.failure else _read_ends(batch, outcome.result.body, clock)
    if len(ends) != len(batch.members):
        left = unfinished(batch)
        if len(batch.members) > 1:
            for member in left:
                member.drop_sends("its batch failed, and ran again in halves")
            middle = (len(left) + 1) // 2
            return [], [half for half in (left[:middle], left[middle:]) if half]
        ends = [structs.replace(outcome, failure=outcome.failure or _UNREADABLE)]

    ended = []
    share = outcome.duration / len(ends)
    for member, end in zip(batch.members, ends, strict=True):
        if member.state not in _OVER:
            member.move(_ENDED)
            end.started_at = outcome.started_at
            end.duration = share
            end.printed = outcome.printed
            ended.append((member, end))
    return ended, []


def _read_ends(batch: ActiveCall, frames: bytes, clock: Clock) -> Sequence[CallEnd]:
    """Return the outcomes in the result of a batch.

    Its code can write any frame, which must not end the worker.
    """
    ends: list[CallEnd] = []
    with suppress(Malformed, LookupError):
        for frame in Reader().feed(frames):
            member = batch.members[len(ends)]
            member.mask = batch.mask
            if end := outcomes.handle_frame(member, frame, clock):
                ends.append(end)
    return ends
