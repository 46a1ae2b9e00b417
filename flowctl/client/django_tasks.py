"""Sends the tasks of `django.tasks` to the configured cluster, and reads their states."""

from contextlib import suppress

from flowctl.base.clock import within
from flowctl.client.applications import ApplicationCluster
from flowctl.client.values import arguments
from flowctl.errors import StateUnavailable
from flowctl.model.calls.messages import SendOptions
from flowctl.portable.django.messages import Enqueued, TaskState
from flowctl.services.calls.publishing import publish
from flowctl.services.outages import sending
lazy from flowctl.services.calls import calls, django_results

_ENTRY_TIMEOUT = 2.0


class DjangoTasks(ApplicationCluster[str]):
    """A project is named by the option `network` of its backend, which may be empty."""

    framework = "django"
    queue_setting = "QUEUES"
    network_setting = '"OPTIONS": {"network": NAME} in TASKS'

    def names(self, app: str) -> tuple[str, str]:
        """Return the option, and no other name."""
        return app, ""

    def enqueue(self, task: Enqueued) -> str:
        """Send a task, and return the ID of its call when it is durable."""
        with sending():
            control = self.session.control
            socket = self.socket(task.network, task.queue, task.task)
            options = SendOptions(priority=task.priority, is_checked=True)
            (message,) = calls.messages(control, socket, [arguments(task.value)], options)
            publish(control, socket, [message], delay=task.delay())
            # The task runs in any case; without the entry, `read` finds it when it is on record.
            with suppress(StateUnavailable), within(_ENTRY_TIMEOUT):
                django_results.record_input(control, socket.network, message)
        return message.id

    def read(self, call_id: str, network: str) -> TaskState | None:
        """Return the state of a task; None if there is no such call."""
        return django_results.read(self.session.control, self.network(network), call_id)


TASKS = DjangoTasks()
