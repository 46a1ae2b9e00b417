"""The part of the result backend that applications and executors share: states, groups and waiting.

The value of a task is the result of its call. Every other state is an entry; see `entries.py`.
"""

from __future__ import annotations

import time
from abc import abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import UTC, datetime
from itertools import islice
from typing import Any

from celery.backends.base import BaseBackend
from celery.result import GroupResult, ResultSet, result_from_tuple
from celery.utils.functional import _regen
from kombu.utils.json import loads

from celery import exceptions, states
from flowctl.portable.celery.entries import (
    DELETED,
    DETAILS,
    FORGOTTEN,
    JSON,
    NO_RESULT,
    SIZED,
    Entry,
    TaskRecord,
    chord_id,
    from_text,
    to_text,
)
from flowctl.portable.celery.names import call_id_of

Meta = dict[str, Any]
"""Celery's description of the state of a task."""
_PORTION = 500
"""Tasks in one query."""
_SHORTEST_PAUSE = 0.0005
_LONGEST_PAUSE = 0.2
STORED_AT, RESULT_OF = "$at", "$result_of"
"""Keys of a stored state. From the time `STORED_AT` on, the state replaces the outcome of the
task's call. `RESULT_OF` names another call, whose result is the value of the state.
"""
_REVOKED = ("cancelled", "expired", "purged", "removed", "superseded")


def exception_of(kind: str, message: str) -> Any:
    """Return Celery's exception for the failure of a call."""
    if kind in _REVOKED:
        return exceptions.TaskRevokedError("revoked" if kind == "cancelled" else kind)
    if kind in ("killed", "memory", "interrupted"):
        return exceptions.WorkerLostError(message)
    if kind in ("timeout", "TimeLimitExceeded"):
        return exceptions.TimeLimitExceeded(message)
    return exceptions.TaskError(f"{kind}: {message}")


_LONGEST_FIRST_PAUSE = 0.01


class _Pace:
    """When to read again: after a fifth of the time since the last change of a state.

    So short tasks are not delayed. The first pause is most of the time for which the previous wait
    has read in vain, since a task takes about as long as the one before to reach its worker.
    """

    def __init__(self, timeout: float | None, interval: float, first_pause: float) -> None:
        self.now = self.changed = self._began = time.monotonic()
        self._first_pause = first_pause
        self.next_first_pause = first_pause * 3 / 4
        self._end = self.now + timeout if timeout else float("inf")
        self._interval = interval
        self._due = self.now + max(interval, _LONGEST_PAUSE)

    def begin_round(self) -> bool:
        """Return whether the interval or the timeout has passed."""
        self.now = time.monotonic()
        return self.now >= min(self._due, self._end)

    def pause(self, *, is_group: bool) -> None:
        """Wait for the next round; reading a group takes at most a third of the time."""
        if self.now >= self._end:
            raise exceptions.TimeoutError("The operation timed out.")
        took = time.monotonic() - self.now
        if self.now >= self._due:  # `on_interval` reads all parents, such as the header of a chord
            self._due = self.now + max(self._interval, 20 * took)
        pause = max(_SHORTEST_PAUSE, (self.now - self.changed) / 5, 2 * took if is_group else 0.0)
        pause = max(pause, self._began + self._first_pause - self.now)
        in_vain = min((self.now - self._began) * 0.8, _LONGEST_FIRST_PAUSE)
        self.next_first_pause = max(self.next_first_pause, in_vain)
        time.sleep(min(pause, _LONGEST_PAUSE, self._interval, self._end - self.now))


class RecordBackend(BaseBackend):  # type: ignore[misc]
    """Reads the records of calls; subclasses supply the way to the database."""

    supports_native_join = supports_autoexpire = True
    _first_pause = 0.0

    def __init__(self, app: Any, **options: Any) -> None:
        super().__init__(app, **{"url": "flowctl://", **options})
        self.thread_safe = True

    def __reduce__(self) -> Any:
        """A pickled `AsyncResult` gets the backend of the application that loads it."""
        return type(None), ()

    @abstractmethod
    def read(self, ids: Sequence[str]) -> Iterable[TaskRecord]:
        """Return the outcomes and entries with these IDs."""

    @abstractmethod
    def write(self, entry: Entry) -> None:
        """Store an entry."""

    def as_uri(self, include_password: bool = False) -> str:
        """Return the value of `result_backend`."""
        return "flowctl://"

    def entry(self, entry_id: str, state: str, value: Any, number: int = 0) -> Entry:
        """Return an entry with a value in the application's `result_serializer`."""
        body = to_text(self.encode(value), self.content_type)
        return Entry(entry_id, state, self.content_type, body, number)

    def value(self, text: str, content_type: str) -> Any:
        """Return a stored value; only JSON and what the application accepts is decoded."""
        return loads(text) if content_type == JSON else self.decode(from_text(text, content_type))

    # States

    def _store_result(
        self,
        task_id: str,
        result: Any,
        state: str,
        traceback: Any = None,
        request: Any = None,
        **_options: Any,
    ) -> None:
        self._store_meta(task_id, state, self._get_result_meta(result, state, traceback, request))

    def _store_meta(self, task_id: str, state: str, meta: Meta) -> None:
        if self._replaces_outcome(task_id, state):
            meta[STORED_AT] = time.time()
        self.write(self.entry(call_id_of(task_id), state, meta))

    def _replaces_outcome(self, _task_id: str, state: str) -> bool:
        """Return whether a state stored now prevails over an earlier outcome of the task's call."""
        return state in states.READY_STATES

    def _forget(self, task_id: str) -> None:
        call_id = call_id_of(task_id)
        has_ended = any(record.status for record in self.read([call_id]))
        self.write(Entry(call_id, FORGOTTEN if has_ended else DELETED))

    def _get_task_meta_for(self, task_id: str) -> Meta:
        return self._metas([task_id]).get(task_id) or {"status": states.PENDING, "result": None}

    def _metas(self, task_ids: Iterable[str]) -> dict[str, Meta]:
        """Return the states of those tasks that are not pending."""
        ids = {call_id_of(task_id): task_id for task_id in task_ids}
        metas = ((ids[record.id], self._meta(record)) for record in self.read(list(ids)))
        return {task_id: {**meta, "task_id": task_id} for task_id, meta in metas if meta}

    def _meta(self, record: TaskRecord) -> Meta | None:
        """Return the state of a task from the outcome of its call and its entry; None if pending.

        A result prevails over the entry, and so does a failure unless the entry has a final state.
        An outcome from before the `STORED_AT` of the entry is ignored.
        """
        if record.state == FORGOTTEN:
            return None

        stored = self.value(record.body, record.content_type) if record.state else {}
        if stored.pop(STORED_AT, 0) * 1e6 > record.finished_at:
            record = record._replace(result_type="", error="")
        if call_id := stored.pop(RESULT_OF, None):
            for other in self.read([call_id]):
                stored["result"] = self.value(other.result, other.result_type)

        if record.result_type and record.result != NO_RESULT.decode():
            details = stored if record.state == DETAILS else {}
            state = states.SUCCESS
            result = self.value(record.result, record.result_type)
        elif record.error and record.state not in states.READY_STATES:
            kind, _, message = record.error.partition(": ")
            details = {}
            result = exception_of(kind, message)
            state = states.REVOKED if kind in _REVOKED else states.FAILURE
        elif record.state == DETAILS:  # of a result that is not recorded
            return None
        else:
            return self.meta_from_decoded(stored) if stored else None

        done = datetime.fromtimestamp(record.finished_at / 1e6, UTC).isoformat()
        meta = {"traceback": None, "children": [], **details}
        return {**meta, "status": state, "result": result, "date_done": done}

    # Waiting

    def wait_for_pending(
        self, result: Any, callback: Any = None, propagate: bool = True, **options: Any
    ) -> Any:
        """Wait for an `AsyncResult`, and return its value or raise its exception."""
        self._ensure_not_eager()
        for _, meta in self.get_many([result.id], **options):
            result._maybe_set_cache(meta)  # noqa: SLF001 - the interface for backends
            if meta["status"] in states.PROPAGATE_STATES and options.get("on_interval"):
                options["on_interval"]()  # as with Redis, the error of a parent takes precedence
        return result.maybe_throw(propagate=propagate, callback=callback)

    def iter_native(self, result: Any, **options: Any) -> Iterator[tuple[str, Any]]:
        """Yield the members of a group as they end; nested groups come last."""
        self._ensure_not_eager()
        members = {member.id for member in result.results}
        waiting: dict[str, list[Any]] = {}
        for task in _tasks_in(result):
            if not task._cache:  # noqa: SLF001
                waiting.setdefault(task.id, []).append(task)
            elif task.id in members:
                yield task.id, task._cache  # noqa: SLF001
        for task_id, meta in self.get_many(waiting, **options):
            for task in waiting[task_id]:
                task._maybe_set_cache(meta)  # noqa: SLF001
            if task_id in members:
                yield task_id, meta
        yield from ((g.id, g.results) for g in result.results if isinstance(g, ResultSet))

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = None,
        on_message: Callable[[Meta], object] | None = None,
        on_interval: Any = None,
        max_iterations: int | None = None,
        **_options: Any,
    ) -> Iterator[tuple[str, Meta]]:
        """Yield the states of tasks as they become ready; `on_message` also gets the others."""
        waiting: dict[str, object] = dict.fromkeys(task_ids)
        pace = _Pace(timeout, interval or 0.5, self._first_pause)
        while True:
            is_due = pace.begin_round()
            for task_id, meta in self._news(waiting, reads_all=is_due or bool(max_iterations)):
                pace.changed = pace.now
                if on_message:
                    on_message(meta)
                if task_id not in waiting:
                    yield task_id, meta

            if not waiting or max_iterations:
                self._first_pause = pace.next_first_pause
                return
            if is_due and on_interval:
                on_interval()
            pace.pause(is_group=len(waiting) > 1)

    def _news(self, waiting: dict[str, object], *, reads_all: bool) -> Iterator[tuple[str, Meta]]:
        """Yield changed states, and remove ready tasks from `waiting`, which has their last states.

        Tasks end roughly in their order, so this stops at a portion without news, unless it
        `reads_all`.
        """
        ids = iter(list(waiting))
        while portion := list(islice(ids, _PORTION)):
            metas = self._metas(portion)
            has_news = False
            for task_id in filter(metas.__contains__, portion):
                meta = metas[task_id]
                if meta["status"] in states.READY_STATES:
                    del waiting[task_id]
                elif waiting[task_id] != (state := (meta["status"], repr(meta["result"]))):
                    waiting[task_id] = state
                else:
                    continue
                has_news = True
                yield task_id, meta

            if not (has_news or reads_all):
                return

    # Groups and chords

    def _save_group(self, group_id: str, result: Any) -> Any:
        self.write(self.entry(_group_id(group_id), states.SUCCESS, result.as_tuple()))
        return result

    def _delete_group(self, group_id: str) -> None:
        self.write(Entry(_group_id(group_id), DELETED))

    def _restore_group(self, group_id: str) -> Meta | None:
        for saved in self.read([_group_id(group_id)]):
            return {
                "result": result_from_tuple(self.value(saved.body, saved.content_type), self.app)
            }
        return None

    def apply_chord(self, header_result_args: Any, _body: Any, **_options: Any) -> None:
        """Save a header with nested groups, since the body receives the results in its shape."""
        if not isinstance(header_result_args[1], _regen):  # a generator must stay lazy
            header = self.app.GroupResult(*header_result_args)
            if any(isinstance(member, GroupResult) for member in header.results):
                header.save(backend=self)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        """Store the number of parts; Celery calls this before it sends the last one."""
        self.write(Entry(f"{chord_id(group_id)}/size", number=SIZED + chord_size))


def _group_id(group_id: str) -> str:
    return f"group-{call_id_of(group_id)}"


def _tasks_in(group: Any) -> Iterator[Any]:
    for member in group.results:
        yield from _tasks_in(member) if isinstance(member, ResultSet) else (member,)
