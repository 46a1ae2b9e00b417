"""What the `django.tasks` backend uses in an executor of Django or Celery; imports neither."""

from __future__ import annotations

import logging
import uuid
from typing import Any

from flowctl.portable.django.messages import Enqueued, TaskState

from ..celery_tasks.outbox import Outbox
from ..sends import Sends


class Enqueuer:
    """Adds tasks to the outbox of the running call."""

    def __init__(self, sends: Sends, prefix: str) -> None:
        self._sends = sends
        self._prefix = prefix

    def enqueue(self, message: Enqueued) -> str:
        """Add a task to the sends of the running call, and return its ID."""
        task_id = uuid.uuid4()  # noqa: TID251
        self.outbox(f"enqueue {message.task}").add(message._replace(task_id=str(task_id)))
        return task_id.hex

    def read(self, call_id: str, _network: str) -> TaskState | None:
        """Return the state of a task of this network, through the worker."""
        outbox = self.outbox("read a result")
        outbox.flush()  # it may wait for one of these
        fields = outbox.call["wire"].request(outbox.call["id"], "django", call_id)
        return None if fields is None else TaskState(*fields)

    def outbox(self, purpose: str) -> Outbox:
        """Return the outbox of the running call.

        Raises:
            RuntimeError: this code belongs to none.
        """
        call: Any = self._sends.own_call()
        if call is None:
            message = (
                f"cannot {purpose} outside of a task: while a module is imported, "
                "in a child process, or in a thread that has outlived its task"
            )
            logging.getLogger("flowctl").error(message)  # background code often catches all errors
            raise RuntimeError(message)
        # No send has this ID, so the outbox takes none for a retry of the running task.
        request = {"id": "", "retries": 0}
        outbox: Outbox = call.setdefault("outbox", Outbox(call, request, self._prefix))
        return outbox
