"""The conditions that may distinguish calls: by fields of the input, version, host and time.

A `Candidate` is a condition such as `country = "DE"` or `amount >= 1000`, with the calls that meet
it. Calls are numbered, and a set of them is an integer with a bit for each: `0b101` is the calls 0
and 2. The parameters `failed` and `among` are such sets.

The conditions about one thing, such as the values of a field, are a `Family`. Its `size` counts all
that could have been chosen, whichever calls failed: the more there are, the likelier one of them
fits by chance.
"""

import re
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, pairwise
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.model.calls.causes import CallCondition, SampledCall
from flowctl.model.calls.field_paths import MAX_TEXT, FieldLocation, path_text, walk
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.values import JSON, Value
from flowctl.portable.formats.references import KEY

LEAST_CALLS = 3
"""Fewer calls have nothing in common."""
MOST_FIELDS = 300
"""Fields and list items that are read of one input, the outer ones first."""
MOST_PATHS = 150
"""Different fields that are compared, the most frequent first."""
_CUTS = 24
"""Thresholds that are tried before the best is refined."""
_MOST_LISTED = 12
_IDENTIFIER = re.compile(r"(?:^|[._-])(?i:id|uuid|guid|pk)s?(?:\[\])?$|[a-z](?:Id|ID)s?(?:\[\])?$")
_DOMAIN = re.compile(r"(?:\w{1,20}://(?:[^\s/@]{0,200}@)?|[^\s/@]{1,64}@)([\w.-]{1,253})")
"""Of a URL or an email address."""
_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]{0,14})(?:\.[0-9]{1,40})?")
"""A number as text, which is how a `Decimal` travels."""
_DATE = re.compile(r"[0-9]{4}-[01][0-9]-[0-3][0-9](?=[T ][0-9]|\Z)")
_TYPES = {
    type(None): "null", bool: "a boolean", int: "an integer", float: "a decimal number",
    str: "text", list: "a list", dict: "an object", bytes: "bytes",
}  # fmt: skip
UNRECORDED: Any = object()
"""In place of an input that is not on record."""


class Candidate(NamedTuple):
    """A condition with the calls that meet it."""

    condition: CallCondition
    calls: int
    family: Family


@dataclass(eq=False)
class Family:
    """Conditions that are listed in advance."""

    size: int
    listed: list[tuple[CallCondition, int]] = field(default_factory=list)

    def candidates(self, _failed: int) -> list[Candidate]:
        """Return the conditions to try for these failed calls."""
        return [Candidate(condition, calls, self) for condition, calls in self.listed]


@dataclass(eq=False, kw_only=True)
class Thresholds(Family):
    """Lower and upper bounds of a number, a date, a length or the time.

    Of a list, any item may meet a bound.
    """

    about: CallCondition
    """Its `test` is the beginning of theirs."""
    ordered: list[tuple[Any, int]]
    """Each value with the number of its call, ascending."""

    def candidates(self, failed: int, cuts: int = _CUTS) -> list[Candidate]:
        """Return bounds at about `cuts` of the values of failed calls, in both directions."""
        values = [value for value, call in self.ordered if failed >> call & 1]
        bounds = {*values[:: max(1, len(values) // cuts)], *values[-1:]}
        candidates = []
        for test, ordered in (("<=", self.ordered), (">=", self.ordered[::-1])):
            calls = 0
            for (value, call), (following, _) in pairwise(ordered):
                calls |= 1 << call
                if value != following and value in bounds:
                    condition = replace(self.about, test=self.about.test + test, value=value)
                    candidates.append(Candidate(condition, calls, self))
        return candidates

    def rounded(self, bound: CallCondition, among: int) -> CallCondition:
        """Return the bound with the shortest number that selects the same of these calls."""
        if isinstance(bound.value, str):  # a date
            return bound
        sign = 1 if bound.test.endswith(">=") else -1
        values = sorted(sign * value for value, call in self.ordered if among >> call & 1)
        inside = sign * bound.value
        outside = values[max(0, bisect_left(values, inside) - 1)]
        if bound.subject == "time" or outside >= inside:
            return bound
        if bound.test == "length <=" and inside == 0:
            return replace(bound, test="length =")
        number = _roundest(outside, inside)
        test = bound.test if number == inside else bound.test.removesuffix("=")
        return replace(bound, test=test, value=sign * number)


def _roundest(low: float, high: float) -> float:
    """Return the number with the fewest digits between two, inclusive.

    >>> _roundest(987.5, 1003.2), _roundest(-3, 2), _roundest(0.1234, 0.1311), _roundest(1000, 1001)
    (1000, 0, 0.13, 1000)
    """
    for digits in range(-18, 18):
        for number in (round(high, digits), round(low, digits)):
            if low <= number <= high:
                return int(number) if digits <= 0 else number
    return high


def as_set(calls: Iterable[int]) -> int:
    """Return the set of the calls with these numbers."""
    bits = 0
    for call in calls:
        bits |= 1 << call
    return bits


def _value_families(
    about: CallCondition, pairs: Iterable[tuple[Any, int]], failed: int
) -> Iterator[Family]:
    """Yield two families: the values that several calls share, and those that never succeed."""
    groups = defaultdict[tuple[bool, Any], list[int]](list)
    for value, call in pairs:
        groups[value is True or value is False, value].append(call)  # True equals 1
    shared = [(value, calls) for (_, value), calls in groups.items() if len(calls) >= LEAST_CALLS]

    if shared and len(groups) > 1:
        listed = [
            (replace(about, value=_shortened(value)), as_set(calls)) for value, calls in shared
        ]
        yield Family(len(listed), listed)

    if 2 < len(groups) <= 8 * _MOST_LISTED:
        only_failed = [key for key, members in groups.items() if not as_set(members) & ~failed]
        if 2 <= len(only_failed) <= _MOST_LISTED:
            values = sorted((_shortened(value) for _, value in only_failed), key=str)
            calls = as_set(call for key in only_failed for call in groups[key])
            listing = replace(about, test=about.test.replace("=", "in"), value=values)
            yield Family(2 ** len(groups), [(listing, calls)])


def _shortened(value: Any) -> Any:
    return f"{value[:MAX_TEXT]}…" if isinstance(value, str) and len(value) > MAX_TEXT else value


def _threshold_families(about: CallCondition, pairs: list[tuple[Any, int]]) -> Iterator[Family]:
    if (different := len({value for value, _ in pairs})) > 1:
        yield Thresholds(2 * (different - 1), about=about, ordered=sorted(pairs))


def circumstances(calls: Sequence[SampledCall], failed: int) -> list[Family]:
    """Return the families about version, host and time."""
    versions = [(call.version, number) for number, call in enumerate(calls)]
    hosts = [(call.agent, number) for number, call in enumerate(calls)]
    times = [(call.at.timestamp(), number) for number, call in enumerate(calls)]
    families = [
        *_value_families(CallCondition("version", "", "="), versions, failed),
        *_value_families(CallCondition("host", "", "="), hosts, failed),
        *_threshold_families(CallCondition("time", "", ""), times),
    ]
    # Calls of older workers have no version, and those that never ran have no host.
    for family in families:
        family.listed = [(about, members) for about, members in family.listed if about.value]
    return families


def decoded_inputs(values: Sequence[Value | None]) -> list[Any]:
    """Return inputs as Python values; a single argument has the same form however it was sent."""
    inputs = [_decoded_input(value) for value in values]
    named = [n for n, value in enumerate(values) if value and value.content_type == ARGUMENTS]
    named = [n for n in named if isinstance(inputs[n], dict)]
    for n in named:  # `$celery` and `$django` are no arguments
        inputs[n] = {name: argument for name, argument in inputs[n].items() if name[:1] != "$"}
    has_plain = any(value and value.content_type != ARGUMENTS for value in values)
    if has_plain and len({name for n in named for name in inputs[n]}) == 1:
        for n in named:
            inputs[n] = next(iter(inputs[n].values()), None)
    return inputs


def _decoded_input(value: Value | None) -> Any:
    if value is None:
        return UNRECORDED
    if value.content_type.startswith("text/"):
        return value.body.decode(errors="replace")
    try:
        is_json = value.content_type in (JSON, ARGUMENTS)
        return decoding.json_value(value.body) if is_json else value.body
    except msgspec.DecodeError, UnicodeError:
        return value.body


class InputFields:
    """The fields of many inputs; all items of a list have one path."""

    def __init__(self, inputs: Sequence[Any]) -> None:
        self._fields = defaultdict[FieldLocation, list[tuple[Any, int]]](list)
        self.cut: set[int] = set()
        """The calls with more than `MOST_FIELDS` fields."""

        for call, value in enumerate(inputs):
            fields = walk(value)
            for location, content in islice(fields, MOST_FIELDS):
                path = tuple([step if type(step) is str else 0 for step in location])
                self._fields[path].append((content, call))
            if next(fields, None):
                self.cut.add(call)

        common = [
            path for path, occurrences in self._fields.items() if len(occurrences) >= LEAST_CALLS
        ]
        self._paths = sorted(common, key=lambda path: (-len(self._fields[path]), len(path)))
        self.left_out = len(self._paths[MOST_PATHS:])

    def families(self, failed: int) -> list[Family]:
        """Return the families about all fields, those of outer fields first."""
        paths = sorted(self._paths[:MOST_PATHS], key=len)
        return [family for path in paths for family in self._field_families(path, failed)]

    def _field_families(self, path: FieldLocation, failed: int) -> Iterator[Family]:
        name = path_text(path, any_index=True)
        occurrences = self._fields[path]
        about = CallCondition("input", name, "=")

        scalars = [pair for pair in occurrences if isinstance(pair[0], str | int | float)]
        yield from _value_families(about, scalars, failed)
        texts = [pair for pair in occurrences if type(pair[0]) is str]
        domains = [(match[1].lower(), n) for text, n in texts if (match := _DOMAIN.match(text))]
        yield from _value_families(replace(about, test="domain ="), domains, failed)
        yield from self._form_families(about, path)

        if _IDENTIFIER.search(name):  # their order and their length only repeat the time
            return
        numbers = [pair for pair in occurrences if type(pair[0]) in (int, float)]
        numbers += [(float(text), call) for text, call in texts if _NUMBER.fullmatch(text)]
        yield from _threshold_families(replace(about, test=""), numbers)

        dates = [(match[0], call) for text, call in texts if (match := _DATE.match(text))]
        yield from _threshold_families(replace(about, test="date "), dates)

        lengths = [
            (size, call) for value, call in occurrences if (size := _length_of(value)) is not None
        ]
        yield from _threshold_families(replace(about, test="length "), lengths)

    def _form_families(self, about: CallCondition, path: FieldLocation) -> Iterator[Family]:
        """Yield the family about the presence and the type of a field."""
        occurrences = self._fields[path]
        types = defaultdict[str, list[int]](list)
        for value, call in occurrences:
            types[_type_name(value)].append(call)
            if type(value) is str and not value.isascii():
                types["text with non-ASCII characters"].append(call)
        listed = [(replace(about, test="is", value=name), as_set(types[name])) for name in types]
        if len(listed) <= 1:
            listed = []

        if path and isinstance(path[-1], str):
            objects = Counter(
                call for value, call in self._fields[path[:-1]] if type(value) is dict
            )
            lacking = (objects - Counter(call for _, call in occurrences)).keys() - self.cut
            if lacking:
                present = replace(about, test="present"), as_set(call for _, call in occurrences)
                listed = [(replace(about, test="missing"), as_set(lacking)), present, *listed]

        if listed:
            yield Family(len(listed), listed)


def _type_name(value: Any) -> str:
    if type(value) is dict and KEY in value:
        return "a large or binary value"
    return _TYPES.get(type(value), "not recorded")


def _length_of(value: Any) -> int | None:
    """Return the length of a text or list, or the bytes of a large value; None for others."""
    if type(value) is dict and KEY in value:
        size = value.get("size")
        return size if type(size) is int else None
    return len(value) if isinstance(value, str | list | bytes) else None
