"""Finds the call that ends its executor among the many that ran in it. Pure.

The calls of a dead executor run again in groups, each in a new executor that takes no other call. A
group that dies again is divided again, and only a call that dies alone uses an attempt. Among 500
calls that takes five rounds, and three quarters of the others run again only once.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.messages import Message

GROUPS = 4
_REMEMBERED = 1000


class Suspects:
    """The calls that wait for a separate executor; they are in the state READY."""

    def __init__(self) -> None:
        self.groups: deque[list[ActiveCall]] = deque()
        self._guilty: dict[str, None] = {}
        """The last calls that died alone; their retries run alone at once."""

    def __iter__(self) -> Iterator[ActiveCall]:
        """Iterate over the calls of all groups."""
        return chain.from_iterable(self.groups)

    def divide(self, calls: Sequence[ActiveCall]) -> None:
        """Add the calls that died together."""
        for call in calls:
            call.reset()
        self.groups += (list(calls[first::GROUPS]) for first in range(min(GROUPS, len(calls))))

    def add(self, call: ActiveCall) -> None:
        """Add a call that must run again; it shares an executor with those that still wait."""
        call.reset()
        if not self.groups:
            self.groups.append([])
        self.groups[-1].append(call)

    def remember(self, call: ActiveCall) -> None:
        """Note that a call died alone."""
        self._guilty[call.message.id] = None
        if len(self._guilty) > _REMEMBERED:
            del self._guilty[next(iter(self._guilty))]

    def separate(self, call: ActiveCall) -> bool:
        """Add a call as a group if it died alone before; return whether it did."""
        if call.message.id not in self._guilty:
            return False
        del self._guilty[call.message.id]
        self.groups.append([call])
        return True

    def next_group(self, most: int) -> list[ActiveCall]:
        """Remove and return the first group, or `most` calls of it."""
        group = self.groups.popleft()
        if len(group) > most:
            self.groups.appendleft(group[most:])
        return group[:most]

    def withdraw(self, matches: Callable[[Message], bool]) -> list[ActiveCall]:
        """Remove and return the calls that match."""
        withdrawn = [call for call in self if matches(call.message)]
        kept = ([call for call in group if not matches(call.message)] for group in self.groups)
        self.groups = deque(filter(None, kept))
        return withdrawn
