"""The names that queues, tasks and task IDs of an application of another framework get. Pure."""

from __future__ import annotations

import re
import zlib
from collections.abc import Container, Iterable, Mapping
from functools import lru_cache

from flowctl.portable.tasks.derived_ids import derived_id, is_id

OTHER_TASKS = "other-tasks"
"""In each processor, the socket for tasks that have no socket there; also the `task` of this
socket.
"""
_ID_SCOPE = "celery"
"""Part of stored IDs, for every framework."""
_LONGEST = 63
_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")


@lru_cache(maxsize=4096)
def name_of(text: str) -> str:
    """Return the name of an application's network, a queue's processor or a task's socket.

    >>> name_of("shop.tasks.add"), name_of("high-priority"), name_of("2fa")
    ('shop-tasks-add', 'high-priority', 'x-2fa')
    >>> len(name_of("a" * 80)), name_of("a" * 80) == name_of("b" + "a" * 80)
    (63, False)
    """
    name = re.sub(r"[^A-Za-z0-9_-]", "-", text)
    name = name if name[:1].isalpha() else f"x-{name}"
    if len(name) <= _LONGEST and text.isascii():
        return name
    # The end of a task's name is its function, which means more than its packages.
    return f"x{zlib.crc32(text.encode(errors='replace')):08x}-{name[10 - _LONGEST :]}"


def socket_of(queue: str, task: str) -> str:
    """Return the socket of a task in the processor of a queue.

    >>> socket_of("celery", "shop.add")
    'celery.shop-add'
    """
    return f"{name_of(queue)}.{name_of(task)}"


def name_in_queue(task: str, queue: str) -> str:
    """Return the name of a further socket of a task, for a queue that shares its processor."""
    return name_of(f"{task}-{queue}")


def is_for_other_tasks(socket: str) -> bool:
    """Return whether the address of a socket ends with `OTHER_TASKS` or its `name_in_queue`."""
    return f"{socket.rpartition('.')[2]}-".startswith(f"{OTHER_TASKS}-")


def shared_sockets(sockets: Iterable[tuple[str, str, str]]) -> dict[str, str]:
    """Return the sockets of queues that share a processor, by their `socket_of`.

    Each is given with its address, its `task` and its `celery_queue`.

    >>> shared_sockets([("w.shop-add", "shop.add", "mail"), ("w.rest", OTHER_TASKS, "mail")])
    {'mail.shop-add': 'w.shop-add', 'mail.other-tasks': 'w.rest'}
    """
    shared = {}
    for address, task, queue in sockets:
        if queue:
            name = address.partition(".")[2]
            is_further = task == OTHER_TASKS or name == name_in_queue(task, queue)
            shared[socket_of(queue, task if is_further else name)] = address
    return shared


def receiver_of(socket: str, sockets: Container[str], shared: Mapping[str, str] | None) -> str:
    """Return the one of `sockets` that receives a task; empty if there is none.

    That is the socket of the task, or else the one for other tasks. `shared` is the result of
    `shared_sockets`.

    >>> receiver_of("mail.shop-add", {"celery.shop-add", "mail.other-tasks"}, {})
    'mail.other-tasks'
    """
    other = f"{socket.partition('.')[0]}.{OTHER_TASKS}"
    if shared and other in shared:
        return shared.get(socket, shared[other])
    if socket in sockets:
        return socket
    return other if other in sockets else ""


def call_id_of(task_id: object) -> str:
    """Return the ID under which the state of a task is read.

    That is the digits of a UUID, or an ID derived from any other text.

    >>> call_id_of("d9078da5-9915-40a0-bfa1-392c7bde42ed")
    'd9078da5991540a0bfa1392c7bde42ed'
    """
    text = str(task_id)
    return text.replace("-", "") if _UUID.fullmatch(text) else derived_id(_ID_SCOPE, text)


def own_call_id(network: str, task_id: str) -> str:
    """Return the ID that one call of a task may have.

    For a text that is no UUID, each network has a separate one.

    >>> own_call_id("shop", "daily") in (own_call_id("mail", "daily"), call_id_of("daily"))
    False
    """
    is_uuid = _UUID.fullmatch(task_id)
    return task_id.replace("-", "") if is_uuid else derived_id(_ID_SCOPE, network, task_id)


def task_id_of(call_id: str) -> str:
    """Return the task ID of a call that its application did not send.

    >>> task_id_of("d9078da5991540a0bfa1392c7bde42ed")
    'd9078da5-9915-40a0-bfa1-392c7bde42ed'
    """
    if not is_id(call_id):
        return call_id
    return "-".join((call_id[:8], call_id[8:12], call_id[12:16], call_id[16:20], call_id[20:]))
