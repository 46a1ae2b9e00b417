"""Generated frames of pandas arrive equal, and with equal types."""

import datetime as dt
from collections import OrderedDict
from typing import Any
from zoneinfo import ZoneInfo

import numpy as np
import pandas as pd
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowctl.portable.formats.value_files import ValueReader, ValueWriter

ZONES = st.sampled_from(
    [None, dt.UTC, dt.timezone(dt.timedelta(hours=2)), ZoneInfo("Europe/Berlin")]
)
UNITS = st.sampled_from(["s", "ms", "us", "ns"])
TEXTS = st.text("a$ü\0 1", max_size=3)
COUNTS = st.integers(-(2**30), 2**30)
SCALARS = [
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(),
    TEXTS,
    st.binary(max_size=3),
    st.decimals(allow_nan=False),
    st.decimals(0, 100, places=2),
    st.uuids(),
    st.dates(),
    st.datetimes(timezones=ZONES),
    st.times(timezones=ZONES),
    st.timedeltas(),
    st.builds(lambda n, unit, zone: pd.Timestamp(n, unit=unit, tz=zone), COUNTS, UNITS, ZONES),
    st.builds(lambda n, unit: pd.Timedelta(np.timedelta64(n, unit)), COUNTS, UNITS),
    st.builds(np.datetime64, COUNTS, UNITS),
    st.builds(np.float32, st.floats(width=32)),
    st.builds(np.float64, st.floats()),
    st.builds(np.int8, st.integers(0, 9)),
    st.sampled_from([pd.NA, pd.NaT, np.True_, pd.Period("2030-01"), pd.Interval(0, 1.5), 1j]),
]
DTYPES: dict[Any, st.SearchStrategy[Any]] = {
    "int64": st.integers(-(2**63), 2**63 - 1),
    "uint8": st.integers(0, 255),
    "float64": st.floats(),
    "float16": st.floats(width=16),
    "bool": st.booleans(),
    "Int64": st.none() | st.integers(-(2**63), 2**63 - 1),
    "Float32": st.none() | st.floats(width=32),
    "boolean": st.none() | st.booleans(),
    "str": st.none() | TEXTS,
    "string[python]": st.none() | TEXTS,
    "string[pyarrow]": st.none() | TEXTS,
    "int64[pyarrow]": st.none() | COUNTS,
    "double[pyarrow]": st.none() | st.floats(),
    "category": st.none() | TEXTS,
    "datetime64[s]": st.none() | COUNTS,
    "datetime64[ns, Europe/Berlin]": st.none() | COUNTS,
    "datetime64[us, UTC]": st.none() | COUNTS,
    "timedelta64[ms]": st.none() | COUNTS,
    "period[M]": st.sampled_from([None, "2030-01"]),
    "interval[float64, right]": st.sampled_from([None, pd.Interval(0.0, 1.5)]),
}


def objects(cells: list[Any]) -> Any:
    return np.fromiter(cells, object, len(cells))


def typed_columns(rows: int) -> st.SearchStrategy[Any]:
    def column(dtype: Any) -> st.SearchStrategy[Any]:
        cells = st.lists(DTYPES[dtype], min_size=rows, max_size=rows)
        return cells.map(lambda values: pd.Series(values, dtype=dtype))

    return st.sampled_from(list(DTYPES)).flatmap(column)


def containers(item: st.SearchStrategy[Any]) -> list[st.SearchStrategy[Any]]:
    items = st.lists(item, max_size=2)
    return [
        items,
        items.map(tuple),
        items.map(objects),
        st.dictionaries(st.sampled_from(["a", "$b", 1]), item, max_size=2),
        st.fixed_dictionaries({"a": item, "b": item}),
        st.fixed_dictionaries({"a": item}).map(OrderedDict),
    ]


ARRAYS = [
    typed_columns(2).map(lambda column: column.array),
    typed_columns(2).map(lambda column: column.to_numpy()),
    st.sampled_from([np.ones((0, 2)), np.ones((2, 1), "int8"), np.array(["ab"]), np.array(1.5)]),
]
ANY_SCALAR = st.one_of(SCALARS)
KINDS = [*SCALARS, *ARRAYS, *(kind for item in [*SCALARS, ANY_SCALAR] for kind in containers(item))]


@st.composite
def object_columns(draw: st.DrawFn, rows: int, kinds: list[Any]) -> Any:
    """Draw cells of one or two kinds: only those of one kind have a type of Arrow."""
    chosen = draw(st.lists(st.sampled_from(kinds), min_size=1, max_size=2))
    missing = draw(st.sampled_from([[], [], [st.none()], [st.just(float("nan"))]]))
    cells = draw(st.lists(st.one_of(*chosen, *missing), min_size=rows, max_size=rows))
    return pd.Series(objects(cells), dtype=object)


def indexes(size: int) -> st.SearchStrategy[Any]:
    levels = typed_columns(size).filter(lambda column: column.dtype != "float16")
    flat = (levels | object_columns(size, SCALARS)).map(lambda it: pd.Index(it, dtype=it.dtype))
    names = st.sampled_from([None, "key", 0, ("a", 1)])
    return st.one_of(
        st.just(pd.RangeIndex(size)),
        st.just(pd.date_range("2030", periods=size, freq="MS")),
        st.builds(lambda index, name: index.set_names([name]), flat, names),
        st.builds(pd.MultiIndex.from_arrays, st.lists(levels, min_size=1, max_size=2)),
    )


@st.composite
def frames(draw: st.DrawFn) -> pd.DataFrame:
    rows = draw(st.integers(0, 3))
    columns = draw(st.lists(typed_columns(rows) | object_columns(rows, KINDS), max_size=3))
    frame = pd.DataFrame(dict(enumerate(columns)), index=range(rows))
    frame.index = draw(indexes(rows))
    frame.columns = draw(indexes(len(columns)))
    frame.attrs = draw(st.dictionaries(TEXTS, ANY_SCALAR | st.tuples(ANY_SCALAR), max_size=2))
    return frame


def described(value: Any) -> Any:
    """Return plain values that are equal only if the values and all their types are."""
    if isinstance(value, pd.DataFrame):
        columns = [value.iloc[:, place].array for place in range(value.shape[1])]
        return described([value.index, value.columns, columns, value.attrs])
    if isinstance(value, pd.Series):
        return described([value.index, value.name, value.array, value.attrs])
    if isinstance(value, pd.Index):
        return [
            type(value),
            described(list(value.names)),
            repr(value.dtype),
            described(list(value)),
        ]
    if isinstance(value, np.ndarray | pd.api.extensions.ExtensionArray):
        return [type(value), repr(value.dtype), value.shape, described(list(value.ravel()))]
    if isinstance(value, list | tuple | dict):
        items = value.items() if isinstance(value, dict) else value
        return [type(value), *map(described, items)]
    return type(value), repr(value), getattr(value, "unit", None)


def trip(value: object) -> Any:
    return ValueReader(str).load(ValueWriter().dump(value))


@pytest.mark.slow
@settings(max_examples=60)
@given(frames())
def test_a_frame_arrives_as_it_was(frame: pd.DataFrame) -> None:
    assert described(trip(frame)) == described(frame)


@pytest.mark.slow
@settings(max_examples=150)
@given(object_columns(2, KINDS))
def test_cells_arrive_as_they_were(column: pd.Series) -> None:
    assert described(trip(column)) == described(column)


ORDERS = pd.DataFrame({"n": [1, 1, 2], "name": ["a", "b", "a"], "price": [0.5, None, 2]})
EVERYDAY = [
    "orders.groupby('n').name.unique()",
    "orders.astype({'name': 'category'}).groupby('n').name.unique()",
    "orders.groupby('n').name.agg(list)",
    "orders.groupby(['n', 'name']).price.agg(['sum', 'max'])",
    "orders.pivot_table(index='n', columns='name', values=['price'], margins=True)",
    "orders.describe(include='all')",
    "orders.iloc[0]",
    "orders.name.unique()",
    "orders.name.value_counts()",
    "orders.name.str.split()",
    "orders.columns",
    "orders.T",
    "orders.dtypes",
]


@pytest.mark.parametrize("expression", EVERYDAY)
def test_an_everyday_result_arrives_as_it_was(expression: str) -> None:
    value = eval(expression, {"orders": ORDERS})
    assert described(trip(value)) == described(value)


def test_numbers_of_numpy_arrive_as_those_of_python() -> None:
    found = trip({"total": ORDERS.n.sum(), "any": ORDERS.n.any(), "mean": np.float32(0.5)})
    assert repr(found) == "{'total': 4, 'any': True, 'mean': 0.5}"
