"""Chooses the schedules that fire in a local flow."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any

from msgspec.structs import replace

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import socket_name, split_name
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.naming import nearest
from flowctl.portable.celery.messages import BEAT_ENTRY, CELERY
from flowctl.portable.tasks.app import Task
from flowctl.services import task_lookup
from flowctl.text.formatting import first_of


def with_schedules(spec: NetworkSpec, chosen: Collection[Task[..., Any] | str]) -> NetworkSpec:
    """Return a network in which the chosen schedules are active, and all others are paused.

    Raises:
        NotFound: the network has no task, socket or entry of Celery's beat with a chosen name.
        InvalidInput: a chosen task has no schedule, or several tasks have its name.
    """
    if isinstance(chosen, str) or not isinstance(chosen, Collection):
        raise InvalidInput(f"`schedules` must be a list of tasks or names, got {chosen!r}")
    active = {_scheduled_socket(spec, task) for task in chosen}
    processors = tuple(_with_active(processor, active) for processor in spec.processors)
    return replace(spec, processors=processors)


def _with_active(processor: ProcessorSpec, active: Collection[str]) -> ProcessorSpec:
    def switch(socket: SocketSpec) -> SocketSpec:
        if socket.schedule is None:
            return socket
        is_paused = socket_name(processor.name, socket.name) not in active
        return replace(socket, schedule=replace(socket.schedule, paused=is_paused))

    return replace(processor, sockets=tuple(map(switch, processor.sockets)))


def _scheduled_socket(spec: NetworkSpec, task: Task[..., Any] | str) -> str:
    """Return the full name of the socket whose schedule a task or a name means."""
    sockets: dict[str, SocketSpec] = {
        socket_name(processor.name, socket.name): socket
        for processor in spec.processors
        for socket in processor.sockets
    }
    scheduled = [name for name, socket in sockets.items() if socket.schedule]
    entries = _beat_entries(sockets)
    text = _name_of(spec, task)
    network, name = split_name(task_lookup.in_recipes([spec], text))
    is_own = network in ("", spec.name)
    if is_own and name in scheduled:
        return name
    if text in entries:
        return entries[text]
    remedy = f"choose among {first_of(scheduled, 10)}" if scheduled else f"{spec.name} has none"
    if is_own and name in sockets:
        raise InvalidInput(f"{name} has no schedule", remedy=remedy)
    near = nearest(text, [*scheduled, *(sockets[name].name for name in scheduled), *entries])
    raise NotFound("schedule", text, near=near, remedy=remedy)


def _name_of(spec: NetworkSpec, task: object) -> str:
    if isinstance(task, str):
        return task
    if not isinstance(task, Task):
        raise InvalidInput(f"`schedules` takes tasks of an App or names, got {task!r}")
    if task.app.name != spec.name:
        raise InvalidInput(
            f"{task.name} is a task of {task.app.name}, not of {spec.name}",
            remedy="load each app with its own `schedules`",
        )
    return task.socket


def _beat_entries(sockets: Mapping[str, SocketSpec]) -> dict[str, str]:
    """Return the socket of each entry of Celery's `beat_schedule`, by the name of the entry."""
    entries = {}
    for name, socket in sockets.items():
        payload = json.loads(socket.schedule.payload) if socket.schedule else None
        details = payload.get(CELERY) if isinstance(payload, dict) else None
        if isinstance(details, dict) and BEAT_ENTRY in details:
            entries[details[BEAT_ENTRY]] = name
    return entries
