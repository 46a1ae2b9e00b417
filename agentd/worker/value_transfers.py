"""Fetches large inputs and stores large outputs of calls, in threads that start when needed.

Calls keep their order: an outcome is passed on when its values, and those of all before it, are
stored. While the store is full or unreachable they wait, and their messages stay unacknowledged.

A large value is a file in the worker's folder, and a message carries only its ID. Methods without
an underscore run in the main thread. Threads do the transfers, and report back through the inbox.

- Inputs: `fetch` copies their values from the store to the folder, and `release` ends their use.
- Outputs: the `pass_on` methods copy their values to the store, and then call `then`.
"""

import logging
import threading
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.requests import CallRequest
from agentd.worker.executors.executor import EndedCall
from agentd.worker.executors.value_folder import ValueFolder, delete, ids_of
from agentd.worker.inbox import Inbox
from flowctl.base.failpoints import reach
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.errors import FlowError, Malformed, NotFound, TooLarge
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.messages import Failure
from flowctl.portable.formats.references import MARK, SIGN, full_size, ids_in
from flowctl.services.control import Control
from flowctl.services.values.transfers import RENEWAL, delete_expired

log = logging.getLogger(__name__)

_THREADS = 3
"""For each direction."""
_RETRIES = Backoff(0.2, 5.0)
_CLEAN_EVERY = 60.0
"""Seconds between deletions of expired values, for a scheduler that cannot change their store."""
_KEPT = 64 << 20
"""Bytes of an input up to which its values stay for a moment: the next call may need them, too."""


class ValueTransfers:
    """Used in the main thread; `report` gets why transfers wait, or an empty text."""

    def __init__(
        self,
        control: Control,
        inbox: Inbox,
        folder: Callable[[], ValueFolder],
        report: Callable[[str], None],
    ) -> None:
        self._control = control
        self._inbox = inbox
        self._folder = folder
        self._report = report

        self._fetch_threads = ThreadPoolExecutor(_THREADS)
        self._store_threads = ThreadPoolExecutor(_THREADS)
        self._background = ThreadPoolExecutor(1)
        self._stopping = threading.Event()

        self._fetches: dict[str, Future[None]] = {}
        """The values that are fetched, or being fetched."""
        self._fetch_stops: dict[str, threading.Event] = {}
        """Ends the attempts to fetch a value; for each value in `users` that was requested."""
        self.users: dict[int, tuple[ActiveCall, set[str]]] = {}
        """The calls that have values, by their identity, with the IDs of these."""
        self._requested_calls: set[int] = set()
        self._field_read_stops: dict[int, threading.Event] = {}
        """Ends the attempts to read the fields of a call; by the identity of the call."""

        self._continuations: deque[tuple[Future[Any] | None, Callable[[], None] | None]] = deque()
        """What follows when a transfer, and all before it, are complete."""
        self._storing_yielded: set[tuple[int, str]] = set()
        """The values of streams that are being stored."""

        self._recently_used: set[str] = set()
        """The values of the calls that were released since the last renewal."""
        self._renewal: Future[None] | None = None
        self._renew_at = self._clean_at = 0.0
        self._wait_reasons: dict[int, str] = {}
        """Why each thread waits."""

    def fetch(self, calls: Iterable[ActiveCall]) -> None:
        """Set `fetched` of these calls when executors can read their values; wake the worker."""
        for call in calls:
            is_known = id(call) in self._requested_calls or call.input.content_type == BOUND
            if is_known or not call.needs_values:
                continue
            self._requested_calls.add(id(call))
            ids = self._note_user(call, ids_in(call.input.body))
            for value_id in ids:
                self._start_fetching(value_id)
            self._fetch_threads.submit(
                self._await_input, call, [self._fetches[name] for name in ids]
            )

    def _start_fetching(self, value_id: str) -> None:
        """Fetch a value, unless it is here or the attempts for it continue."""
        file = self._fetches.get(value_id)
        if file and (file.exception() is None if file.done() else value_id in self._fetch_stops):
            return
        stop = self._fetch_stops[value_id] = threading.Event()
        work = partial(self._retry_transfer, ValueFolder.fetch, value_id, stop)
        self._fetches[value_id] = self._fetch_threads.submit(work)

    def _await_input(self, call: ActiveCall, files: Sequence[Future[None]]) -> None:
        """In a thread: wait for the values of a call, check them, and set its `fetched`."""
        fetched: Sequence[bytes] | Failure
        try:
            for file in files:
                file.result()
            fetched = self._retry_transfer(ValueFolder.checked_input, call)
        except Exception as error:  # noqa: BLE001 - else the call would wait forever
            fetched = _failure_of(error)
        self._inbox.post(partial(setattr, call, "fetched", fetched))

    def read_fields(self, calls: Iterable[ActiveCall]) -> None:
        """Add the values of their `unread` fields to these calls, and wake the worker."""
        for call in calls:
            self._note_user(call, ())
            stop = self._field_read_stops[id(call)] = threading.Event()
            self._fetch_threads.submit(self._read_fields, call, stop)

    def _read_fields(self, call: ActiveCall, stop: threading.Event) -> None:
        try:
            fields = self._retry_transfer(ValueFolder.read_fields, call.unread, stop)
        except Exception as error:  # noqa: BLE001 - else the call would wait forever
            fields = _failure_of(error)
        if not stop.is_set():
            self._inbox.post(partial(call.add_fields, fields))

    def pass_on(
        self, ended: Sequence[EndedCall], then: Callable[[Sequence[EndedCall]], None]
    ) -> None:
        """Call `then` with outcomes when their values are stored."""
        writers = []
        for call, outcome in ended:
            has_messages = outcome.outputs or outcome.sends or outcome.retry
            if (has_messages or SIGN in outcome.result.body) and (ids := ids_of(outcome)):
                self._note_user(call, ids)
                self._continue_after(self._store_threads.submit(self._store_outcome, outcome), None)
            if outcome.failure or (self.users and id(call) in self.users):
                writers.append(call.message.id)
        if not (writers or self._continuations):
            then(ended)
            return
        # What they left is deleted before the commit: a retry writes files with the same prefix.
        self._continuations.append((None, partial(self._delete_files, set(), writers)))
        self._continuations.append((None, partial(then, ended)))
        self._run_continuations()

    def pass_on_yielded(self, call: ActiveCall, then: Callable[[], None]) -> None:
        """Call `then` when the values that a stream has yielded so far are stored."""
        assert call.stream is not None
        unstored = call.stream.unstored
        if not unstored:
            then()
            return
        self._note_user(call, ())
        ids = {name for name in unstored if (id(call), name) not in self._storing_yielded}
        if not ids:
            return  # `then` follows an earlier value that is being stored

        def stored() -> None:
            unstored[:] = [name for name in unstored if name not in ids]
            self._storing_yielded -= {(id(call), name) for name in ids}
            self._recently_used |= ids
            then()

        self._storing_yielded |= {(id(call), name) for name in ids}
        store = partial(ValueFolder.store_yielded, stream=call.stream)
        self._continue_after(self._store_threads.submit(self._retry_transfer, store, ids), stored)

    def pass_on_request(self, request: CallRequest, then: Callable[[CallRequest], None]) -> None:
        """Call `then` once a request's large values are stored; refuse it if that fails."""
        if not (ids := request.value_ids()):
            then(request)
            return
        transfer = self._store_threads.submit(self._retry_transfer, ValueFolder.store, ids)

        def stored() -> None:
            self._recently_used.update(ids)
            if error := transfer.exception():
                request.answer({"error": str(error)})
            else:
                then(request)

        self._continue_after(transfer, stored)

    def _store_outcome(self, outcome: CallEnd) -> None:
        try:
            self._retry_transfer(ValueFolder.store_outcome, outcome)
            reach("value.stored")
        except Exception as error:  # noqa: BLE001 - else its message would refer to nothing
            outcome.failure = _failure_of(error)

    def _continue_after(self, transfer: Future[Any], then: Callable[[], None] | None) -> None:
        self._continuations.append((transfer, then))
        transfer.add_done_callback(lambda _: self._inbox.post(self._run_continuations))

    def _run_continuations(self) -> None:
        """Run what follows the transfers that are complete, up to the first that is not."""
        while self._continuations and (
            (first := self._continuations[0][0]) is None or first.done()
        ):
            if then := self._continuations.popleft()[1]:
                then()

    def _retry_transfer(
        self,
        act: Callable[[ValueFolder, Any], Any],
        argument: Any,
        stop: threading.Event | None = None,
    ) -> Any:
        """Repeat a transfer until the store can be used, or `stop` is set."""
        thread = threading.get_ident()
        try:
            for _ in poll(_RETRIES, stop=stop or self._stopping):
                try:
                    return act(self._folder(), argument)
                except NotFound, Malformed, TooLarge:
                    raise
                except (FlowError, OSError) as error:
                    why = filter(None, (str(error), getattr(error, "remedy", "")))
                    self._set_wait_reason(thread, f"calls with large values wait: {'; '.join(why)}")
        finally:
            self._set_wait_reason(thread, "")
        raise InterruptedError("the transfer was given up")

    def _set_wait_reason(self, thread: int, why: str) -> None:
        if self._wait_reasons.get(thread, "") != why:
            self._wait_reasons[thread] = why
            self._inbox.post(lambda: self._report(max(self._wait_reasons.copy().values())))

    def _note_user(self, call: ActiveCall, ids: Collection[str]) -> Collection[str]:
        """Record that a call uses these values; return them."""
        self.users.setdefault(id(call), (call, set()))[1].update(ids)
        return ids

    def release(self, calls: Sequence[ActiveCall]) -> None:
        """Delete the files that only these calls needed, and give up fetching them."""
        large = set[str]()
        waiting = set[str]()
        for call in calls:
            if user := self.users.pop(id(call), None):
                _, ids = user
                self._requested_calls.discard(id(call))
                self._stop_reading(call)
                self._recently_used |= ids
                if full_size(call.input.body) > _KEPT:
                    large |= ids
                waiting |= self._unfinished_fetches(ids)

        if waiting:  # else a store that is gone would occupy the threads forever
            for name in waiting.difference(*(used for _, used in self.users.values())):
                self._fetch_stops.pop(name, threading.Event()).set()
        if large:
            self._delete_files(large, ())

    def _unfinished_fetches(self, ids: set[str]) -> set[str]:
        """Return those of the values that are still being fetched; forget the others' stops."""
        unfinished = set()
        for name in ids & self._fetch_stops.keys():
            if self._fetches[name].done():
                del self._fetch_stops[name]
            else:
                unfinished.add(name)
        return unfinished

    def _stop_reading(self, call: ActiveCall) -> None:
        if stop := self._field_read_stops.pop(id(call), None):
            stop.set()

    def tick(self, now: float, held: Iterable[ActiveCall]) -> None:
        """Report the values that this worker holds; delete the files no call has needed lately."""
        if now < self._renew_at or (self._renewal and not self._renewal.done()):
            return
        self._renew_at = now + RENEWAL / 2

        recent = self._recently_used
        self._recently_used = set()
        if unused := self._fetches.keys() - recent:
            self._delete_files(unused, ())

        recent.update(name for _, name in self._storing_yielded)
        recent.update(*(ids for _, ids in self.users.values()))
        recent.update(*(ids_in(call.input.body) for call in held if MARK in call.input.body))

        if recent:
            self._renewal = self._background.submit(self._control.store.values.mark_used, recent)
            if now >= self._clean_at:
                self._clean_at = now + _CLEAN_EVERY
                self._fetch_threads.submit(delete_expired, self._control)

    def _delete_files(self, ids: set[str], calls: Sequence[str]) -> None:
        """Delete the fetched values among `ids` that no call uses, and the files of `calls`."""
        ids = ids.difference(*(used for _, used in self.users.values()))
        ids = {name for name in ids if name in self._fetches and self._fetches[name].done()}
        for value_id in ids:
            del self._fetches[value_id]
        with suppress(FlowError, OSError):
            if (ids or calls) and (paths := self._folder().withdraw(ids, calls)):
                self._background.submit(delete, paths)

    def close(self) -> None:
        """Give up the transfers that wait; their messages are delivered again."""
        self._continuations.clear()
        for stop in (self._stopping, *self._fetch_stops.values(), *self._field_read_stops.values()):
            stop.set()
        for pool in (self._fetch_threads, self._store_threads, self._background):
            pool.shutdown(wait=False, cancel_futures=True)


def _failure_of(error: Exception) -> Failure:
    if not isinstance(error, FlowError | OSError):
        log.error("a transfer failed", exc_info=error)
    return Failure(type="value", message=str(error))
