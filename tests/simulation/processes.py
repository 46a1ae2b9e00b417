"""Runs jobs in child processes, and ends them on time. A pool could not end one job, or report whose process has died."""

import multiprocessing
import signal
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from multiprocessing.connection import Connection, wait

from tests.simulation.course import Outcome
from tests.simulation.graph import Flow
from tests.simulation.laws import Violation

MOST_SILENCE = 300.0
"""Seconds without an outcome after which a job counts as blocked."""
GRACE = 10.0
"""Seconds in which a child may delete its files and end its daemons."""
_MOST_JOBS = 500
"""The modules of finished flows stay in a process, so it is replaced after so many."""


@dataclass
class Job:
    kind: str
    seed: int
    work: Callable[[], Iterator[Outcome]]
    """It is pickled."""
    outcomes: list[Outcome] = field(default_factory=list)
    seconds: float = 0.0
    is_finished: bool = False
    """False if the time was over first."""

    def fail(self, law: str, detail: str) -> None:
        self.outcomes.append(Outcome(Flow(self.seed), violations=[Violation(law, detail)]))
        self.is_finished = True


def run(jobs: Iterator[Job], processes: int, is_over: Callable[[], bool]) -> Iterator[Job]:
    """Yield each job when it has finished, and at the end those that have not."""
    children: list[_Child] = []
    try:
        while not is_over():
            children += [_Child() for _ in range(processes - len(children))]
            for child in children:
                if not child.job and (job := next(jobs, None)):
                    child.begin(job)
            if not (busy := [child for child in children if child.job]):
                break
            wait([child.connection for child in busy], timeout=0.2)
            yield from filter(None, (child.finished_job() for child in busy))
            spent = [child for child in children if child.is_spent]
            children = [child for child in children if child not in spent]
            _stop(spent)
    finally:
        _stop(children)
    yield from (child.job for child in children if child.job)


def _stop(children: list[_Child]) -> None:
    for child in children:
        child.process.terminate()
    end = time.monotonic() + GRACE
    for child in children:
        child.process.join(max(end - time.monotonic(), 0))
        child.process.kill()
        child.process.join()
        child.connection.close()


class _Child:
    def __init__(self) -> None:
        self.job: Job | None = None
        self.is_spent = False
        self.connection, own = multiprocessing.Pipe()
        forking = multiprocessing.get_context("fork")
        self.process = forking.Process(target=_serve, args=(own, self.connection))
        self.process.start()
        own.close()
        self._jobs = 0

    def begin(self, job: Job) -> None:
        self.job = job
        self._jobs += 1
        self._began = self._last_outcome = time.monotonic()
        self.connection.send(job.work)

    def finished_job(self) -> Job | None:
        """Receive the new outcomes; return the job if there will be no more."""
        job = self.job
        job.seconds = time.monotonic() - self._began
        try:
            while not job.is_finished and self.connection.poll():
                self._receive(self.connection.recv())
        except EOFError, ConnectionError:
            self.is_spent = True
            self.process.join(GRACE)
            job.fail("process has died", f"exit code {self.process.exitcode}")
        if not job.is_finished and time.monotonic() - self._last_outcome > MOST_SILENCE:
            self.is_spent = True
            job.fail("flow is blocked", f"no outcome for {MOST_SILENCE:.0f} s")
        if not job.is_finished:
            return None
        self.is_spent |= self._jobs == _MOST_JOBS
        self.job = None
        return job

    def _receive(self, message: Outcome | Violation | None) -> None:
        self._last_outcome = time.monotonic()
        if isinstance(message, Outcome):
            self.job.outcomes.append(message)
        elif message:
            self.job.fail(*message)
        else:
            self.job.is_finished = True


def _serve(connection: Connection, of_parent: Connection) -> None:
    of_parent.close()
    # Ctrl-C is for the parent. Daemons would inherit SIG_IGN.
    signal.signal(signal.SIGINT, lambda *_: None)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(EOFError, ConnectionError, KeyboardInterrupt):
        while True:
            work = connection.recv()
            try:
                for outcome in work():
                    connection.send(outcome)
            except Exception as error:  # noqa: BLE001 - it is reported with its seed
                law = f"exception ({type(error).__name__})"
                connection.send(Violation(law, traceback.format_exc(limit=-5)))
            else:
                connection.send(None)
