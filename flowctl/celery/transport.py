"""The kombu transport of senders: each task becomes a call in the cluster of flowctl's settings."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

from celery import _state

from flowctl.celery.cluster import CLUSTER
from flowctl.celery.groups import GroupSender
from flowctl.errors import Refused
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message, Payload, SendOptions
from flowctl.model.ids import CallId, new_id
from flowctl.portable.celery import channel
from flowctl.portable.celery.messages import CELERY
from flowctl.portable.celery.names import call_id_of
from flowctl.portable.celery.publishing import TaskMessage
from flowctl.services.calls import calls
from flowctl.services.calls.publishing import publish

_encode = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode


class Channel(channel.Channel):
    """Publishes to the cluster; a task is durable when `apply_async` returns."""

    def application(self, task: str) -> Any:
        """Return the application that most likely sends: kombu does not name it, and threads have no current one."""
        apps = [_state.get_current_app(), *_state._get_active_apps()]  # noqa: SLF001
        options = self.connection.client.transport_options
        return max(
            apps,
            key=lambda app: (
                app.configured and "flowctl" in str(app.conf.broker_transport),
                app.configured
                and app.conf.broker_transport_options.get("network") == options.get("network"),
                task in app._tasks,  # noqa: SLF001 - `tasks` would finalize it
            ),
        )

    def parameters(self, task: str, app: Any) -> tuple[str, ...]:
        """Return the positional parameters that the workers have reported."""
        for socket in CLUSTER.sockets(app, task).values():
            if socket.spec.task == task and socket.task:
                arguments = socket.task.arguments
                return tuple(item.name for item in arguments if item.kind.startswith("POSITIONAL"))
        return ()

    def send(self, message: TaskMessage, app: Any) -> None:
        """Publish a task; one of a group is confirmed when the group has been sent."""
        control, entry = CLUSTER.session.control, message.value[CELERY]
        socket, delay = CLUSTER.socket(app, message.queue, message.task), message.delay()
        payload = Payload(_encode(message.value).encode(), ARGUMENTS)
        (payload,) = calls.sendable(control, socket.network, [payload], socket.name)
        root = entry.get("root_id")
        options = SendOptions(priority=message.priority, run_id=call_id_of(root) if root else "")
        made = Message.first(_call_id(message), payload, options, sent_at=control.clock.now())
        if "group" in entry and (sender := GroupSender.of(self.connection.client, app)):
            sender.add(socket, made, delay)
        else:
            publish(control, socket, [made], delay=delay)

    def control(self, command: dict[str, Any]) -> dict[str, Any]:
        """Answer a command of `app.control` from the state of the cluster."""
        from flowctl.services.calls import cancellations, celery_control  # few senders need them

        control = CLUSTER.session.control

        def revoke(call_id: CallId, interrupts: bool) -> None:
            control.refuse_readonly()
            with suppress(Refused):  # it has ended
                cancellations.request(control, call_id, interrupts=interrupts)

        network = CLUSTER.network(self.application(""))
        return celery_control.answer(control, network, command, revoke)


def _call_id(message: TaskMessage) -> CallId:
    """Return the ID for a task; another one if its own was used before, since Celery would run it again."""
    call_id = CallId(call_id_of(message.task_id))
    is_random = message.task_id[14:15] == "4" and call_id == message.task_id.replace("-", "")
    if is_random or not CLUSTER.session.control.store.traffic.recorder.known_calls([call_id]):
        return call_id
    return CallId(new_id())


class Transport(channel.Transport):
    """The value of `broker_transport`; `broker_url` is not used."""

    Channel = Channel
