"""An app that passes values of many types along each way, and strategies for these values."""

import importlib
import sys
from collections import Counter, OrderedDict, deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from types import ModuleType
from zoneinfo import ZoneInfo

from hypothesis import strategies as st

ANNOTATIONS = {
    "anything": "Any",
    "optional": "int | None",
    "text": "str",
    "number": "float",
    "amount": "Decimal",
    "binary": "bytes",
    "moment": "datetime",
    "duration": "timedelta",
    "pair": "tuple[Decimal, date | None]",
    "members": "frozenset[UUID]",
    "mapping": "dict[int, list[Color]]",
    "either": "Decimal | str | None",
    "record": "Cart",
    "model": "Order",
    "struct": "Line",
}
_TYPES = '''
import enum
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from flowctl import App, Composition

app = App("ways")

class Color(enum.Enum):
    RED = "red"
    BLUE = "blue"

@dataclass
class Cart:
    total: Decimal
    due: datetime
    discount: int = field(init=False, default=0)

@dataclass
class Envelope[T]:
    id: int
    value: T

def describe(value):
    """Return a text that differs for values that are unequal, or that have other types."""
    if isinstance(value, datetime):
        zone = getattr(value.tzinfo, "key", "")
        return f"datetime {value.isoformat()} {zone}"
    if isinstance(value, (set, frozenset)):
        return f"{type(value).__name__} {sorted(map(describe, value))}"
    if isinstance(value, (list, tuple)):
        return f"{type(value).__name__} [{', '.join(map(describe, value))}]"
    if isinstance(value, dict):
        return f"{type(value).__name__} {describe(list(value.items()))}"
    if type(value).__name__ in ("Cart", "Order", "Line"):
        fields = {name: getattr(value, name) for name in type(value).__annotations__}
        return f"{type(value).__name__} {describe(fields)}"
    return repr(value)
'''
_MODELS = """
import msgspec
import pydantic

class Order(pydantic.BaseModel):
    total: Decimal
    due: datetime
    note: str | None = "none"

class Line(msgspec.Struct):
    total: Decimal
    due: datetime
"""
_TASKS = """
@app.task
def see_{kind}(value: {annotation} = "default") -> str:
    return describe(value)

@app.task
def echo_{kind}(value: {annotation}) -> {annotation}:
    return value
"""
_FLOWS = """
@app.task
def forward_{kind}(value: {annotation}) -> None:
    see_{kind}.send(value)

@app.task
def begin_{kind}(value: {annotation}) -> {annotation}:
    return value

@app.task
def scatter_{kind}(value: {annotation}) -> Iterator[{annotation}]:
    yield value

@app.task
def collect_{kind}(values: list[{annotation}]) -> str:
    return describe(values[0])

@app.task
def join_{kind}(left: {annotation}, right: {annotation}) -> str:
    return describe(left) if describe(left) == describe(right) else "unequal"

@app.task
def open_{kind}(envelope: Envelope[{annotation}] | None) -> str:
    return describe(envelope.value)

@app.task
def compose_{kind}(value: {annotation}) -> Composition[str]:
    return echo_{kind}.s(value) | see_{kind}

review_{kind} = app.approval("review_{kind}", {annotation})
event_{kind} = app.event("event_{kind}", Envelope[{annotation}], by="id")

app.plug(begin_{kind}, see_{kind})
app.plug(begin_{kind}, join_{kind}, argument="left")
app.plug(begin_{kind}, join_{kind}, argument="right", name="right_{kind}")
app.plug(scatter_{kind}, collect_{kind}, gather=scatter_{kind})
"""

_TEXTS = st.text(st.characters(codec="utf-8"), max_size=8) | st.sampled_from(["null", "1.0"])
_FLOATS = st.floats(allow_nan=False, allow_infinity=False)
_DECIMALS = st.decimals(allow_nan=False, allow_infinity=False) | st.decimals(-99, 99, places=2)
_ZONES = [None, UTC, ZoneInfo("Europe/Berlin"), ZoneInfo("America/St_Johns")]
_YEARS = map(datetime.fromisoformat, ["1980-01-01", "2100-01-01"])
_MOMENTS = st.datetimes(*_YEARS, timezones=st.sampled_from(_ZONES))
_SCALARS = st.none() | st.booleans() | st.integers() | st.just(10**30) | _FLOATS | _TEXTS


@contextmanager
def ways_module(folder: Path, kinds: Iterable[str], *, is_local: bool) -> Iterator[ModuleType]:
    """Write the app with the tasks for some of the `ANNOTATIONS` as `ways.py`, and import it.

    Unless it `is_local`, it has few tasks and needs no packages, so that a cluster starts it quickly.
    """
    template = _TASKS + (_FLOWS if is_local else "")
    tasks = (template.format(kind=kind, annotation=ANNOTATIONS[kind]) for kind in kinds)
    (folder / "ways.py").write_text(_TYPES + (_MODELS if is_local else "") + "".join(tasks))

    sys.path.insert(0, str(folder))
    try:
        yield importlib.import_module("ways")
    finally:
        sys.path.remove(str(folder))
        sys.modules.pop("ways", None)


def values_of(kind: str, ways: ModuleType) -> st.SearchStrategy[object]:
    """Return the values for one of the `ANNOTATIONS`; `ways` is the module of the app."""

    def cart(total: object, due: object, discount: int) -> object:
        made = ways.Cart(total, due)
        made.discount = discount
        return made

    return {
        "anything": st.recursive(_SCALARS | _DECIMALS | _MOMENTS, _containers, max_leaves=4),
        "optional": st.none() | st.integers(),
        "text": _TEXTS,
        "number": _FLOATS,
        "amount": _DECIMALS,
        "binary": st.binary(max_size=8),
        "moment": _MOMENTS,
        "duration": st.timedeltas(),
        "pair": st.tuples(_DECIMALS, st.none() | st.dates()),
        "members": st.frozensets(st.uuids(), max_size=2),
        "mapping": st.dictionaries(
            st.integers(), st.lists(st.sampled_from(ways.Color)), max_size=2
        ),
        "either": st.none() | _DECIMALS | _TEXTS,
        "record": st.builds(cart, _DECIMALS, _MOMENTS, st.integers(0, 1)),
        "model": st.deferred(
            lambda: st.builds(ways.Order, total=_DECIMALS, due=_MOMENTS, note=st.none() | _TEXTS)
        ),
        "struct": st.deferred(lambda: st.builds(ways.Line, _DECIMALS, _MOMENTS)),
    }[kind]


def _containers(parts: st.SearchStrategy[object]) -> st.SearchStrategy[object]:
    lists = st.lists(parts, max_size=2)
    mappings = st.dictionaries(_TEXTS | st.integers(0, 1), parts, max_size=2)
    counters = st.lists(_TEXTS, max_size=2).map(Counter)
    return (
        lists
        | lists.map(tuple)
        | lists.map(deque)
        | mappings
        | mappings.map(OrderedDict)
        | counters
    )
