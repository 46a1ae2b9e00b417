"""When to replace an executor: `worker_max_tasks_per_child` and `worker_max_memory_per_child`."""

from __future__ import annotations

from itertools import count
from typing import Any

from flowctl.portable.celery import beat
from flowctl.portable.celery.entries import CHORD_TASK, FAILURE_TASK
from flowctl.portable.celery.pools import pool_of

from ..process import peak_memory

_OWN_TASKS = (beat.TASK, CHORD_TASK, FAILURE_TASK)


class Lifetime:
    """Counts the tasks of an executor. As in Celery, the limits apply only to a prefork pool."""

    def __init__(self, conf: Any) -> None:
        has_children = pool_of(conf) == "prefork"
        self._most_tasks = int(conf.worker_max_tasks_per_child or 0) if has_children else 0
        self._most_kib = int(conf.worker_max_memory_per_child or 0) if has_children else 0
        self._tasks = count(1)

    def ends_with(self, task: str) -> bool:
        """Count a task that has ended, and return whether the executor must be replaced."""
        if task in _OWN_TASKS:
            return False
        if self._most_tasks and next(self._tasks) >= self._most_tasks:
            return True
        return self._most_kib > 0 and peak_memory() > self._most_kib
