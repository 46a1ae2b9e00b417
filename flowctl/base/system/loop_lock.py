"""Lets other threads do the work of an event loop while its thread waits.

The thread that runs an event loop, such as the main thread of a worker, owns a `LoopLock`. Only the
thread with the lock may use the state of the loop. While the owner waits for events, it lends the
lock. Another thread can then borrow the lock and run its work itself, which is faster than waking
the owner.
"""

from collections.abc import Callable
from signal import getsignal, valid_signals
from threading import Lock, get_ident
from traceback import walk_tb

LATENESS = 0.005
"""Seconds by which the owner may wake up too late; less than that is not worth a wake-up."""


class LoopLock:
    """Lets one thread act at a time: the owner, and others while it waits.

    The owner calls `take` first.

    `wake` must end the waiting of the owner.
    """

    def __init__(self, wake: Callable[[], object]) -> None:
        self._wake = wake
        self._lock = Lock()
        self._thread = 0
        """The thread that has the lock; 0 if none has it."""
        self._until = 0.0
        """Time at which the owner wakes up without events; 0 if it does not wait."""
        self._error: BaseException | None = None
        """What an act raised; until the owner has raised it, nobody else may act."""

    @property
    def is_mine(self) -> bool:
        """Whether the calling thread has the lock."""
        return self._thread == get_ident()

    def take(self) -> None:
        """Wait for the lock."""
        self._lock.acquire()
        self._thread = get_ident()

    def give(self) -> None:
        """Release the lock."""
        self._thread = 0
        self._lock.release()

    def lasts_beyond(self, moment: float) -> bool:
        """Return whether the owner waits, and would miss something at this time."""
        return self._until > moment + LATENESS

    def lend[T](self, wait: Callable[[], T], until: float) -> T:
        """Return the result of `wait`; let others act meanwhile, at the latest until `until`.

        If `until` is 0, nobody may act. Raises what the others raised.
        """
        self._until = until
        self.give()
        try:
            events = wait()
        finally:
            self._until = 0.0  # first: others must not delay the owner any further
            self.take()
        error = self._error
        self._error = None
        if error is not None:
            raise error
        return events

    def borrow(self, act: Callable[[], object]) -> bool:
        """Run `act` in the calling thread if the owner waits; else return False.

        Its exceptions are raised in the thread of the owner. Those that the calling program causes
        are raised here.
        """
        if not self._until or not self._lock.acquire(blocking=False):
            return False

        try:
            self._thread = get_ident()
            if not self._until or self._error is not None:  # changed before the lock was acquired
                return False
            act()
        except BaseException as error:
            is_interrupted = _is_from_caller(error)
            # What the act changed may be incomplete.
            self._error = (
                InterruptedError("an act of another thread was interrupted")
                if is_interrupted
                else error
            )
            self._wake()
            if is_interrupted:
                raise
        finally:
            # Not `give`: a signal handler may raise an exception at the start of each function.
            self._thread = 0
            self._lock.release()
        return True


def _is_from_caller(error: BaseException) -> bool:
    """Return whether the calling program caused an exception, by a signal handler or recursion."""
    if isinstance(error, RecursionError) or not isinstance(error, Exception):
        return True
    handlers = {getattr(getsignal(number), "__code__", None) for number in valid_signals()}
    return any(frame.f_code in handlers for frame, _ in walk_tb(error.__traceback__))
