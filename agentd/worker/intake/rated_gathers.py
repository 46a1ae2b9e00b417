"""Keeps complete gathers that wait for a `rate` in their queue, where a purge reaches them. Pure.

A worker fetches the values of gathers in bulk, since most of them are only stored. But each value
may complete a list. So while such calls wait for a rate, it fetches values as it fetches calls.
"""

from collections import Counter
from collections.abc import Callable
from math import inf

from agentd.worker.call.joins import is_gathered
from agentd.worker.intake.admission import Admission

_NARROW_FOR = 2.0
"""Seconds after the last waiting call for which few values are fetched."""


class RatedGathers:
    """The sockets whose gathers have recently been complete before a rate let them start."""

    def __init__(self) -> None:
        self.has_surplus = False
        """Whether more of these calls wait in the worker than can start soon."""
        self._narrow_until: dict[str, float] = {}

    def prefetch(
        self, admission: Admission, now: float, by_rate: Callable[[str], int]
    ) -> dict[str, int]:
        """Return the prefetch of the gathers of these sockets; `by_rate` gives that of calls."""
        waiting = Counter(
            call.route.socket.name
            for line in (admission.waiting, *admission.rate_limited.values())
            for call in line
            if (call.route.socket.spec.rate or call.route.processor.spec.rate) and is_gathered(call)
        )
        self._narrow_until = {
            socket: until for socket, until in self._narrow_until.items() if now < until
        } | dict.fromkeys(waiting, now + _NARROW_FOR)

        prefetch = {socket: by_rate(socket) for socket in self._narrow_until}
        # The prefetch falls when a call ends, and each priority has its own.
        self.has_surplus = any(count > 3 * prefetch[socket] for socket, count in waiting.items())
        return prefetch

    @property
    def due(self) -> float:
        """When the prefetch of a socket may rise again."""
        return min(self._narrow_until.values(), default=inf)
