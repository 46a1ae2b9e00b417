"""Waits for the events of sockets: with epoll, which is fastest, or else with `selectors`."""

import select
import selectors
import sys
from typing import Protocol

# The values of epoll.
READ = 0x01
WRITE = 0x04
ERROR = 0x08
HANG_UP = 0x10

_TO_SELECTOR = ((READ, selectors.EVENT_READ), (WRITE, selectors.EVENT_WRITE))
_FROM_SELECTOR = tuple((selector_flag, ours) for ours, selector_flag in _TO_SELECTOR)


class Poller(Protocol):
    """The methods of `select.epoll`."""

    def register(self, number: int, events: int, /) -> None:
        """Wait for the events of a descriptor."""

    def modify(self, number: int, events: int, /) -> None:
        """Change the events of a descriptor."""

    def unregister(self, number: int, /) -> None:
        """Ignore a descriptor."""

    def poll(self, seconds: float, /) -> list[tuple[int, int]]:
        """Return descriptors with their events, after waiting for one."""

    def close(self) -> None:
        """Release the resources."""


class EventSelector:
    """A `Poller` without epoll, which gevent and eventlet delete, too.

    Changes apply from the next `poll` on.
    """

    def __init__(self) -> None:
        self._selector = new_selector()

    def register(self, number: int, events: int) -> None:
        """Wait for the events of a descriptor."""
        self._selector.register(number, _convert(events, _TO_SELECTOR))

    def modify(self, number: int, events: int) -> None:
        """Change the events of a descriptor."""
        self._selector.modify(number, _convert(events, _TO_SELECTOR))

    def unregister(self, number: int) -> None:
        """Ignore a descriptor."""
        self._selector.unregister(number)

    def poll(self, seconds: float) -> list[tuple[int, int]]:
        """Return descriptors with their events, after waiting for one."""
        ready = self._selector.select(seconds)
        return [(key.fd, _convert(events, _FROM_SELECTOR)) for key, events in ready]

    def close(self) -> None:
        """Release the resources."""
        self._selector.close()


def new_poller() -> Poller:
    """Return the fastest poller of this process."""
    if sys.platform == "linux" and hasattr(select, "epoll"):
        return select.epoll()
    return EventSelector()


def new_selector() -> selectors.BaseSelector:
    """Return a selector that a forked child can drop; on Windows it takes only sockets."""
    # A child does not inherit a kqueue.
    if sys.platform == "darwin":
        selector: selectors.BaseSelector = getattr(
            selectors, "PollSelector", selectors.SelectSelector
        )()
    else:
        selector = selectors.DefaultSelector()
    return selector


def _convert(events: int, table: tuple[tuple[int, int], ...]) -> int:
    """Translate event flags with a table of (source flag, target flag)."""
    return sum(meaning for event, meaning in table if events & event)
