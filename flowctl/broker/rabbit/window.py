"""Bookkeeping of unconfirmed publishes. Pure.

The caller owns the channel, so every order of confirms can be tested without a broker.
"""

from collections.abc import Callable


class UnconfirmedPublishes[T]:
    """Messages sent on one channel in confirm mode, by publish number."""

    def __init__(self, limit: int, size_limit: int) -> None:
        self._limit = limit
        self._size_limit = size_limit
        self._items: dict[int, tuple[T, int]] = {}
        self._size = 0
        self._next = 1

    def __len__(self) -> int:
        return len(self._items)

    def room(self, size: int) -> bool:
        """Return whether a message of `size` bytes may be sent; the first always may."""
        if not self._items:
            return True
        return len(self._items) < self._limit and self._size + size <= self._size_limit

    def add(self, item: T, size: int) -> None:
        """Record that `item` was the next publish of the channel."""
        self._items[self._next] = (item, size)
        self._size += size
        self._next += 1

    def pop_confirmed(self, number: int, multiple: bool) -> list[T]:
        """Remove and return the messages of a confirm or refusal."""
        numbers = [number]
        if multiple:
            numbers = [n for n in self._items if n <= number]
        return [item for n in numbers if (item := self._pop(n)) is not None]

    def first(self, matches: Callable[[T], bool]) -> T | None:
        """Return the oldest message for which `matches` is true, without removing it."""
        return next((item for item, _ in self._items.values() if matches(item)), None)

    def pop_all(self) -> list[T]:
        """Remove and return all messages, oldest first, and restart the numbering."""
        items = [item for item, _ in self._items.values()]
        self._items.clear()
        self._size = 0
        self._next = 1
        return items

    def _pop(self, number: int) -> T | None:
        item, size = self._items.pop(number, (None, 0))
        self._size -= size
        return item
