"""The pool of threads: a failed job is reported, and the thread runs the next one."""

import gc
import queue
import weakref
from contextlib import nullcontext

from flowctl.services.control import Control
from flowctl.tui.core.background_reads import ThreadPool
from tests.support.inbox import until
from tests.support.screen import TIMEOUT, Home


def test_a_thread_runs_the_next_job_after_a_failed_one(home: Home) -> None:
    threads = ThreadPool(lambda: nullcontext(home.control))
    results: queue.SimpleQueue[str] = queue.SimpleQueue()

    def fails(_control: Control) -> None:
        raise ZeroDivisionError("nothing is divided by nothing")

    for _ in range(3):
        threads.submit(fails, lambda error: results.put(error.message))
        assert "ZeroDivisionError" in results.get(timeout=TIMEOUT)
        threads.submit(lambda control: results.put(control.settings.state))
        assert results.get(timeout=TIMEOUT) == home.settings.state
    threads.close()


class Rows:
    """What a view shows."""


def test_an_idle_thread_keeps_no_reference_to_its_last_job(home: Home) -> None:
    threads = ThreadPool(lambda: nullcontext(home.control))
    rows = Rows()
    seen, results = weakref.ref(rows), queue.SimpleQueue[Rows]()
    threads.submit(lambda _control, rows=rows: results.put(rows))  # type: ignore[misc]
    del rows
    assert isinstance(results.get(timeout=TIMEOUT), Rows)
    until(lambda: gc.collect() >= 0 and seen() is None)
    threads.close()
