"""Gives each send a separate call, because Celery runs a task ID as often as it is sent.

A task ID that Celery has just generated becomes the ID of its call, without any query. Celery does
not distinguish these from the IDs that an application chooses, so its generator is wrapped. For any
other task ID, the database notes the send, and returns a call ID that is not in use. For example,
the first send of a UUID gets its digits as the call ID, and the second gets a random ID.
"""

import sys
from collections import deque
from collections.abc import Sequence
from traceback import walk_stack
from types import FrameType
from typing import Any

from celery import canvas
from celery.app import base
from kombu.utils.uuid import uuid
from msgspec.structs import replace

from flowctl.base import forking
from flowctl.errors import StateDenied
from flowctl.model.calls.messages import Message
from flowctl.model.ids import CallId, new_id
from flowctl.model.networks.flow import Socket
from flowctl.portable.celery.names import call_id_of, own_call_id
from flowctl.services.control import Control
from flowctl.services.outages import needing_database

_MOST_UNSENT = 50_000
"""Limit of `_unsent`: the IDs of groups and of later steps of chains are never sent from here."""
_unsent: set[str] = set()
"""The task IDs that Celery has generated in this process, until their first send."""
_sent: deque[str] = deque(maxlen=10_000)
"""The last IDs that were sent without a query; the database lacks them while their calls wait."""


def _noted_uuid(*arguments: Any) -> str:
    if len(_unsent) >= _MOST_UNSENT:
        _unsent.clear()
    _unsent.add(task_id := uuid(*arguments))
    return task_id  # type: ignore[no-any-return]


base.uuid = canvas.uuid = _noted_uuid
forking.at_fork(after_in_child=_unsent.clear)


def unused_call_id(task_id: str) -> CallId | None:
    """Return the call ID for the first send of a task ID that Celery generated in this process."""
    try:
        _unsent.remove(task_id)
    except KeyError:
        if not _is_generated_by_caller(task_id) or task_id in _sent:
            return None
    _sent.append(task_id)
    return CallId(call_id_of(task_id))


def _is_generated_by_caller(task_id: str) -> bool:
    """Return whether the running `apply_async` got no task ID, and has let Celery generate this.

    The first send of a program imports this module only after that, too late for `_noted_uuid`.
    """
    for frame, _ in walk_stack(sys._getframe()):  # noqa: SLF001
        if _runs(frame, "celery.app.base", "send_task"):
            caller = frame.f_back
            return (
                caller is not None
                and _runs(caller, "celery.app.task", "apply_async")
                and caller.f_locals.get("task_id", task_id) is None
                and frame.f_locals.get("task_id") == task_id
            )
    return False


def _runs(frame: FrameType, module: str, function: str) -> bool:
    return frame.f_code.co_name == function and frame.f_globals.get("__name__") == module


def with_unique_call_ids(
    control: Control, socket: Socket, messages: Sequence[Message], task_ids: Sequence[str]
) -> list[Message]:
    """Return the messages of tasks; those without an ID get one that no other call has."""
    open_ids = [id_ for id_, message in zip(task_ids, messages, strict=True) if not message.id]
    if not open_ids:
        return list(messages)
    control.may_send(socket.network, socket.name)
    with needing_database(control, "a task with its own task_id"):
        ids = iter(_reserve_call_ids(control, socket.network, open_ids))
    identified = []
    for message in messages:
        if message.id:
            identified.append(message)
        else:
            call_id = next(ids)
            identified.append(replace(message, id=call_id, run_id=message.run_id or call_id))
    return identified


def _reserve_call_ids(control: Control, network: str, task_ids: Sequence[str]) -> list[CallId]:
    traffic = control.store.traffic
    sent = set(_sent)
    sends = []
    for task_id in task_ids:
        call_id = own_call_id(network, task_id)
        # A send may get `call_id` itself only for a UUID that is not in `_sent`. For other texts,
        # sends from within tasks use `call_id` without a query.
        sends.append((call_id, call_id == call_id_of(task_id) and task_id not in sent))
    try:
        return traffic.entries.claim(network, sends)
    except StateDenied:  # a caller can neither store entries, nor read those without a call
        ids = [CallId(call_id_of(task_id)) for task_id in task_ids]
        used = {*(call.id for call in traffic.calls.ended_calls(ids)), *map(call_id_of, sent)}
        _sent.extend(task_ids)
        return [CallId(new_id()) if id_ in used else id_ for id_ in ids]
