"""Chooses the schedules that fire in a local flow."""

import json
from collections.abc import Collection
from itertools import chain
from typing import Any

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import socket_name, split_name
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.naming import nearest
from flowctl.portable.celery.messages import BEAT_ENTRY, CELERY
from flowctl.portable.tasks.app import Task
lazy from flowctl.services import task_lookup


def with_schedules(spec: NetworkSpec, chosen: Collection[Task[..., Any] | str]) -> NetworkSpec:
    """Return a network in which the chosen schedules are active, and all others are paused.

    Raises:
        NotFound: the network has no task, socket or entry of Celery's beat with a chosen name.
        InvalidInput: a chosen task has no schedule, or several tasks have its name.
    """
    if isinstance(chosen, str) or not isinstance(chosen, Collection):
        raise InvalidInput(f"`schedules` must be a list of tasks or names, got {chosen!r}")
    active = {name for task in chosen for name in _scheduled_sockets(spec, task)}
    processors = tuple(_with_active(processor, active) for processor in spec.processors)
    return replace(spec, processors=processors)


def _with_active(processor: ProcessorSpec, active: Collection[str]) -> ProcessorSpec:
    def switch(socket: SocketSpec) -> SocketSpec:
        if socket.schedule is None:
            return socket
        is_paused = socket_name(processor.name, socket.name) not in active
        return replace(socket, schedule=replace(socket.schedule, paused=is_paused))

    return replace(processor, sockets=tuple(map(switch, processor.sockets)))


def _scheduled_sockets(spec: NetworkSpec, task: Task[..., Any] | str) -> list[str]:
    """Return the full names of the sockets whose schedules a task or a name means."""
    sockets: dict[str, SocketSpec] = {
        socket_name(processor.name, socket.name): socket
        for processor in spec.processors
        for socket in processor.sockets
    }
    scheduled = {name: _short_names(socket) for name, socket in sockets.items() if socket.schedule}

    text = _name_of(spec, task)
    network, full_name = split_name(task_lookup.in_recipes([spec], text))
    is_own = network in ("", spec.name)
    short_name = text.removeprefix(f"{spec.name}/")

    meant = [
        name
        for name, short_names in scheduled.items()
        if short_name in short_names or (is_own and name == full_name)
    ]
    if meant:
        return meant

    choices = list(scheduled)
    remedy = f"choose among {first_of(choices, 10)}" if choices else f"{spec.name} has none"
    if is_own and full_name in sockets:
        raise InvalidInput(f"{full_name} has no schedule", remedy=remedy)
    near = nearest(text, list(dict.fromkeys(chain(choices, *scheduled.values()))))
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


def _short_names(socket: SocketSpec) -> list[str]:
    """Return the names of a socket and of its task; with Celery, also that of the beat entry."""
    names = [socket.name, socket.task]
    payload = json.loads(socket.schedule.payload) if socket.schedule else None
    details = payload.get(CELERY) if isinstance(payload, dict) else None
    if isinstance(details, dict):
        names += [details[key] for key in ("task", BEAT_ENTRY) if key in details]
    return names
