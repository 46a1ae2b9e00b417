"""The event loop on which pika runs: one thread at a time handles events, timers and calls.

Only the thread with the `LoopLock` may use the loop and its connections. While the loop waits for
events, other threads borrow the lock and send their messages themselves.
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from heapq import heapify, heappop, heappush
from itertools import count

from flowctl.base.clock import SystemClock
from flowctl.base.system import descriptor_events
from flowctl.base.system.loop_lock import LoopLock
from flowctl.base.system.waker import Waker

LONGEST = 5.0
"""Maximum seconds of one wait for events."""
MAX_CANCELLED = 1000
"""Cancelled timers that may stay in the heap."""
_FAILED = descriptor_events.ERROR | descriptor_events.HANG_UP


class LoopTimer:
    """A callback for later; None once it ran or was cancelled."""

    __slots__ = ("callback",)

    def __init__(self, callback: Callable[[], object]) -> None:
        self.callback: Callable[[], object] | None = callback


class IOLoop:
    """The interface `AbstractSelectorIOLoop` of pika, and `call`."""

    READ, WRITE, ERROR = descriptor_events.READ, descriptor_events.WRITE, descriptor_events.ERROR

    def __init__(self) -> None:
        self._clock = SystemClock()
        self._epoll = descriptor_events.new_poller()
        self._sees_changes = not isinstance(self._epoll, descriptor_events.EventSelector)
        """Whether a thread that waits for events sees what others register meanwhile."""
        self._waker = Waker()
        self._handlers: dict[int, tuple[Callable[[int, int], object], int]] = {}
        """Handler and awaited events by descriptor."""
        self._callbacks: deque[Callable[[], object]] = deque()
        self._timers: list[tuple[float, int, LoopTimer]] = []
        self._numbers = count()
        self._cancelled = 0
        self._loop_lock = LoopLock(self._waker.wake)
        self._is_stopping = False
        self.add_handler(self._waker.fileno(), self._on_wake, self.READ)

    @property
    def descriptors(self) -> set[int]:
        """The descriptors of all connections."""
        return self._handlers.keys() - {self._waker.fileno()}

    @property
    def is_mine(self) -> bool:
        """Whether the calling thread has the lock, and so must not wait for the loop."""
        return self._loop_lock.is_mine

    def call(self, act: Callable[[], object]) -> None:
        """Run `act` now if the loop waits for events, else soon in its thread; thread-safe.

        Its exceptions are raised in the thread of the loop, which ends `start`.
        """
        if self._callbacks or not self._loop_lock.borrow(partial(self._act, act)):
            self.add_callback(act)

    def _act(self, act: Callable[[], object]) -> None:
        act()
        if self._callbacks or self._loop_lock.lasts_beyond(self._next_timer()):
            self._waker.wake()

    def add_callback(self, callback: Callable[[], object]) -> None:
        """Run `callback` soon in the thread of the loop; thread-safe."""
        self._callbacks.append(callback)
        if not self.is_mine:
            self._waker.wake()

    def start(self) -> None:
        """Run until `stop`, or until a callback raises; it may be started again after that."""
        self._loop_lock.take()
        try:
            while not self._is_stopping:
                self._run_once()
        finally:
            self._is_stopping = False
            self._loop_lock.give()

    def stop(self) -> None:
        """End `start` after the present pass of the loop."""
        self._is_stopping = True
        self._waker.wake()

    def close(self) -> None:
        """Release all resources; later calls have no effect."""
        # The descriptors are free for others, and a fork severs `descriptors`.
        self._handlers.clear()
        self._epoll.close()
        self._waker.close()

    def abandon(self) -> None:
        """Run nothing any more: a forked child does not have the thread of the loop."""
        self._loop_lock = LoopLock(self._waker.wake)
        self._handlers.clear()  # as in `close`: the child may fork, too
        self._waker.close()

    def call_later(self, delay: float, callback: Callable[[], object]) -> LoopTimer:
        """Run `callback` after `delay` seconds; only in a thread that has the lock."""
        timer = LoopTimer(callback)
        heappush(self._timers, (self._clock.monotonic() + delay, next(self._numbers), timer))
        return timer

    def remove_timeout(self, timer: LoopTimer) -> None:
        """Cancel a timer."""
        if timer.callback is None:
            return
        timer.callback = None
        self._cancelled += 1
        while self._timers and self._timers[0][2].callback is None:  # it would wake the loop
            heappop(self._timers)
            self._cancelled -= 1

        if self._cancelled > max(MAX_CANCELLED, len(self._timers) // 2):
            self._timers = [entry for entry in self._timers if entry[2].callback is not None]
            heapify(self._timers)
            self._cancelled = 0

    def add_handler(self, number: int, handler: Callable[[int, int], object], events: int) -> None:
        """Call `handler` with the descriptor and its events from now on."""
        self._handlers[number] = handler, events
        self._epoll.register(number, events)

    def update_handler(self, number: int, events: int) -> None:
        """Change the events of a descriptor."""
        self._handlers[number] = self._handlers[number][0], events
        self._epoll.modify(number, events)

    def remove_handler(self, number: int) -> None:
        """Ignore a descriptor from now on."""
        del self._handlers[number]
        with suppress(OSError):  # it was closed
            self._epoll.unregister(number)

    def _run_once(self) -> None:
        for number, events in self._wait():
            # An earlier handler may have changed what is awaited.
            handler, awaited = self._handlers.get(number, (None, 0))
            if events & _FAILED:
                events = awaited  # the next read or write raises the error
            if handler is not None and events & awaited:
                handler(number, events & awaited)

        for _ in range(len(self._callbacks)):
            self._callbacks.popleft()()

        now = self._clock.monotonic()
        while self._next_timer() <= now:
            timer = heappop(self._timers)[2]
            callback = timer.callback
            timer.callback = None
            if callback is None:
                self._cancelled -= 1
            else:
                callback()

    def _wait(self) -> list[tuple[int, int]]:
        """Return the next events; other threads may act meanwhile."""
        now = self._clock.monotonic()
        until = now if self._callbacks else min(now + LONGEST, self._next_timer())
        wait = partial(self._epoll.poll, max(0.0, until - now))
        return self._loop_lock.lend(wait, until if self._sees_changes else 0.0)

    def _next_timer(self) -> float:
        return self._timers[0][0] if self._timers else float("inf")

    def _on_wake(self, _number: int, _events: int) -> None:
        self._waker.drain()
