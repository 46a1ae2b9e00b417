"""The kombu transport of senders: each task becomes a call in the cluster of flowctl's settings.

After `Unconfirmed`, kombu connects again and repeats the send. Two attributes of its connection
(`client`) carry state from one attempt to the next:

- `flowctl_unconfirmed`: the message that may have been published. The next attempt publishes it
  with the same call ID, so the task runs once.
- `flowctl_outage`: the error, and the `release` of the connection, which identifies the send. While
  that send is repeated, connecting fails until the server answers again.
"""

import json
import sys
from collections.abc import Iterator
from contextlib import nullcontext
from traceback import walk_stack
from typing import Any

from celery import Celery, _state
from celery.canvas import Signature
from celery.utils.functional import _regen
from msgspec import structs

from flowctl.celery import probes
from flowctl.celery.call_ids import unused_call_id, with_unique_call_ids
from flowctl.celery.cluster import CLUSTER
from flowctl.celery.groups import GroupSender, Send
from flowctl.celery.outages import Outage, Unconfirmed, raise_outage
from flowctl.errors import Refused, Unavailable
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message, Payload, SendOptions
from flowctl.model.ids import CallId
from flowctl.portable.celery import channel
from flowctl.portable.celery.messages import CELERY
from flowctl.portable.celery.names import call_id_of
from flowctl.portable.celery.other_brokers import uses_flowctl
from flowctl.portable.celery.publishing import TaskMessage
from flowctl.portable.celery.states import RecordBackend
from flowctl.services.calls.publishing import publish
from flowctl.services.outages import sending
lazy from flowctl.services.calls import calls, cancellations, celery_control
lazy from flowctl.services.queues import celery_queues

_encode = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode
_SENDING_MODULES = ("celery.app.base", "celery.app.control")


def _calling_application() -> Any:
    """Return the application whose `send_task` or `control` is running; None if there is none.

    kombu does not name it, and applications with the same settings share their connections.
    """
    for frame, _ in walk_stack(sys._getframe()):  # noqa: SLF001
        if frame.f_globals.get("__name__") in _SENDING_MODULES:
            owner = frame.f_locals.get("self")
            return owner if isinstance(owner, Celery) else getattr(owner, "app", None)
    return None


def _check_chord(app: Any, message: TaskMessage, network: str) -> None:
    """Check a task that `app` may be sending for a chord; with the first, check all known parts."""
    frames = (frame for frame, _ in walk_stack(sys._getframe()))  # noqa: SLF001
    groups = (frame for frame in frames if frame.f_code.co_qualname == "group._apply_tasks")
    variables = next((frame.f_locals for frame in groups), {"app": app})

    # Of a chain in the header, only the last step names the chord.
    if "chord" not in message.value[CELERY] and variables.get("chord_obj") is None:
        return

    # The application of the header stores the size of the chord.
    chord_network = CLUSTER.network(variables["app"])
    _refuse_other_network(message.task, network, chord_network)

    if variables.get("task_index") == 0:
        for owner, name in dict.fromkeys(_first_tasks(variables["self"])):
            if owner is not None and uses_flowctl(owner):
                _refuse_other_network(name, CLUSTER.network(owner, name), chord_network)


def _first_tasks(signature: Any) -> Iterator[tuple[Any, str]]:
    """Yield the application and the name of each task that the send of a signature publishes."""
    if not signature.get("subtask_type"):
        task = getattr(signature, "_type", None)
        yield getattr(signature if task is None else task, "app", None), signature["task"]
        return

    parts = getattr(signature, "tasks", ())
    if isinstance(parts, _regen):  # a generator must stay lazy
        return
    if isinstance(parts, Signature):  # the header of an inner chord
        parts = [parts]

    for part in parts[:1] if signature["subtask_type"] == "chain" else parts:
        yield from _first_tasks(part)


def _refuse_other_network(task: str, network: str, chord_network: str) -> None:
    """Refuse a part of a chord that another network would count: it would never complete."""
    if network != chord_network:
        remedy = (
            "use only the tasks of one application, and name that application with "
            f'broker_transport_options = {{"network": "{network}"}}'
        )
        message = (
            f"{task} runs in network {network}, so it cannot be part of a chord of {chord_network}"
        )
        raise Refused(f"{message}; {remedy}", remedy=remedy)


class Channel(channel.Channel):
    """Publishes to the cluster; a task is durable when `apply_async` returns."""

    def application(self, task: str) -> Any:
        """Return the application that sends; for a caller of kombu itself, the most likely one."""
        if (app := _calling_application()) is not None and uses_flowctl(app):
            return app
        apps = [_state.get_current_app(), *_state._get_active_apps()]  # noqa: SLF001
        options = self.transport.client.transport_options
        return max(
            apps,
            key=lambda app: (
                app.configured and uses_flowctl(app),
                app.configured
                and app.conf.broker_transport_options.get("network") == options.get("network"),
                task in app._tasks,  # noqa: SLF001 - `tasks` would finalize it
            ),
        )

    def queues_by_name(self) -> dict[str, Any]:
        """Return the queues of all applications that may have sent a command."""
        apps = [app for app in _state._get_active_apps() if app.configured]  # noqa: SLF001
        return dict(item for app in apps if uses_flowctl(app) for item in app.amqp.queues.items())

    def parameters(self, task: str, app: Any) -> tuple[str, ...]:
        """Return the positional parameters that the workers have reported."""
        for socket in CLUSTER.sockets(app, task).values():
            if socket.spec.task == task and socket.task:
                arguments = socket.task.arguments
                return tuple(
                    argument.name
                    for argument in arguments
                    if argument.kind.startswith("POSITIONAL")
                )
        return ()

    def basic_publish(self, message: Any, exchange: str, routing_key: str, **_: Any) -> None:
        """Send a task or a command; only a single task is sent again after an outage."""
        is_task = "task" in message["headers"]
        try:
            with sending() if is_task else nullcontext():
                super().basic_publish(message, exchange, routing_key)
        except Unavailable as error:
            client = self.connection.client
            if isinstance(client.release, GroupSender):
                client.release.note_progress(error)
            if not is_task or isinstance(client.release, GroupSender):
                raise_outage(error)

            # A pool gives a connection a new `release` for each send.
            release, earlier = vars(client).get("flowctl_outage", (None, None))
            if release == client.release and earlier.unconfirmed:
                error.unconfirmed = earlier.unconfirmed
                error.note_send(earlier.unconfirmed)
            client.flowctl_outage = client.release, error
            raise_outage(error, Unconfirmed)

    def send(self, message: TaskMessage, app: Any) -> None:
        """Publish a task; one of a group is confirmed when the group has been sent."""
        control = CLUSTER.session.control
        entry = message.value[CELERY]
        socket = CLUSTER.socket(app, message.queue, message.task)
        delay = message.delay()

        if ("chord" in entry or "chain" in entry) and isinstance(app.backend, RecordBackend):
            _check_chord(app, message, socket.network)

        payload = Payload(_encode(message.value).encode(), ARGUMENTS)
        (payload,) = calls.sendable(control, socket.network, [payload], socket.name)
        root = entry.get("root_id")
        task_id = message.task_id
        client = self.connection.client

        options = SendOptions(priority=message.priority, run_id=call_id_of(root) if root else "")
        call_id = unused_call_id(task_id)
        call_message = Message.first(
            call_id or CallId(""), payload, options, sent_at=control.clock.now()
        )

        if "group" in entry and (sender := GroupSender.of(client, app)):
            sender.add(Send(socket, call_message, delay, task_id))
            return

        first = vars(client).pop("flowctl_unconfirmed", None)
        if first and first.body == call_message.body:  # it may have arrived, and must count once
            call_message = structs.replace(first, again=True, resent=not first.keyed)
        elif not call_id:
            (call_message,) = with_unique_call_ids(control, socket, [call_message], [task_id])

        try:
            publish(control, socket, [call_message], delay=delay)
        except Unavailable:
            client.flowctl_unconfirmed = call_message
            raise

    def control(self, command: dict[str, Any]) -> dict[str, Any]:
        """Answer a command of `app.control` from the state of the cluster."""
        if command["method"] == "ping":  # without the broker, no worker is of use
            probes.check_servers(self.transport.client.connect_timeout, Outage)
        control = CLUSTER.session.control

        def revoke(call_id: CallId, interrupts: bool) -> None:
            control.refuse_readonly()
            try:
                cancellations.request(control, call_id, interrupts=interrupts)
            except Refused:  # no error if it has ended
                cancellations.check_locks(control, call_id)

        network = CLUSTER.network(self.application(""))
        return celery_control.answer(control, network, command, revoke)

    def count(self, queue: str) -> tuple[int, int] | None:
        """Return the numbers of a queue from the backlog."""
        try:
            network = CLUSTER.network(self.application(""))
            return celery_queues.count(CLUSTER.session.control, network, queue)
        except Unavailable as error:
            raise_outage(error)

    def _purge(self, queue: str) -> int:
        try:
            network = CLUSTER.network(self.application(""))
            return celery_control.purge(CLUSTER.session.control, network, queue)
        except Unavailable as error:
            raise_outage(error)


class Transport(channel.Transport):
    """The value of `broker_transport`; `broker_url` is not used."""

    Channel = Channel
    recoverable_connection_errors = (Unconfirmed,)

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        # After an outage, kombu would switch to the next of several URLs, and to its transport.
        client.alt = []
        client.cycle = None

    def establish_connection(self) -> Any:
        """Check the servers for a health check, or after an outage.

        kombu pauses only between the calls of this method.
        """
        release, error = vars(self.client).get("flowctl_outage", (None, None))
        if probes.is_health_check(self.client):
            probes.check_servers(self.client.connect_timeout, Unconfirmed)
        elif release == self.client.release:
            probes.check_recovery(error)
        return super().establish_connection()

    def verify_connection(self, connection: Any) -> bool:
        """Return whether a connection is still usable; only a health check reaches the servers."""
        try:
            if probes.is_health_check(self.client):
                probes.check_servers(self.client.connect_timeout, Unconfirmed)
        except Unavailable:
            return False
        return True
