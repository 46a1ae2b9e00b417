"""The calls that a function sent, as messages and records for the commit of its outcome. Pure.

The ID of a sent call derives from its parent and its position, or from its key or `task_id`. So an
attempt that runs again sends the same IDs, and receivers drop the duplicates. `names` leads from
the former names of renamed sockets, which running code may still use, to the present ones.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Annotated, Literal

from msgspec import Meta, Struct, structs

from agentd.runtime.wire import APP_REQUEST
from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName, SocketName, processor_of, queue_of
from flowctl.model.calls.call_columns import queued_call
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, keyed_call_id, new_id
from flowctl.model.networks.name_history import NO_NAMES, SocketNames
from flowctl.model.networks.naming import nearest
from flowctl.portable.tasks.application_names import own_call_id, receiver_of
from flowctl.portable.tasks.derived_ids import sent_id
from flowctl.portable.tasks.durations import LONGEST_DELAY
from flowctl.portable.tasks.tags import to_tags


class Send(Struct, frozen=True, array_like=True):
    """One `send` of a function, as its executor reports it."""

    socket: str
    key: str
    delay: Annotated[float, Meta(ge=0, le=LONGEST_DELAY)]
    arguments: str
    """A JSON object."""
    priority: Literal["", "high", "normal", "low"] = ""
    lifetime: Annotated[float, Meta(ge=0, le=LONGEST_DELAY)] = 0.0
    """Seconds until it expires; 0 for never."""
    task_id: str = ""
    """That of a Celery task, from which the ID of its call follows."""
    is_repeat: bool = False
    """This attempt has sent the task ID before."""
    tags: tuple[str, ...] = ()
    is_of_django: bool = False
    """It is a task of `django.tasks`."""
    nonce: str = ""
    """Replaces its position in the ID of its call, if it does not wait for an outcome."""
    is_separate: bool = False
    """It starts a run, and takes nothing from its sender except the ID."""
    restart_failed: bool = False

    @property
    def is_request(self) -> bool:
        """Whether it is no call, but a change of runs or schedules (`app_requests.py`)."""
        return self.socket == APP_REQUEST

    def __post_init__(self) -> None:
        if self.tags:
            to_tags(self.tags)  # others would make the message unreadable


Sends = tuple[Send, ...]


class NoTarget(InvalidInput):
    """A function has sent to a socket that its network does not have, or an invalid request."""


def sent_calls(
    parent: Message | None,
    sends: Sends,
    network: str,
    queues: Mapping[str, QueueName],
    at: datetime,
    *,
    names: SocketNames = NO_NAMES,
) -> list[tuple[Call, Outgoing]]:
    """Return the record and the message of each send; `queues` are those of the network's sockets.

    Queues are never taken from the executor, so that code reaches only its network. Without a
    parent, each message starts a run, as a separate one does.

    Raises:
        NoTarget: the network has no such socket.
    """
    calls: dict[CallId, tuple[Call, Outgoing]] = {}
    parent_id = parent.id if parent else ""
    for index, send in enumerate(sends):
        if send.is_request:
            continue

        # Celery and Django choose among the present queues.
        moved = None if send.task_id else names.present.get(send.socket)
        socket = moved or target_of(send, network, queues, names)
        queue = queues[socket]

        call_id = _derived_id(send, index, parent_id, network, names)
        if send.task_id and (send.is_repeat or call_id == parent_id or call_id in calls):
            call_id = CallId(new_id())  # Celery runs a task as often as it is sent

        message = _message_of(send, call_id, parent, at)
        record = queued_call(message, network, socket)

        outgoing = Outgoing(queue=queue, message=message, delay=send.delay)
        if send.restart_failed:
            outgoing = structs.replace(outgoing, restart_failed=True)
        calls.setdefault(call_id, (record, outgoing))

    return list(calls.values())


def _derived_id(send: Send, index: int, parent_id: str, network: str, names: SocketNames) -> CallId:
    """Return the ID that the executor has derived, from the socket's name in the code."""
    if send.task_id:
        return CallId(own_call_id(network, send.task_id))
    return CallId(sent_id(parent_id, send.nonce or index, _scope(send, network, names), send.key))


def _scope(send: Send, network: str, names: SocketNames) -> str:
    queue = queue_of(network, SocketName(send.socket))
    return names.key_scopes.get(send.socket, queue) if send.key else queue


def keys_of(sends: Sends, network: str, names: SocketNames) -> dict[CallId, tuple[str, str]]:
    """Return `Finished.keys` for the result of `sent_calls`."""
    keys = ((_scope(send, network, names), send.key) for send in sends if send.key)
    return {keyed_call_id(*key): key for key in keys}


def _message_of(send: Send, call_id: CallId, parent: Message | None, at: datetime) -> Message:
    make = parent.child if parent and not send.is_separate else Message.first
    message = make(call_id, Value(send.arguments.encode(), ARGUMENTS), sent_at=at)
    if send.key or send.tags:
        message = structs.replace(message, keyed=bool(send.key), tags=send.tags)
    if send.task_id and parent:  # no priority is inherited, and a task may send itself forever
        message = structs.replace(message, priority=send.priority, hops=parent.hops)
    elif send.priority or send.lifetime:
        expires = at + timedelta(seconds=send.lifetime) if send.lifetime else None
        message = structs.replace(
            message, priority=send.priority or message.priority, expires=expires
        )
    return message


def further_calls(
    sends: Sends, calls: Sequence[tuple[Call, Outgoing]], network: str
) -> tuple[tuple[str, str], ...]:
    """Return `Finished.further_calls` for the result of `sent_calls`."""
    of_calls = (send for send in sends if not send.is_request)
    pairs = zip(of_calls, calls, strict=False)  # only sends with keys are merged; tasks have none
    ids = (
        (own_call_id(network, send.task_id), call.id) for send, (call, _) in pairs if send.task_id
    )
    return tuple((derived_id, id_) for derived_id, id_ in ids if derived_id != id_)


def next_input(
    attempt: Message, send: Send, network: str, queues: Mapping[str, QueueName], names: SocketNames
) -> tuple[QueueName, Message]:
    """Return the queue and message of an attempt that the function has sent; raises NoTarget."""
    body = send.arguments.encode()
    priority = send.priority or attempt.priority
    return queues[target_of(send, network, queues, names)], structs.replace(
        attempt, body=body, content_type=ARGUMENTS, argument="", together="", priority=priority
    )


def socket_of_step(
    name: str, network: str, queues: Mapping[str, QueueName], names: SocketNames
) -> str:
    """Return the present name of a socket that a composition calls; raises NoTarget."""
    return names.present.get(name) or target_of(Send(name, "", 0.0, ""), network, queues, names)


def target_of(send: Send, network: str, queues: Mapping[str, QueueName], names: SocketNames) -> str:
    """Return the socket that receives a send; raises NoTarget."""
    socket = receiver_of(send.socket, queues, names.shared) if send.task_id else send.socket
    if socket in queues:
        return socket

    if send.task_id:
        setting = "QUEUES" if send.is_of_django else "the worker's -Q or in task_queues"
        queue = processor_of(SocketName(send.socket))
        raise NoTarget(
            f'cannot send to the queue "{queue}": it is not applied in network '
            f"{network}; name it in {setting}, apply the app again, and retry this call"
        )

    near = nearest(socket, list(queues))
    raise NoTarget(
        f'cannot send to "{socket}": {network} has no such task'
        + (f' (the nearest is "{near}")' if near else "")
        + "; if it is new, apply the app again, with its module in `include`"
    )
