"""Eager steps: the next step of a canvas runs in the worker that committed the last one, without the broker.

Its message stays in the outbox until its outcome is committed, so the scheduler publishes it after a crash.
The delivery of the first step is acknowledged after the last eager one, so the queues do not look empty.
"""

from __future__ import annotations

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.executors.executor_manager import ExecutorManager

MAX_MEAN = 0.05
"""Mean seconds of calls from which the time of the broker does not matter."""
MAX_HELD = 1.0
"""Seconds after a delivery at which the next step is published again."""


def may_follow(previous: ActiveCall, executors: ExecutorManager, now: float) -> bool:
    """Return whether calls are short, and an executor is idle for the step after `previous`."""
    is_short = executors.pace.mean < MAX_MEAN and now - previous.delivered < MAX_HELD
    return is_short and any(not executor.calls for executor in executors.pool.within_size())


def pass_delivery(previous: ActiveCall, step: ActiveCall) -> None:
    """Let an eager step hold the delivery of the step before it."""
    step.tags, step.delivered = previous.take_tags(), previous.delivered
