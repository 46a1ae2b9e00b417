"""The processors and sockets of a project with `django.tasks`, as values of a recipe."""

from __future__ import annotations

import sys
from collections import Counter
from importlib import import_module
from typing import Any

from flowctl.portable.django.loading import load
from flowctl.portable.tasks.application_names import OTHER_TASKS, name_of

_SETTING = 'TASKS = {"default": {"BACKEND": "flowctl.django.TaskBackend"}}'


def describe(target: str) -> dict[str, Any]:
    """Load a project as an executor does, and return what `discovery` reports of it.

    Raises:
        LookupError: it does not use flowctl's backend.
    """
    load(target)
    from flowctl.portable.django.api import backends
    from flowctl.portable.django.backend import TaskBackend

    our_backends = {
        backend.alias: backend for backend in backends.all() if isinstance(backend, TaskBackend)
    }
    if not our_backends:
        raise LookupError(f"{target} does not send its tasks to flowctl: set {_SETTING}")
    warnings: list[str] = []
    all_tasks = _find_tasks(warnings)
    tasks = [task for task in all_tasks if task.backend in our_backends]
    if others := [task.module_path for task in all_tasks if task.backend not in our_backends]:
        warnings.append(f"these tasks have another backend, and no socket: {', '.join(others)}")
    queues = {name for backend in our_backends.values() for name in backend.queues or ["default"]}
    queues |= {task.queue_name for task in tasks}
    processors: dict[str, Any] = {
        name_of(queue): {"sockets": {OTHER_TASKS: {"task": OTHER_TASKS}}}
        for queue in sorted(queues)
    }
    names = Counter(name_of(task.module_path) for task in tasks)
    for task in tasks:
        name = name_of(task.module_path)
        if names[name] == 1 and name != OTHER_TASKS:
            processors[name_of(task.queue_name)]["sockets"][name] = {"task": task.module_path}
    if any(not backend.queues for backend in our_backends.values()):
        warnings.append(
            f"QUEUES allows any name, but only {', '.join(processors)} can receive tasks: "
            "list all queues there"
        )
    if len({task.priority for task in tasks if task.priority > 0}) > 1 or (
        len({task.priority for task in tasks if task.priority < 0}) > 1
    ):
        warnings.append("all positive priorities are high, and all negative ones are low")
    chosen = next(
        filter(None, (backend.options.get("network") for backend in our_backends.values())), ""
    )
    return {
        "network": chosen or name_of(target.partition(".")[0]),
        "is_chosen": bool(chosen),
        "default": "default" if "default" in processors else min(processors),
        "processors": processors,
        "warnings": warnings,
    }


def _find_tasks(warnings: list[str]) -> list[Any]:
    """Return the tasks in the apps' modules `tasks`, and in all that these and the URLs import."""
    from django.conf import settings
    from django.utils.module_loading import autodiscover_modules

    from flowctl.portable.django.results import UnknownTask, find_task, tasks_in

    autodiscover_modules("tasks")
    try:
        if urls := getattr(settings, "ROOT_URLCONF", ""):
            import_module(urls)
    except Exception as error:
        warnings.append(f"cannot import the URLs ({error!r}): tasks in views run in {OTHER_TASKS}")
    paths = {task.module_path for module in [*sys.modules.values()] for task in tasks_in(module)}
    tasks = []
    for path in sorted(paths):
        try:
            tasks.append(find_task(path))
        except UnknownTask:
            warnings.append(f"{path} cannot be enqueued: make it a task in its own module")
    return tasks
