"""When an executor is replaced between calls: `replace_after`, or the same settings of Celery."""

from __future__ import annotations

from itertools import count
from typing import Any

from .process import peak_memory


class Lifetime:
    """Counts the calls of this executor; a limit of 0 is none."""

    def __init__(self) -> None:
        self.is_limited = False
        self._most_calls = 0
        self._most_bytes = 0
        self._calls = count(1)

    def limit(self, calls: int = 0, memory: int = 0) -> None:
        """Set the limits that are not set yet; `memory` is in bytes."""
        self._most_calls = self._most_calls or calls
        self._most_bytes = self._most_bytes or memory
        self.is_limited = bool(self._most_calls or self._most_bytes)

    def ends_with(self, call: dict[str, Any]) -> bool:
        """Count a call that has ended, and return whether the executor must be replaced."""
        if call.get("is_internal"):
            return False
        if self._most_calls and next(self._calls) >= self._most_calls:
            return True
        return self._most_bytes > 0 and peak_memory() > self._most_bytes


lifetime = Lifetime()
