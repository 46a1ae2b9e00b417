"""Combines the values that descend from one fork into the calls of their join. Pure.

The position of a value is a tuple, with the index of the value in each generator between the fork
and the join. A value also belongs to all positions inside its own. For example, `left` gets one
value at `()`, and `right` gets values at `(0,)` and `(1,)`: the join runs twice, both times with
the same `left`.

A position that lacks an argument fails, unless an absence explains that: then it is skipped. An
absence at an outer position explains nothing if the argument has other values inside that position:
the generator was too short. An absence that names arguments explains only the lack of these. An
absence that reports a failure skips the position in any case.

If an argument has no value at all, an absence or a failed call at any position explains that.
Without either, the argument got its plug after the fork, and the other values must not vanish.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from flowctl.model.calls.joining import Slot
from flowctl.model.calls.tickets import ABSENT, Reason, reason_of, unchosen_arguments

Position = tuple[int, ...]


class Pairing(NamedTuple):
    """The values of one position, and what the join does with them."""

    values: list[Slot]
    runs: bool = True
    problem: str = ""
    """Why it fails instead of running; empty if it runs or is skipped."""


def pair(
    placed: Sequence[tuple[Position, Slot]], needs: Sequence[str], *, has_failed_call: bool
) -> list[Pairing]:
    """Return the calls for the values and absences of a complete join.

    `placed` is in the order of their tickets.
    """
    values: defaultdict[Position, list[Slot]] = defaultdict(list)
    absences = {reason: _Positions() for reason in Reason}
    filled: defaultdict[str, _Positions] = defaultdict(_Positions)
    unchosen = _unchosen_positions(placed)
    for position, slot in placed:
        if slot.message.content_type != ABSENT:
            values[position].append(slot)
            filled[slot.argument].add(position)
        elif not unchosen_arguments(slot.message):
            absences[reason_of(slot.message)].add(position)

    has_ended_call = has_failed_call or bool(absences[Reason.NO_VALUE])
    is_skipped = any(has_ended_call or unchosen[name] for name in needs if not filled[name])

    outer = {prefix for position in values for prefix in _prefixes(position)[:-1]}
    pairings: list[Pairing] = []
    for position in sorted(values.keys() - outer):
        slots = [slot for prefix in _prefixes(position) for slot in values.get(prefix, ())]
        missing = [name for name in needs if all(slot.argument != name for slot in slots)]
        is_ended = any(
            reasons.explain_gap(position, filled[name])
            for name in missing
            for reasons in (absences[Reason.NO_VALUE], unchosen[name])
        )
        if is_skipped or is_ended or absences[Reason.FAILURE].touch(position):
            pairings.append(Pairing(slots, runs=False))
        elif missing:
            at_position = f" at position {'.'.join(map(str, position))}" if position else ""
            pairings.append(
                Pairing(slots, False, f"no value for {' and '.join(missing)}{at_position}")
            )
        else:
            pairings += _calls(slots)

    # Values of outer positions that fill all arguments are paired at each inner position, but are
    # one call.
    distinct = {
        (*map(id, pairing.values), pairing.runs, pairing.problem): pairing for pairing in pairings
    }
    return list(distinct.values())


def _unchosen_positions(placed: Sequence[tuple[Position, Slot]]) -> defaultdict[str, _Positions]:
    """Return the positions of the absences that name an argument, by argument."""
    by_argument: defaultdict[str, _Positions] = defaultdict(_Positions)
    for position, slot in placed:
        if slot.message.content_type == ABSENT:
            for name in unchosen_arguments(slot.message):
                by_argument[name].add(position)
    return by_argument


def _calls(values: list[Slot]) -> Iterator[Pairing]:
    """Pair several values of one argument with the single or equally many of the others."""
    by_argument: defaultdict[str, list[Slot]] = defaultdict(list)
    for slot in values:
        by_argument[slot.argument].append(slot)
    count = max(map(len, by_argument.values()))
    if any(len(slots) not in (1, count) for slots in by_argument.values()):
        numbers = " and ".join(f"{len(slots)} for {name}" for name, slots in by_argument.items())
        yield Pairing(values, False, f"values cannot be paired: {numbers}")
        return
    for index in range(count):
        yield Pairing([slots[index % len(slots)] for slots in by_argument.values()])


def _prefixes(position: Position) -> list[Position]:
    return [position[:length] for length in range(len(position) + 1)]


class _Positions:
    def __init__(self) -> None:
        self._exact: set[Position] = set()
        self._around: set[Position] = set()

    def __bool__(self) -> bool:
        return bool(self._exact)

    def add(self, position: Position) -> None:
        self._exact.add(position)
        self._around.update(_prefixes(position))

    def touch(self, position: Position) -> bool:
        """Return whether one of them is this position, or is around or inside it."""
        return position in self._around or not self._exact.isdisjoint(_prefixes(position))

    def explain_gap(self, gap: Position, filled: _Positions) -> bool:
        """Return whether these absences are why an argument has no value at the position `gap`.

        `filled` has the positions at which the argument does have values.
        """
        outer_absences = self._exact.intersection(_prefixes(gap))
        return gap in self._around or any(outer not in filled._around for outer in outer_absences)
