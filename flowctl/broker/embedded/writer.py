"""The thread of an embedded broker that writes; it groups pending jobs into transactions.

Syncing a commit to disk takes longer than its statements, so all jobs that arrive during a commit
go into the next one. Reservations and acks do not wait for the sync: they survive the death
of any process, and are synced after at most `sync_delay` seconds. A power cut may undo them, and
the messages are redelivered, flagged (`sessions.py`).

A job that raises a `FlowError` keeps its changes, for example a publish in which some messages are
refused. Any other exception rolls the transaction back.
"""

import logging
import os
import sqlite3
import threading
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Any

from flowctl.base.clock import Clock, time_left
from flowctl.base.system.write_lock import Gate
from flowctl.broker.embedded.file import (
    BUSY,
    FileUser,
    inode,
    is_busy,
    open_log,
    translate_errors,
)
from flowctl.broker.embedded.rows import Transaction
from flowctl.broker.embedded.sessions import SessionWaker, sessions_folder, sessions_to_wake
from flowctl.errors import BrokerUnavailable, FlowError, Unsynced

MAX_JOBS = 64
"""Maximum jobs in one transaction, so that other processes get their turn."""
SYNC_DELAY = 0.05
"""Maximum seconds that reservations and acks stay unsynced."""
RECORDED_SYNC_DELAY = 1.0
"""The same while no call would run again for that (`Window.is_recorded`)."""
TIMEOUT = 30.0
"""Default timeout of a job in seconds."""
RETRY_DELAY = 0.5
"""Seconds before a job without deadline is retried."""

_log = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class Job:
    """A function to run inside a transaction."""

    work: Callable[[Transaction], Any]
    deadline: float
    """`clock.monotonic()` after which the caller stops waiting; `inf`: it must run eventually."""
    future: Future[Any]
    sync: bool
    """Whether the future waits until it is synced to disk."""
    result: Any = None
    error: Exception | None = None

    def complete(self) -> None:
        """Complete the future."""
        if self.error is not None:
            self.future.set_exception(self.error)
        else:
            self.future.set_result(self.result)


class Writer(FileUser):
    """Runs jobs in transactions, in the order of submission."""

    def __init__(self, path: Path, clock: Clock, name: str) -> None:
        super().__init__(path)
        self._clock = clock
        self._jobs: deque[Job] = deque()
        self._changed = threading.Condition()
        self._closing = False

        self._log = -1
        """The descriptor of the write-ahead log; -1 while it is not open."""
        self._unsynced_since: float | None = None
        """Time of the first commit that is not synced yet."""
        self.sync_delay = SYNC_DELAY

        self._thread = threading.Thread(target=self._run, name=f"{name}-writer", daemon=True)
        self._started = False
        self._current: list[Job] = []
        self._doing: Job | None = None
        """The job that runs now; after an error outside a job it is None, and all jobs fail."""

        self._waker = SessionWaker()
        self._gate = Gate(sessions_folder(path))
        self.reserve_messages: Callable[[Transaction], None] = _reserve_nothing
        """Called at the end of every transaction to reserve messages for the consumers."""

    def submit[T](
        self, work: Callable[[Transaction], T], timeout: float = inf, *, sync: bool = True
    ) -> Future[T]:
        """Run `work` in the next transaction; if it raises a FlowError, the future gets it."""
        future: Future[T] = Future()
        job = Job(work, self._clock.monotonic() + timeout, future, sync)
        with self._changed:
            if self._closing:
                raise BrokerUnavailable(f"embedded broker {self._path} was closed")
            if not self._started:
                self._started = True
                self._thread.start()
            self._jobs.append(job)
            self._changed.notify()
        return future

    def call[T](self, work: Callable[[Transaction], T], timeout: float = TIMEOUT) -> T:
        """Run `work` in the next transaction and return its result.

        Raises:
            BrokerUnavailable: that did not happen in time.
        """
        timeout = time_left(timeout)
        future = self.submit(work, timeout)
        try:
            return future.result(timeout + 1.0)
        except TimeoutError as error:
            future.cancel()
            raise BrokerUnavailable(
                f"embedded broker {self._path} did not answer within {timeout:g} s"
            ) from error

    def run_if_idle(self, work: Callable[[Transaction], object], timeout: float = BUSY) -> None:
        """Run `work` without a sync, in this thread if the writer is idle.

        That saves two wake-ups. Only for work that may overtake submitted jobs. If other processes
        write for more than `timeout` seconds, the work is left to the writer.
        """
        is_idle = self._started and not (self._jobs or self._closing)
        if not is_idle or not self.at_work.acquire(blocking=False):
            self.submit(work, sync=False)
            return

        try:
            was_synced = self._unsynced_since is None
            job = Job(work, inf, Future(), sync=False)
            _start(job)
            if not self._closing:  # else the file may be closed for good
                self._commit([job], timeout)
        finally:
            self.at_work.release()

        if was_synced or self._jobs:  # the thread has to sync later, or to repeat the job
            with self._changed:
                self._changed.notify()

    def close(self) -> None:
        """Run the submitted jobs as far as possible, and end the thread."""
        with self._changed:
            self._closing = True
            self._changed.notify()
        if self._started:
            self._thread.join()
            self._gate.close()
        self._waker.close()

    def before_fork(self) -> None:
        """Close the file after the present transaction."""
        super().before_fork()
        if self._is_paused:
            self._gate.close()

    def disconnect(self) -> None:
        """Close the file; the next transaction opens it again."""
        if self._unsynced_since is not None:
            self._sync_pending()
        super().disconnect()
        if self._log >= 0:
            os.close(self._log)
            self._log = -1

    def _run(self) -> None:
        try:
            while (jobs := self._next()) is not None:
                with self.at_work:
                    if jobs:
                        self._commit(jobs)
                    else:
                        self._sync_pending()
        finally:
            with self.at_work:
                self.disconnect()
            # Also after an unexpected error: no caller may wait for a thread that has ended.
            with self._changed:
                self._closing = True
            error = BrokerUnavailable(f"embedded broker {self._path} was closed")
            _fail([*self._current, *self._jobs], error)

    def _next(self) -> list[Job] | None:
        """Return the next jobs; an empty list: sync the disk; None: end the thread."""
        with self._changed:
            while not self._jobs:
                if self._closing:
                    return None
                if not self._changed.wait(self._seconds_until_sync()):
                    return []
            jobs = [self._jobs.popleft() for _ in range(min(MAX_JOBS, len(self._jobs)))]
        return [job for job in jobs if job.future.running() or _start(job)]

    def _commit(self, jobs: list[Job], timeout: float = BUSY) -> None:
        self._current = jobs
        try:
            with translate_errors(self._path):
                self._transact(jobs, timeout)
        except BrokerUnavailable as error:
            self._give_up(jobs, error)
            return
        except Exception as error:  # noqa: BLE001 - reported to the caller; other jobs continue
            self._isolate_failure(jobs, error)
            return
        self._current = []
        for job in jobs:
            job.complete()

    def _transact(self, jobs: list[Job], timeout: float) -> None:
        self._doing = None
        self._gate.enter(timeout)
        try:
            tx, waiting = self._write(jobs)
        finally:
            self._gate.leave()
        # From here on others can write and see the changes; callers are notified after the sync.
        self._waker.ring(waiting)
        for act in tx.after:
            act()
        try:
            with translate_errors(self._path):
                self._sync(jobs)
        except BrokerUnavailable as error:
            raise Unsynced(error.message, remedy=error.remedy) from error.__cause__

    def _write(self, jobs: list[Job]) -> tuple[Transaction, list[int]]:
        """Run jobs in one transaction; return it, and the sessions to wake."""
        connection = self._begin()
        tx = Transaction(connection, self._clock.now().timestamp(), self._clock.monotonic())
        try:
            for self._doing in jobs:
                if tx.uptime < self._doing.deadline:
                    _do(self._doing, tx)
                else:
                    # The caller has been told that the job failed, so it must not run any more.
                    self._doing.error = BrokerUnavailable(f"embedded broker {self._path} is busy")
            self._doing = None

            # `reserve_messages` chooses queues by their counters, and changes these again.
            tx.flush()
            self.reserve_messages(tx)
            tx.flush()
            waiting = sessions_to_wake(tx)
            connection.execute("COMMIT")
        finally:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
        return tx, waiting

    def _seconds_until_sync(self) -> float | None:
        """Return the seconds until a sync is due; None if everything is synced."""
        if self._unsynced_since is None:
            return None
        return max(0.0, self._unsynced_since + self.sync_delay - self._clock.monotonic())

    def _sync(self, jobs: list[Job]) -> None:
        if self._unsynced_since is None:
            self._unsynced_since = self._clock.monotonic()
        if any(job.sync for job in jobs) or self._seconds_until_sync() == 0.0:
            self._flush()

    def _flush(self) -> None:
        if self._log < 0:
            self._log = open_log(self._path)
        os.fdatasync(self._log)
        self._unsynced_since = None

    def _sync_pending(self) -> None:
        """Sync commits that no caller waits for, when there is no other work."""
        try:
            with translate_errors(self._path):
                self._flush()
        except BrokerUnavailable as error:
            _log.warning("%s", error)
            self._unsynced_since = None

    def _begin(self) -> sqlite3.Connection:
        connection = self._connect()
        connection.execute("BEGIN IMMEDIATE")
        if inode(self._path) != self._inode:
            # The file was removed or replaced: other processes would not see our writes.
            connection.execute("ROLLBACK")
            self.disconnect()
            return self._begin()
        return connection

    def _isolate_failure(self, jobs: list[Job], error: Exception) -> None:
        """Fail the job that raised an error and repeat the others; nothing is half done."""
        _log.error("an operation on %s failed: %r", self._path, error)
        suspects = [job for job in jobs if self._doing in (job, None)]
        self._current = []
        self._doing = None
        _fail(suspects, error)
        with self._changed:
            self._jobs.extendleft(job for job in reversed(jobs) if job not in suspects)

    def _give_up(self, jobs: list[Job], error: BrokerUnavailable) -> None:
        """Fail jobs that cannot be done; those that can still be done stay first in the queue."""
        busy = is_busy(error.__cause__)
        now = self._clock.monotonic()
        kept = [job for job in jobs if job.deadline == inf or (busy and now < job.deadline)]
        self._current = []
        _fail([job for job in jobs if job not in kept], error)
        with self._changed:
            if self._closing:
                _fail(kept, error)
                return
            self._jobs.extendleft(reversed(kept))
            if kept and not busy:
                self._changed.wait(RETRY_DELAY)


def _reserve_nothing(tx: Transaction) -> None:
    """Reserve nothing: this process has no consumers."""


def _start(job: Job) -> bool:
    """Mark a job as running; return False if it was cancelled."""
    return job.future.set_running_or_notify_cancel()


def _do(job: Job, tx: Transaction) -> None:
    """Run a job, and store its result or its `FlowError`."""
    job.result = job.error = None
    try:
        job.result = job.work(tx)
    except FlowError as error:
        job.error = error


def _fail(jobs: Iterable[Job], error: Exception) -> None:
    for job in jobs:
        if job.future.running() or _start(job):
            job.error = error
            job.complete()
