import inspect
import re
import threading
from datetime import datetime, timedelta, tzinfo
from queue import SimpleQueue

import pytest
from apscheduler.events import EVENT_JOB_MAX_INSTANCES
from apscheduler.schedulers import base
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.triggers.base import BaseTrigger

from schedulerd.timer import PeriodicJobs
from tests.support.cluster import until
from tests.support.inbox import TIMEOUT


def test_jobs_repeat_in_their_threads_until_stopped():
    timer = PeriodicJobs(("a", "b"))
    seen: dict[str, set[int]] = {"a": set(), "b": set()}
    twice = threading.Barrier(3)

    def act(name: str) -> None:
        seen[name].add(threading.get_ident())
        twice.wait(TIMEOUT)

    timer.every(0.01, lambda: act("a"), thread="a")
    timer.every(0.01, lambda: act("b"), thread="b")
    timer.start()
    twice.wait(TIMEOUT)
    twice.wait(TIMEOUT)
    twice.abort()
    timer.stop()
    assert len(seen["a"]) == len(seen["b"]) == 1
    assert seen["a"].isdisjoint(seen["b"])


def test_jobs_due_together_share_one_due_time() -> None:
    timer = PeriodicJobs(("a",))
    for seconds in (0.5, 1.0, 2.0, 5.0, 60.0):
        timer.every(seconds, lambda: None, thread="a")
    timer.start()
    due = [job.next_run_time.timestamp() for job in timer._scheduler.get_jobs()]
    timer.stop()
    assert len(due) == 5
    assert all(moment % 0.5 < 0.001 for moment in due), due


@pytest.mark.slow
@pytest.mark.parametrize("jump", [timedelta(hours=-1), timedelta(days=3650)])
def test_changing_the_system_clock_does_not_stop_timers(
    monkeypatch: pytest.MonkeyPatch, jump: timedelta
) -> None:
    class Calendar(datetime):
        shift = timedelta()

        @classmethod
        def now(cls, tz: tzinfo | None = None) -> datetime:
            return datetime.now(tz) + cls.shift

    monkeypatch.setattr(base, "datetime", Calendar)
    monkeypatch.setattr("flowctl.base.clock.datetime", Calendar)
    timer = PeriodicJobs(("a",))
    calls: SimpleQueue[None] = SimpleQueue()
    timer.every(0.05, lambda: calls.put(None), thread="a")
    timer.start()
    calls.get(timeout=60)
    Calendar.shift = jump
    for _ in range(5):
        calls.get(timeout=60)
    timer.stop()


def test_skipped_run_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    timer, going, left_out = PeriodicJobs(("a",)), threading.Event(), threading.Event()
    timer._scheduler.add_listener(lambda _event: left_out.set(), EVENT_JOB_MAX_INSTANCES)
    timer.every(0.01, lambda: going.wait(TIMEOUT), thread="a")
    timer.start()
    assert left_out.wait(TIMEOUT)
    going.set()
    timer.stop()
    assert caplog.records == []


def test_alarm_fires_on_schedule_or_wakeup_despite_errors(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("schedulerd.timer.RETRY_DELAY", 0.01)
    calls: SimpleQueue[int] = SimpleQueue()
    rests = iter((0.01, 1000.0))

    def act() -> float:
        calls.put(threading.get_ident())
        return next(rests)  # nothing is left for the third call, which fails

    timer = PeriodicJobs(())
    alarm = timer.alarm(act, thread="a")
    timer.start()
    seen = [calls.get(timeout=TIMEOUT), calls.get(timeout=TIMEOUT)]
    alarm.wake()
    seen += [calls.get(timeout=TIMEOUT), calls.get(timeout=TIMEOUT)]
    timer.stop()
    assert len(set(seen)) == 1
    assert "a failed" in caplog.text


def test_alarm_woken_during_its_callback_fires_once_more() -> None:
    calls: SimpleQueue[None] = SimpleQueue()
    timer = PeriodicJobs(())

    def act() -> float:
        if calls.empty():
            alarm.wake()
        calls.put(None)
        return 1000.0

    alarm = timer.alarm(act, thread="a")
    timer.start()
    until(lambda: calls.qsize() == 2, "another call")
    timer.stop()
    assert calls.qsize() == 2


def test_no_private_part_of_apscheduler_is_used_or_overridden() -> None:
    names = {*dir(BackgroundScheduler), *dir(BaseTrigger)}
    private = {name for name in names if name.startswith("_") and not name.endswith("__")}
    assert (
        private & set(re.findall(r"\w+", inspect.getsource(inspect.getmodule(PeriodicJobs))))
        == set()
    )
