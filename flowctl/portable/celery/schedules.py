"""The entries of `beat_schedule` as schedules of sockets.

An interval or a crontab with constant JSON arguments becomes a schedule of flowctl. All other
entries need the application's code at each due time; the task in `beat` runs them.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from contextlib import suppress
from typing import Any, Callable

from celery import Task, signals
from celery.schedules import crontab, schedule
from flowctl.portable.celery import beat
from flowctl.portable.celery.handlers import has_handlers
from flowctl.portable.celery.messages import BEAT_ENTRY, pack_arguments
from flowctl.portable.celery.publishing import parameters_of, priority_in
from flowctl.portable.celery.support import Harmless

_OPTIONS = {"queue", "exchange", "routing_key", "expires", "priority", "headers"}
"""The options of an entry that a schedule can express."""
_OF_PUBLISHING = (signals.before_task_publish, signals.after_task_publish, signals.task_sent)
SocketsOf = Callable[[str], "dict[str, Any]"]
AddEntry = Callable[[Any, "dict[str, Any]"], None]


def add_schedules(app: Any, sockets_of: SocketsOf, add_entry: AddEntry) -> list[str]:
    """Add the schedules of an application to its description, and return remarks for the user.

    `sockets_of` returns the sockets of the processor of a queue. `add_entry` gets each entry that
    a schedule can express, with the keys for its socket.
    """
    place = f"{beat.PROCESSOR}.{beat.SOCKET}"
    if beat.has_scheduler(app):
        socket = _beat_socket(beat.interval(app, beat.SCHEDULER_EVERY), None)
        sockets_of(beat.PROCESSOR)[beat.SOCKET] = {**socket, "timeout": beat.SCHEDULER_TIMEOUT}
        remark = f"beat_scheduler: it runs in {place}, so its entries are not listed as schedules"
        return [Harmless(remark)]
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
            f"beat_schedule {', '.join(entry_names)} ({reason}): "
            f"sent by the application's code in {place}, "
            f"up to {every:g} s late, and not listed as schedules"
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
    return _reason_in_message(entry)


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


def times_of(times: Any) -> dict[str, Any] | None:
    """Return the keys of a socket for a Celery schedule; None if only its code knows the times."""
    if type(times) is schedule and not (times.relative or times.nowfun) and times.seconds > 0:
        return {"every": times.seconds}
    if type(times) is not crontab or times.nowfun:
        return None
    zone = "UTC" if str(times.tz) == "UTC" else getattr(times.tz, "key", "")
    return {"cron": _cron(times), "timezone": zone} if zone else None


def _cron(times: Any) -> str:
    # A leading * makes cron run by the elapsed time when the clock changes, which suits only "every
    # hour".
    is_hourly = len(times.hour) == 24
    minute = _field(times.minute, 0, 59, is_hourly)
    hour = _field(times.hour, 0, 23, is_hourly)
    day = _field(times.day_of_month, 1, 31)
    month = _field(times.month_of_year, 1, 12)
    weekday = _field(times.day_of_week, 0, 6, False)
    if weekday == "0-6":
        weekday = "*"
    elif day != "*":
        # Celery requires both the day and the weekday to match; without `+`, cron takes either.
        weekday = f"+{weekday}"
    return f"{minute} {hour} {day} {month} {weekday}"


def _field(values: Collection[int], least: int, most: int, has_star: bool = True) -> str:
    """Return a field of a cron expression.

    >>> _field({0, 20, 40}, 0, 59), _field({0, 20, 40}, 0, 59, False), _field({1, 2, 4}, 1, 12)
    ('*/20', '0-40/20', '1,2,4')
    """
    first, *others = ordered = sorted(values)
    step = others[0] - first if others else 1
    if len(ordered) < 3 or ordered != list(range(first, ordered[-1] + 1, step)):
        return ",".join(map(str, ordered))
    is_whole = has_star and first == least and ordered[-1] + step > most
    return ("*" if is_whole else f"{first}-{ordered[-1]}") + (f"/{step}" if step > 1 else "")
