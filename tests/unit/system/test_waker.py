import select
import threading
from contextlib import closing

from flowctl.base.system.waker import Waker


def is_readable(waker: Waker, timeout: float = 0.0) -> bool:
    poller = select.poll()
    poller.register(waker, select.POLLIN)
    return bool(poller.poll(1000 * timeout))


def test_it_is_readable_from_a_wake_until_it_is_drained() -> None:
    with closing(Waker()) as waker:
        assert not is_readable(waker)
        threading.Thread(target=waker.wake).start()
        assert is_readable(waker, 60.0)
        waker.drain()
        assert not is_readable(waker)


def test_waking_neither_blocks_when_it_is_full_nor_fails_when_it_is_closed() -> None:
    with closing(Waker()) as waker:
        for _ in range(10_000):
            waker.wake()
        assert is_readable(waker)
    waker.wake()
