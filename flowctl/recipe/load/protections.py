"""Lets `at_most_once` and `hide_input` of an application's task hold in every queue.

A sender may choose any queue, where the socket for other tasks would receive the call. So a task
with one of these options gets a socket in each queue, and the other tasks stay as they are.

So does a task with a `rate`, if the code of its application chooses queues where it sends.
Otherwise its name stays unique, as commands need it.
"""

from collections.abc import Container, Mapping
from typing import Any

from flowctl.portable.celery.names import (
    BEAT_PROCESSOR,
    BEAT_TASK,
    OTHER_TASKS,
    name_in_queue,
    name_of,
)
from flowctl.recipe.load.build import Values

_PROTECTIONS = ("at_most_once", "hide_input")


def extend_protections(processors: Mapping[str, Values], *, chooses_queues: bool) -> None:
    """Give the protections of tasks to all sockets that can run them, unless these decide."""
    by_task = _protections_by_task(processors)
    # If all tasks have one, the socket for other tasks gets it, which saves many sockets.
    by_task[OTHER_TASKS] = {
        key: True
        for key in _PROTECTIONS
        if by_task and all(key in protections for protections in by_task.values())
    }

    rates = {
        task: {"rate": keys["rate"]}
        for values in processors.values()
        for task in by_task
        if "rate" in (keys := values["sockets"].get(name_of(task), {})) and task != OTHER_TASKS
    }

    for processor, values in processors.items():
        if processor != BEAT_PROCESSOR:
            _protect(values["sockets"], by_task, rates, rates if chooses_queues else ())


def is_protected(keys: Values) -> bool:
    """Return whether a socket has an option for which its task has a socket in every queue."""
    return bool(_protections_in(keys) or keys.get("rate"))


def _protections_by_task(processors: Mapping[str, Values]) -> dict[str, dict[str, bool]]:
    by_task: dict[str, dict[str, bool]] = {}
    for values in processors.values():
        for name, keys in values["sockets"].items():
            if (task := keys.get("task", name)) not in (OTHER_TASKS, BEAT_TASK):
                by_task.setdefault(task, {}).update(_protections_in(keys))
    return by_task


def _protections_in(keys: Values) -> dict[str, bool]:
    return {key: True for key in _PROTECTIONS if keys.get(key)}


def _protect(
    sockets: dict[str, Any],
    by_task: Mapping[str, Values],
    rates: Mapping[str, Values],
    in_every_queue: Container[str],
) -> None:
    """Complete the sockets of one processor; a new one gets the `rate` of its task."""
    for name, keys in sockets.items():
        sockets[name] = {**by_task.get(keys.get("task", name), {}), **keys}
    for other in [keys for keys in sockets.values() if keys.get("task") == OTHER_TASKS]:
        inherited = _protections_in(other)
        limits = {"queue": other["queue"]} if "queue" in other else {}
        queue = other.get("celery_queue", "")
        for task, protections in by_task.items():
            is_unprotected = task != OTHER_TASKS and protections.keys() - inherited.keys()
            if is_unprotected or task in in_every_queue:
                keys = {"task": task, **limits, **rates.get(task, {}), **inherited, **protections}
                _add_socket(sockets, queue, keys)


def _add_socket(sockets: dict[str, Any], queue: str, keys: Values) -> None:
    """Add the socket of a task unless it has one; `queue` is set if queues share the processor."""
    name = name_of(keys["task"])
    if not queue:
        sockets.setdefault(name, keys)
    elif name_of(sockets.get(name, {}).get("celery_queue", "")) != name_of(queue):
        sockets.setdefault(name_in_queue(keys["task"], queue), {**keys, "celery_queue": queue})
