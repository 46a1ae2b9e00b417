"""The backend for `django.tasks`, in senders and in executors."""

from __future__ import annotations

from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone

from flowctl.portable.celery.messages import pack_arguments
from flowctl.portable.django.api import BaseTaskBackend, exceptions, normalize_json, signals
from flowctl.portable.django.messages import DJANGO, OPTIONS, Enqueued, TaskState
from flowctl.portable.django.results import UnknownTask, parameters_of, result_of, update
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.derived_ids import is_id


class TaskBackend(BaseTaskBackend):  # type: ignore[misc]
    """Runs tasks in flowctl: `TASKS = {"default": {"BACKEND": "flowctl.django.TaskBackend"}}`.

    The cluster is that of flowctl's settings. The option `network` chooses among several Django
    projects in it.
    """

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        if unknown := sorted(self.options.keys() - {"network"}):
            raise ImproperlyConfigured(
                f'TASKS["{alias}"]: unknown option "{unknown[0]}"; flowctl has only "network"'
            )
        self._network = str(self.options.get("network") or "")

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Send a task and return its `TaskResult`.

        Outside of a task, it is durable when this returns.
        """
        self.validate_task(task)
        entry = {name: getattr(task, name) for name in OPTIONS}
        entry = {"task": task.module_path, **entry, "enqueued_at": timezone.now().isoformat()}
        if task.run_after is not None:
            entry["run_after"] = task.run_after.isoformat()

        names = [
            parameter.name
            for parameter in parameters_of(task)
            if parameter.kind <= parameter.POSITIONAL_OR_KEYWORD
        ]
        value = pack_arguments(normalize_json(args), normalize_json(kwargs), names, entry, DJANGO)

        try:
            result = result_of("", TaskState(input=value), {})
        except UnknownTask as error:
            raise ValueError(f"executors could not import this task: {error}") from None

        priority = ""
        if task.priority != 0:
            priority = "high" if task.priority > 0 else "low"
        message = Enqueued(
            task.queue_name, task.module_path, value, task.run_after, priority, self._network
        )

        update(result, task=task, id=sending.dispatcher().django_tasks().enqueue(message))
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        """Return the present state of a task, by the ID of its call.

        Raises:
            TaskResultDoesNotExist: there is no such call, or the code does not have its task.
        """
        call_id = str(result_id)
        tasks = sending.dispatcher().django_tasks()
        state = tasks.read(call_id, self._network) if is_id(call_id) else None
        if state is None:
            raise exceptions.TaskResultDoesNotExist(result_id)
        try:
            return result_of(call_id, state, {})
        except UnknownTask as error:
            raise exceptions.TaskResultDoesNotExist(f"{result_id}: {error}") from None
