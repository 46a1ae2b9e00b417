"""The calls of a join whose fork is complete: "Joins with a fork" of docs/reference/flows.md."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from tests.simulation.descent import Descent, Message, Step, place_of
from tests.simulation.graph import Node

Place = tuple[int, ...]
Inputs = dict[str, Message]


class Stop(NamedTuple):
    """A value that has ended between a fork and its join."""

    place: Place
    arguments: frozenset[str] | None = None
    """Those that it no longer leads to; None if it leads to none."""
    is_loss: bool = False
    """Whether its call has failed or was cancelled."""
    descent: Descent = ()


class Pairs(NamedTuple):
    calls: list[Inputs]
    incomplete: list[Inputs]
    """Each fails as one call."""
    corner: str = ""


def pair(join: Node, fork: Step, arrived: dict[str, list[Message]], stops: Sequence[Stop]) -> Pairs:
    """Return the calls of a join. A value also belongs to the places inside its own."""
    required = set(join.parameters) - set(join.optional)
    placed = {
        name: [(place_of(own.descent, fork), own) for own in sorted(messages, key=_way)]
        for name, messages in arrived.items()
    }
    places = {place for own in placed.values() for place, _ in own}
    calls: dict[tuple[int, ...], Inputs] = {}
    incomplete = []
    for place in sorted(places):
        is_outer = any(other != place and _contains(place, other) for other in places)
        if is_outer or any(stop.is_loss and _overlap(stop.place, place) for stop in stops):
            continue

        found = {name: _at(place, own) for name, own in placed.items() if _at(place, own)}
        missing = required - found.keys()
        if any(
            _explains(stop, name, place, placed.get(name, ())) for stop in stops for name in missing
        ):
            continue

        count = max(map(len, found.values()))
        if missing or any(len(own) not in (1, count) for own in found.values()):
            incomplete.append(
                {f"{name}{n}": m for name in found for n, m in enumerate(found[name])}
            )
            continue

        for index in range(count):
            inputs = {name: own[index % len(own)] for name, own in found.items()}
            calls[tuple(map(id, inputs.values()))] = inputs
    return Pairs(list(calls.values()), incomplete, next(_corners(join, placed), ""))


def _way(message: Message) -> tuple[tuple[int, str], ...]:
    return message.way


def _contains(outer: Place, inner: Place) -> bool:
    return inner[: len(outer)] == outer


def _overlap(one: Place, other: Place) -> bool:
    return _contains(one, other) or _contains(other, one)


def _at(place: Place, placed: Sequence[tuple[Place, Message]]) -> list[Message]:
    """Return the values that belong to a place, the outermost first."""
    found = [(own, message) for own, message in placed if _contains(own, place)]
    return [message for _, message in sorted(found, key=lambda item: len(item[0]))]


def _explains(stop: Stop, name: str, gap: Place, placed: Sequence[tuple[Place, Message]]) -> bool:
    """Return whether a stop is why an argument has no value, and not a generator that is too short."""
    if stop.arguments is not None and name not in stop.arguments:
        return False
    has_others = any(_contains(stop.place, place) for place, _ in placed)
    return _contains(gap, stop.place) or (_contains(stop.place, gap) and not has_others)


def _corners(join: Node, placed: dict[str, list[tuple[Place, Message]]]) -> Iterator[str]:
    """Yield what is rare about a join that gets several values for several arguments."""
    several = [[place for place, _ in own] for own in placed.values()]
    several = [places for places in several if places != [()]]
    if len(several) < 2:
        return

    by_place = defaultdict[Place, list[int]](list)
    for places in several:
        for place in set(places):
            by_place[place].append(places.count(place))
    if len(set(map(len, by_place))) > 1:
        yield "positions of different depth in a join"

    for place, counts in by_place.items():
        is_gap = any(max(places) > place for places in several if place not in places)
        if max(counts) > 1:
            yield "branches meet in several arguments of a join"
        elif len(counts) < len(several) and (is_gap or join.optional or len(counts) > 1):
            yield "a position of a join lacks a value"
