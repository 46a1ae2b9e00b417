"""The names that the queues, tasks and task IDs of a Celery application have in flowctl. Pure."""

from __future__ import annotations

from flowctl.portable.tasks.application_names import (
    OTHER_TASKS,
    call_id_of,
    is_for_other_tasks,
    name_in_queue,
    name_of,
    own_call_id,
    receiver_of,
    shared_sockets,
    socket_of,
    task_id_of,
)

# Clients import these names from here: in a task, this package may be that of another release.
__all__ = [
    "APPLICATION_PREFIX",
    "BEAT_PROCESSOR",
    "BEAT_TASK",
    "OTHER_TASKS",
    "call_id_of",
    "is_for_other_tasks",
    "name_in_queue",
    "name_of",
    "own_call_id",
    "priority_of",
    "receiver_of",
    "shared_sockets",
    "socket_of",
    "task_id_of",
]

APPLICATION_PREFIX = "celery:"
"""Precedes the name of the application in the recorded `module` of the task `OTHER_TASKS`."""
BEAT_PROCESSOR = "celery-beat"
"""Runs the scheduler of an application. As `celery beat`, it must be one process."""
BEAT_TASK = "flowctl.beat"


def priority_of(number: int | None, default: int | None = None, *, is_redis: bool = False) -> str:
    """Return the priority for a number of Celery; an empty text for that of the socket.

    Higher numbers come first as with RabbitMQ, or last as with Redis. They are compared with
    `task_default_priority`; without it, those below 5 are ordinary.

    >>> priority_of(9), priority_of(3), priority_of(3, 5), priority_of(9, is_redis=True)
    ('high', '', 'low', 'low')
    """
    if number is None or number == default or (default is None and number < 5):
        return ""
    return "high" if (number > (default or 0)) != is_redis else "low"
