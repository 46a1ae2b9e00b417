"""The task that replaces `celery beat` where the application's code decides what is due.

A schedule calls it every few seconds, never twice at once. It either checks some entries of
`beat_schedule`, or runs the application's own scheduler, such as that of django-celery-beat.

One call checks repeatedly, during most of the interval until the next call.
"""

from __future__ import annotations

import json
import logging
import shelve
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from copy import copy
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from celery.app import backends
from celery.utils.imports import load_extension_class_names, symbol_by_name

from celery import beat, signals
from celery.schedules import crontab, schedule
from flowctl.portable.celery.beat_listing import LISTING
from flowctl.portable.celery.beat_times import shown_times
from flowctl.portable.celery.entries import BEAT, JSON, Entry
from flowctl.portable.celery.names import BEAT_PROCESSOR, BEAT_TASK
from flowctl.portable.tasks.derived_ids import derived_id

TASK = BEAT_TASK
PROCESSOR = BEAT_PROCESSOR
SOCKET = "check"
CHECK_EVERY, SCHEDULER_EVERY = 10, 5
"""Seconds between the calls that check entries, and between those for a scheduler of the
application.
"""
_RUNS = f"{TASK}.runs"
_CLEANUP = "celery.backend_cleanup"
_LONGEST_PAUSE = timedelta(minutes=5)
"""After this, an entry is checked again at the latest, as in `celery beat`."""
_SHORTEST_PAUSE = 0.05
_MOST_TICKS = 1000
_PAUSE_AFTER_ERROR = 60.0
SCHEDULER_TIMEOUT = 300
"""Seconds after which the call of a scheduler fails, so that one that waits for a lock is reported.
"""
_schedulers: dict[Any, Any] = {}
"""The running scheduler of each application."""
_PROCESS = uuid.uuid4().hex
log = logging.getLogger("celery.beat")


class ExecutorService(beat.Service):  # type: ignore[misc]
    """The sender of `beat_init` in an executor."""


def interval(app: Any, seconds: float) -> float:
    """Return one of these intervals, or a shorter one that the application has set."""
    return float(min(seconds, app.conf.beat_max_loop_interval or seconds))


def scheduler_class(app: Any) -> Any:
    """Return the class that `beat_scheduler` names."""
    aliases = dict(load_extension_class_names("celery.beat_schedulers"))
    return symbol_by_name(app.conf.beat_scheduler, aliases=aliases)


def has_scheduler(app: Any) -> bool:
    """Return whether `beat_scheduler` names a class that is not one of Celery's own."""
    return scheduler_class(app) not in (beat.Scheduler, beat.PersistentScheduler)


def other_backend(app: Any) -> str:
    """Return the address of the result backend, if executors keep it instead of flowctl's."""
    url = str(app.backend_cls or app.conf.result_backend or "")
    return "" if url.startswith(("flowctl", "rpc", "disabled")) else url


def entries(app: Any) -> dict[str, Any]:
    """Return the entries that `celery beat` would run, by name."""
    declared = dict(app.conf.beat_schedule)
    url = other_backend(app) if app.conf.result_expires else ""
    if url and not backends.by_url(url, app.loader)[0].supports_autoexpire:
        cleanup = {"task": _CLEANUP, "schedule": crontab(0, 4), "options": {"expires": 43200}}
        declared.setdefault(_CLEANUP, cleanup)
    return {
        name: beat.ScheduleEntry(**dict(entry, name=name, app=app))
        for name, entry in declared.items()
    }


def check_interval(app: Any, checked: Iterable[Any]) -> float:
    """Return the seconds between the calls that check these entries.

    No interval of theirs is shorter.
    """
    intervals = [entry.schedule.seconds for entry in checked if type(entry.schedule) is schedule]
    return interval(app, max(1.0, min([CHECK_EVERY, *intervals])))


class Records:
    """Where the task keeps its state: in its network.

    The application's result backend may be shared, and its records expire.
    """

    def __init__(self, backend: Any, since: datetime) -> None:
        self._backend = backend
        self.since = since
        """When its processor was added. Before that, schedules may have run the same entries."""
        self._listing = ""

    def read(self, key: str) -> Any:
        """Return a record; None if there is none."""
        return _stored(self._backend, key)

    def write(self, key: str, value: Any) -> None:
        """Store a record, which retention keeps."""
        self._backend.store_result(key, value, BEAT)

    def show(self, rows: list[dict[str, Any]]) -> None:
        """Store the `LISTING` if it has changed; it is JSON, whatever the application uses."""
        listing = json.dumps(rows)
        if listing != self._listing:
            self._backend.write(Entry(LISTING, BEAT, JSON, listing))
            self._listing = listing


def _row(entry: Any, since: str, *, has_run: bool) -> dict[str, Any]:
    names = {"name": str(entry.name), "task": str(entry.task)}
    return {**names, **shown_times(entry.schedule), "since": since, "has_run": has_run}


def _stored(backend: Any, key: str) -> Any:
    return backend.get_task_meta(key, cache=False).get("result")


def register(app: Any, records: Records, raise_refusal: Callable[[], None]) -> None:
    """Add the task to an application.

    Each of its sends must be committed at once, because schedulers then store the entry as done.
    They only log a send that fails, so the call fails with its error. `raise_refusal` raises that
    of the worker, also if the scheduler has not used its `apply_async`.
    """

    # `names` are the entries to check, from the payload of the schedule; None for a scheduler.
    def check(names: list[str] | None) -> list[str] | None:
        # As with `celery beat`, the tasks that it sends have no parent.
        app.tasks[TASK].request.called_directly = True
        if names is not None:
            return _check_entries(app, records, names)
        errors: list[Exception] = []
        _run_scheduler(app, records, errors)
        raise_refusal()
        if errors:
            raise errors[0]
        return None

    app.task(name=TASK, shared=False, lazy=False, ignore_result=bool(other_backend(app)))(check)


_checked_entries: set[str] = set()
"""The entries that this process has checked; the stored time of another may be that of an earlier
schedule.
"""


class _Times(NamedTuple):
    """What is stored for an entry, in ISO format."""

    last_run: str
    next_check: str


class _Entries:
    """Some entries of `beat_schedule`, during one call."""

    def __init__(self, app: Any, records: Records, names: list[str]) -> None:
        self._app = app
        self._records = records
        self._key = f"{TASK}.{app.main}"
        self.checked = [entry for name, entry in entries(app).items() if name in names]
        self._times = self._read_times()
        self.sent: list[str] = []
        self.errors: list[Exception] = []

    def _read_times(self) -> dict[str, _Times]:
        stored = self._records.read(self._key)
        if stored is None:  # 0.5.0 used the backend of the application
            stored = _stored(self._app.backend, self._key) or {}
        times_by_name = {name: _Times(*times) for name, times in stored.items()}
        return {
            name: times
            for name, times in times_by_name.items()
            if datetime.fromisoformat(times.next_check) >= self._records.since
        }

    def tick(self) -> float:
        """Send the entries that are due, and return the seconds until the next check."""
        times = {entry.name: self._check(entry) for entry in self.checked}
        if times != self._times:
            self._times = times
            values = {name: list(entry_times) for name, entry_times in times.items()}
            self._records.write(self._key, values)
        now = self._app.now()
        pauses = (
            datetime.fromisoformat(entry_times.next_check) - now for entry_times in times.values()
        )
        return max(_SHORTEST_PAUSE, min(pauses, default=_LONGEST_PAUSE).total_seconds())

    def _check(self, entry: Any) -> _Times:
        now = self._app.now()
        times = self._times.get(entry.name) or _Times(now.isoformat(), now.isoformat())
        is_pausing = now < datetime.fromisoformat(times.next_check) <= now + _LONGEST_PAUSE
        if is_pausing and entry.name in _checked_entries:
            return times

        _checked_entries.add(entry.name)
        try:
            last_run = datetime.fromisoformat(times.last_run)
            entry.last_run_at = last_run.astimezone(self._app.timezone)
            is_due, seconds = entry.is_due()
            if is_due:
                times = times._replace(last_run=self._send(entry, times.last_run))
        except Exception as error:  # the other entries must still run
            log.exception("cannot check or send the entry %s", entry.name)
            self.errors.append(error)
            seconds = _PAUSE_AFTER_ERROR

        longest = _LONGEST_PAUSE.total_seconds()
        pause = timedelta(seconds=longest if seconds is None else min(seconds, longest))
        return times._replace(next_check=(now + pause).isoformat())

    def _send(self, entry: Any, last_run: str) -> str:
        """Send an entry, and return the time of this run."""
        started: str = entry.default_now().isoformat()
        # If this call is repeated after a crash, its send with the same ID is not.
        task_id = str(uuid.UUID(derived_id(self._key, entry.name, last_run)))
        run = copy(entry)
        run.options = {"task_id": task_id, **entry.options}
        beat.Scheduler(self._app, lazy=True).apply_async(run, advance=False)
        self.sent.append(entry.name)
        return started

    def show(self) -> None:
        """Store the listing of the entries."""
        key = f"{TASK}.sent"
        earlier = self._records.read(key) or []
        sent = sorted({*earlier, *self.sent} & self._times.keys())
        if sent != earlier:
            self._records.write(key, sent)
        times = self._times
        self._records.show(
            [_row(e, times[e.name].last_run, has_run=e.name in sent) for e in self.checked]
        )


def _check_entries(app: Any, records: Records, names: list[str]) -> list[str]:
    """Send those of these entries that are due, and return their names."""
    due_entries = _Entries(app, records, names)
    _tick_during_interval(due_entries.tick, check_interval(app, due_entries.checked))
    due_entries.show()
    if due_entries.errors:
        raise due_entries.errors[0]
    return due_entries.sent


def _tick_during_interval(tick: Callable[[], float | None], seconds: float) -> None:
    """Call `tick`, which returns the seconds until it is needed again, during most of an interval.

    Without the waits, the intervals of entries would grow to multiples of that of the calls.
    """
    end = time.monotonic() + 0.8 * seconds
    for _ in range(_MOST_TICKS):
        pause = max(tick() or 0, 0)
        if time.monotonic() + pause > end:
            return
        time.sleep(pause)


def _run_scheduler(app: Any, records: Records, errors: list[Exception]) -> None:
    """Run the application's scheduler for one interval; add the errors of its sends to `errors`.

    One that raises is replaced, as `celery beat` would be.
    """
    if not _record_as_last_process(records):
        close(app)  # its entries lack what the other one has sent

    if app in _schedulers:
        try:
            _use_scheduler(app, records, errors)
            return
        except Exception as error:  # its lock may have expired during a pause
            log.warning("restarting beat_scheduler after %r", error)

    # RedBeat derives the life of its lock from this interval, so that of a killed executor ends
    # soon.
    longest = interval(app, SCHEDULER_EVERY)
    chosen = _without_file(scheduler_class(app))
    service = ExecutorService(app, max_interval=longest, scheduler_cls=chosen)
    scheduler = _schedulers[app] = service.scheduler  # first: its module may handle the signal
    if _is_recorded(scheduler):
        _restore_runs(scheduler, records)

    signals.beat_init.send(sender=service)
    _use_scheduler(app, records, errors)


class _Shelf(dict):  # type: ignore[type-arg]
    """Replaces the file of a `PersistentScheduler`, which a new host or upload would not have."""

    @classmethod
    def open(cls, *_: Any, **__: Any) -> _Shelf:
        """Return an empty shelf."""
        return cls()

    def sync(self) -> None:
        """Do nothing: `_store_runs` keeps what matters."""

    close = sync


def _without_file(chosen: Any) -> Any:
    """Return a scheduler class whose last runs are kept in the records instead of a file."""
    if getattr(chosen, "persistence", None) is not shelve:
        return chosen
    return type(chosen.__name__, (chosen,), {"persistence": _Shelf})


def _is_recorded(scheduler: Any) -> bool:
    return getattr(scheduler, "persistence", None) is _Shelf


def _restore_runs(scheduler: Any, records: Records) -> None:
    runs = records.read(_RUNS) or {}
    for name, entry in scheduler.schedule.items():
        if name in runs:
            last_run, entry.total_run_count = runs[name]
            entry.last_run_at = datetime.fromisoformat(last_run).astimezone(entry.app.timezone)


def _store_runs(scheduler: Any, records: Records) -> None:
    runs = {
        name: [entry.last_run_at.isoformat(), entry.total_run_count]
        for name, entry in scheduler.schedule.items()
    }
    if runs != records.read(_RUNS):
        records.write(_RUNS, runs)


def _show_scheduler(scheduler: Any, records: Records) -> None:
    try:
        rows = [
            _row(entry, entry.last_run_at.isoformat(), has_run=bool(entry.total_run_count))
            for entry in scheduler.schedule.values()
        ]
    except Exception:  # its entries need not be like Celery's, and must still run
        log.exception("cannot list the entries of beat_scheduler")
        return
    records.show(rows)


def _record_as_last_process(records: Records) -> bool:
    """Record that this process runs the scheduler; return whether it also did last time.

    Two processes can alternate for a moment, while one replaces the other.
    """
    key = f"{TASK}.turn"
    had_last = bool(records.read(key) == _PROCESS)
    if not had_last:
        records.write(key, _PROCESS)
    return had_last


def _use_scheduler(app: Any, records: Records, errors: list[Exception]) -> None:
    scheduler = _schedulers[app]

    def tick() -> Any:
        try:
            return scheduler.tick()
        finally:
            if _is_recorded(scheduler):
                _store_runs(scheduler, records)

    try:
        with _noting_failed_sends(scheduler, errors):
            _tick_during_interval(tick, interval(app, SCHEDULER_EVERY))
        scheduler.sync()
    except BaseException:
        close(app)
        raise
    _show_scheduler(scheduler, records)


@contextmanager
def _noting_failed_sends(scheduler: Any, errors: list[Exception]) -> Iterator[None]:
    send = scheduler.apply_async

    def apply_async(*arguments: Any, **options: Any) -> Any:
        try:
            return send(*arguments, **options)
        except Exception as error:
            errors.append(error)
            raise

    scheduler.apply_async = apply_async
    try:
        yield
    finally:
        scheduler.apply_async = send


def close(app: Any) -> None:
    """Close the scheduler of an application, if this process has started one."""
    scheduler = _schedulers.pop(app, None)
    if scheduler is None:
        return
    try:
        scheduler.close()
    except Exception:
        log.exception("cannot close beat_scheduler")
