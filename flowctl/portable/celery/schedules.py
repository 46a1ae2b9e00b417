"""The entries of `beat_schedule` as schedules of sockets.

An interval or a crontab with constant JSON arguments becomes a schedule of flowctl. All other
entries need the application's code at each due time; the task in `beat` runs them.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from celery import Task, signals
from celery.schedules import crontab
from flowctl.portable.celery import beat
from flowctl.portable.celery.beat_times import times_of
from flowctl.portable.celery.differences import first_names
from flowctl.portable.celery.handlers import has_handlers
from flowctl.portable.celery.messages import BEAT_ENTRY, pack_arguments
from flowctl.portable.celery.publishing import parameters_of, priority_in, requires_signatures
from flowctl.portable.celery.support import Harmless

_OPTIONS = {"queue", "exchange", "routing_key", "expires", "priority", "headers"}
"""The options of an entry that a schedule can express."""
_OF_PUBLISHING = (signals.before_task_publish, signals.after_task_publish, signals.task_sent)
_SKIPPED_AFTER = 30
"""Seconds after which `catchup: skip` omits a due time."""
SocketsOf = Callable[[str], "dict[str, Any]"]
AddEntry = Callable[[Any, "dict[str, Any]"], None]


def add_schedules(app: Any, sockets_of: SocketsOf, add_entry: AddEntry) -> list[str]:
    """Add the schedules of an application to its description, and return remarks for the user.

    `sockets_of` returns the sockets of the processor of a queue. `add_entry` gets each entry that
    a schedule can express, with the keys for its socket.
    """
    if beat.has_scheduler(app):
        socket = _beat_socket(beat.interval(app, beat.SCHEDULER_EVERY), None)
        sockets_of(beat.PROCESSOR)[beat.SOCKET] = {**socket, "timeout": beat.SCHEDULER_TIMEOUT}
        return []

    entries = beat.entries(app)
    reasons: dict[str, list[str]] = {}
    for name, entry in entries.items():
        if reason := _reason_for_code(app, entry):
            reasons.setdefault(reason, []).append(name)
        else:
            add_entry(entry, _keys_of(app, entry))

    names = sorted(name for entry_names in reasons.values() for name in entry_names)
    every = beat.check_interval(app, [entries[name] for name in names])
    if names:
        sockets_of(beat.PROCESSOR)[beat.SOCKET] = _beat_socket(every, names)

    return [
        Harmless(
            f"beat_schedule {first_names(entry_names)} ({reason}): "
            f"sent by a further process, {beat.PROCESSOR}, up to {every:g} s late"
        )
        for reason, entry_names in reasons.items()
    ]


def _beat_socket(every: float, names: list[str] | None) -> dict[str, Any]:
    payload = pack_arguments([], {"names": names}, (), {"task": beat.TASK})
    return {"task": beat.TASK, "every": every, "overlap": "skip", "payload": payload}


def _reason_for_code(app: Any, entry: Any) -> str:
    """Return why only the application can send an entry; an empty text if a schedule can."""
    task = app.tasks.get(entry.task)
    if times_of(entry.schedule) is None:
        return f"schedule class {type(entry.schedule).__name__}"
    if task is None:
        return "a task of another application"
    if type(task).apply_async is not Task.apply_async:
        return "a task that overrides apply_async"
    if handled := [signal.name for signal in _OF_PUBLISHING if has_handlers(signal)]:
        return f"a handler of {handled[0]}"
    return _reason_in_settings(app, entry) or _reason_in_message(entry)


def _reason_in_settings(app: Any, entry: Any) -> str:
    if requires_signatures(app):
        return "signed messages"
    is_long = (app.conf.beat_cron_starting_deadline or 0) > _SKIPPED_AFTER
    return "beat_cron_starting_deadline" if is_long and isinstance(entry.schedule, crontab) else ""


def _reason_in_message(entry: Any) -> str:
    options = entry.options
    if others := sorted(options.keys() - _OPTIONS):
        return f"option {', '.join(others)}"
    if not _is_json([entry.args or (), entry.kwargs, options]):
        return "values that are not plain JSON"
    return "" if isinstance(options.get("expires") or 0, (int, float)) else "option expires"


def _is_json(value: Any) -> bool:
    """Return whether JSON carries a value as Celery's serializer would."""
    try:
        return "__type__" not in json.dumps(value, allow_nan=False)
    except (TypeError, ValueError):
        return False


def _keys_of(app: Any, entry: Any) -> dict[str, Any]:
    """Return the keys with which a socket runs an entry."""
    task = app.tasks[entry.task]
    args = entry.args or ()
    options = {**task._get_exec_options(), **entry.options}  # noqa: SLF001
    with suppress(Exception):  # discovery reports a router that fails
        options = app.amqp.router.route(options, task.name, args, entry.kwargs, task)
    options["ignore_result"] = task.ignore_result  # the request overrides the task's option

    details = {
        "task": task.name,
        BEAT_ENTRY: entry.name,
        **{k: options[k] for k in ("expires", "headers", "ignore_result") if options.get(k)},
    }

    keys = {
        **(times_of(entry.schedule) or {}),
        "payload": json.loads(
            json.dumps(pack_arguments(args, entry.kwargs, parameters_of(task), details))
        ),
    }

    if "cron" in keys and app.conf.beat_cron_starting_deadline is not None:
        keys["catchup"] = "skip"
    if priority := priority_in(app, options.get("priority")):
        keys["priority"] = priority
    return keys
