"""The task that replaces `celery beat` where the application's code decides what is due.

A schedule calls it every few seconds, never twice at once. It either checks some entries of `beat_schedule`,
or gives a turn to the application's own scheduler, such as that of django-celery-beat.
"""

from __future__ import annotations

import logging
import time
import uuid
from collections.abc import Callable
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Any

from celery.app import backends
from celery.utils.imports import load_extension_class_names, symbol_by_name

from celery import beat, signals
from celery.schedules import crontab
from flowctl.portable.derived_ids import derived_id

TASK, PROCESSOR, SOCKET = "flowctl.beat", "celery-beat", "check"
CHECK_EVERY, SCHEDULER_EVERY = 10, 5
"""Seconds between the calls that check entries, and between those for a scheduler of the application."""
_CLEANUP = "celery.backend_cleanup"
_LONGEST_REST = 300.0
"""Seconds after which an entry is checked again at the latest, as in `celery beat`."""
_REST_AFTER_ERROR = 60.0
_MOST_TICKS = 1000
log = logging.getLogger("celery.beat")


class ExecutorService(beat.Service):  # type: ignore[misc]
    """The sender of `beat_init` in an executor."""


def interval(app: Any, seconds: float) -> float:
    """Return one of these intervals, or a shorter one that the application has set."""
    return float(min(seconds, app.conf.beat_max_loop_interval or seconds))


def has_scheduler(app: Any) -> bool:
    """Return whether `beat_scheduler` names a scheduler that has other entries than `beat_schedule`."""
    aliases = dict(load_extension_class_names("celery.beat_schedulers"))
    chosen = symbol_by_name(app.conf.beat_scheduler, aliases=aliases)
    return chosen is not beat.Scheduler and not issubclass(chosen, beat.PersistentScheduler)


def other_backend(app: Any) -> str:
    """Return the address of the result backend, if it is one that executors keep instead of flowctl's."""
    url = str(app.backend_cls or app.conf.result_backend or "")
    return "" if url.startswith(("flowctl", "rpc", "disabled")) else url


def entries(app: Any) -> dict[str, Any]:
    """Return the entries that `celery beat` would run, by name."""
    found = dict(app.conf.beat_schedule)
    url = other_backend(app) if app.conf.result_expires else ""
    if url and not backends.by_url(url, app.loader)[0].supports_autoexpire:
        cleanup = {"task": _CLEANUP, "schedule": crontab(0, 4), "options": {"expires": 43200}}
        found.setdefault(_CLEANUP, cleanup)
    return {
        name: beat.ScheduleEntry(**dict(entry, name=name, app=app)) for name, entry in found.items()
    }


def register(app: Any, commit_sends: Callable[[], None]) -> None:
    """Add the task to an application; it commits its sends before it stores them as done, so none is lost."""

    def check(names: list[str] | None) -> list[str] | None:
        if names is not None:
            return _check_entries(app, names, commit_sends)
        _tick(_scheduler(app), commit_sends)
        return None

    app.task(name=TASK, shared=False, lazy=False, ignore_result=bool(other_backend(app)))(check)


def _check_entries(app: Any, names: list[str], commit_sends: Callable[[], None]) -> list[str]:
    """Send those of these entries that are due, and return their names.

    The result backend keeps for each one the time of its last run and that of its next check.
    """
    key, now, known = f"{TASK}.{app.main}", app.now(), entries(app)
    stored = app.backend.get_task_meta(key, cache=False).get("result") or {}
    times = {name: stored.get(name) or [now.isoformat()] * 2 for name in names if name in known}
    sent, errors = [], []
    for name, (last_run, check_at) in times.items():
        if now < datetime.fromisoformat(check_at) <= now + timedelta(seconds=_LONGEST_REST):
            continue
        entry = known[name]
        try:
            entry.last_run_at = datetime.fromisoformat(last_run).astimezone(app.timezone)
            is_due, rest = entry.is_due()
            if is_due:
                # If this call is repeated after a crash, its send with the same ID is not.
                task_id = str(uuid.UUID(derived_id(key, name, last_run)))
                entry.options = {"task_id": task_id, **entry.options}
                beat.Scheduler(app, lazy=True).apply_async(entry, advance=False)
                sent.append(name)
        except Exception as error:  # the other entries must still run
            log.exception("cannot check or send the entry %s", name)
            errors.append(error)
            is_due, rest = False, _REST_AFTER_ERROR
        rest = timedelta(seconds=min(_LONGEST_REST if rest is None else rest, _LONGEST_REST))
        times[name] = [
            entry.default_now().isoformat() if is_due else last_run,
            (now + rest).isoformat(),
        ]
    if times != stored:
        commit_sends()
        app.backend.store_result(key, times, "SCHEDULED")
    if errors:
        raise errors[0]
    return sent


@lru_cache(maxsize=None)
def _scheduler(app: Any) -> Any:
    service = ExecutorService(app, scheduler_cls=app.conf.beat_scheduler)
    signals.beat_init.send(sender=service)
    return service.scheduler


def _tick(scheduler: Any, commit_sends: Callable[[], None]) -> None:
    """Let a scheduler send what is due; each tick sends at most one entry."""
    # It waits for entries that are due before the next call, or intervals would grow to those of the calls.
    end = time.monotonic() + 0.8 * interval(scheduler.app, SCHEDULER_EVERY)
    for _ in range(_MOST_TICKS):
        rest = max(scheduler.tick() or 0, 0)
        if rest and time.monotonic() + rest > end:
            break
        time.sleep(rest)
    commit_sends()
    scheduler.sync()
