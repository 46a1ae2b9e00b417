"""What the unchanged code calls to note which changes would have made a difference. Each probe returns the unchanged value.

A case in which a change makes no difference at its own place cannot notice it, and need not run with it. In doubt, a probe
notes a difference.
"""

import operator
from typing import Any

NAME = "_mutation_probes"
"""Under which probed modules find their `Probes`."""
_OPERATORS = {
    "Lt": operator.lt,
    "LtE": operator.le,
    "Gt": operator.gt,
    "GtE": operator.ge,
    "Add": operator.add,
    "Sub": operator.sub,
    "Mult": operator.mul,
    "BitAnd": operator.and_,
    "BitOr": operator.or_,
}
_PLAIN = (int, float, str, bytes, tuple, list, set, frozenset)
"""Types whose `==` compares; that of a column builds a condition."""


class Probes:
    def __init__(self) -> None:
        self._differing: set[int] = set()
        self._kept: set[int] = set()

    def take(self) -> set[int]:
        """Return the numbers of the changes that were noted since the last call."""
        taken = self._differing | self._kept
        self._differing = set()
        return taken

    def keep(self) -> None:
        """Let what was noted count for all cases until `forget`, because they share a fixture."""
        self._kept |= self._differing

    def forget(self) -> None:
        self._kept = set()

    def reached(self, number: int, value: Any) -> Any:
        self._differing.add(number)
        return value

    def condition(self, number: int, fixed: bool, value: Any) -> Any:
        self._compare(number, bool(value), fixed)
        return value

    def bound(self, number: int, present: str, changed: str, left: Any, right: Any) -> Any:
        value = _OPERATORS[present](left, right)
        self._compare(number, value, _OPERATORS[changed](left, right))
        return value

    def term(self, number: int, present: str, left: Any, right: Any) -> Any:
        value = _OPERATORS[present](left, right)
        self._compare(number, value, left)
        return value

    def argument(self, number: int, default: Any, value: Any) -> Any:
        self._compare(number, value, default)
        return value

    def elements(self, number: int, values: Any) -> Any:
        elements = tuple(values)
        self._compare(number, len(elements), 0)
        return elements

    def _compare(self, number: int, value: Any, changed: Any) -> None:
        is_plain = type(value) is type(changed) and type(value) in _PLAIN
        if not (value is changed or (is_plain and value == changed)):
            self._differing.add(number)
