import threading

from flowctl.base.clock import SystemClock
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll


class SimulatedTime(threading.Event, SystemClock):
    """A stop event that is never set, and a clock that advances by its waits."""

    def __init__(self) -> None:
        super().__init__()
        self.pauses: list[float] = []

    def wait(self, timeout: float | None = None) -> bool:
        self.pauses.append(timeout)
        return False

    def monotonic(self) -> float:
        return 100.0 + sum(self.pauses)


def test_the_first_attempt_is_at_once_and_the_last_at_the_timeout() -> None:
    time = SimulatedTime()
    assert list(poll(Backoff(1.0, 4.0), timeout=12.0, stop=time, clock=time)) == [
        0,
        1,
        3,
        7,
        11,
        12,
    ]


def test_a_timeout_of_zero_allows_one_attempt() -> None:
    assert list(poll(3600.0, timeout=0.0)) == [0.0]


def test_no_pause_follows_the_last_attempt() -> None:
    time = SimulatedTime()
    assert list(poll(2.0, attempts=3, stop=time, clock=time)) == [0, 2, 4]
    assert time.pauses == [2.0, 2.0]


def test_jitter_shortens_pauses_by_at_most_its_share() -> None:
    time = SimulatedTime()
    list(poll(8.0, attempts=200, jitter=0.25, stop=time, clock=time))
    assert 6.0 <= min(time.pauses) < max(time.pauses) <= 8.0


def test_another_thread_stops_a_pause() -> None:
    stop = threading.Event()
    attempts = poll(3600.0, stop=stop)
    next(attempts)
    threading.Thread(target=stop.set).start()
    assert list(attempts) == []
