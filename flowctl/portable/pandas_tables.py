"""Frames of pandas as Arrow tables that return as they were.

The conversion of pyarrow rounds or shifts mixed cells, and cannot read all labels and dtypes that it
writes. So each column is converted alone, and a note in the metadata of the table describes it.
"""

from __future__ import annotations

import base64
import datetime as dt
import json
from contextlib import suppress
from decimal import Decimal
from importlib import import_module
from itertools import chain
from typing import Any, Callable, Dict
from uuid import UUID

pd, np, pa = (import_module(name) for name in ("pandas", "numpy", "pyarrow"))

_Note = Dict[str, Any]
_NOTES = b"flowctl"
_PLAIN = (str, bytes, int, float, bool, dt.date, Decimal)
"""Arrow keeps cells that all have one of these types."""
_MISSING = {"NoneType": None, "float": float("nan"), "NAType": pd.NA, "NaTType": pd.NaT}


def to_table(frame: Any) -> Any:
    """Return the table of a frame; raises ValueError with the name of a column that has no format."""
    stored = [(f"column {name!r}", column) for name, column in frame.items()]
    stored += [("the index", level) for level in _levels(frame.index)]
    arrays, notes = _encode_all(stored)
    labels, label_notes = _encode_all([("the labels", level) for level in _levels(frame.columns)])
    about = {
        "notes": notes,
        "index": _describe(frame.index),
        "columns": _describe(frame.columns),
        "label_notes": label_notes,
        "labels": _pack(labels),
        "width": frame.shape[1],
    }
    schema = _usual_schema(frame)
    metadata = {**schema.metadata, _NOTES: json.dumps(about)}
    return pa.table(arrays, names=schema.names, metadata=metadata)


def to_frame(table: Any) -> Any:
    """Return the frame of a table, which shares no memory with it."""
    if _NOTES not in (table.schema.metadata or {}):
        return table.to_pandas().copy()
    about = json.loads(table.schema.metadata[_NOTES])
    stored, width = list(map(_decode, table.columns, about["notes"])), about["width"]
    labels = pa.ipc.open_stream(base64.b64decode(about["labels"])).read_all().columns
    index = _index(stored[width:], about["index"])
    frame = pd.DataFrame(dict(enumerate(stored[:width])), index=range(len(index)), copy=True)
    frame.index = index
    frame.columns = _index(list(map(_decode, labels, about["label_notes"])), about["columns"])
    frame.attrs = table.schema.pandas_metadata.get("attributes", {})
    return frame


def _usual_schema(frame: Any) -> Any:
    """Return the names and metadata that other readers of the file expect."""
    head = frame.iloc[:0].rename_axis([n if n is None else str(n) for n in frame.index.names])
    kinds = {level.inferred_type for level in _levels(head.columns)}
    if not (head.columns.is_unique and kinds <= {"string", "integer", "floating", "datetime64"}):
        head.columns = [f"{position}: {label}" for position, label in enumerate(head.columns)]
    is_range = isinstance(frame.index, pd.RangeIndex)
    schema = pa.Table.from_pandas(head, preserve_index=None if is_range else True).schema
    usual = schema.pandas_metadata
    if is_range:
        usual["index_columns"][0].update(zip(("start", "stop", "step"), _range(frame.index)))
    return schema.with_metadata({b"pandas": json.dumps(usual)})


def _pack(arrays: list[Any]) -> str:
    batch = pa.record_batch(list(map(_whole, arrays)), names=[""] * len(arrays))
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, batch.schema) as writer:
        writer.write(batch)
    return base64.b64encode(sink.getvalue()).decode()


def _range(index: Any) -> list[int]:
    return [int(index.start), int(index.stop), int(index.step)]


def _levels(index: Any) -> list[Any]:
    if isinstance(index, pd.RangeIndex):
        return []
    unnamed = index.set_names([None] * index.nlevels)  # a name may be a number, too
    return [unnamed.get_level_values(level) for level in range(index.nlevels)]


def _describe(index: Any) -> _Note:
    return {
        "names": _tag(list(index.names)),
        "range": _range(index) if isinstance(index, pd.RangeIndex) else None,
        "multi": isinstance(index, pd.MultiIndex),
        "freq": None if isinstance(index, pd.PeriodIndex) else getattr(index, "freqstr", None),
    }


def _index(levels: list[Any], note: _Note) -> Any:
    found = [pd.Index(one, dtype=one.dtype, copy=True, tupleize_cols=False) for one in levels]
    if note["range"]:
        found = [pd.RangeIndex(*note["range"])]
    index = pd.MultiIndex.from_arrays(found) if note["multi"] else found[0]
    if note["freq"]:
        with suppress(ValueError):  # the name of a frequency omits its holidays
            index = type(index)(index, freq=note["freq"])
    index.names = _untag(note["names"])
    return index


def _encode_all(named: list[tuple[str, Any]]) -> tuple[list[Any], list[_Note]]:
    found = []
    for name, values in named:
        try:
            found.append(_encode(values))
        except (pa.ArrowException, TypeError, ValueError) as error:
            raise ValueError(f"{name}: {error}; convert it with astype()") from error
    return [array for array, _ in found], [note for _, note in found]


def _encode(values: Any) -> tuple[Any, _Note]:
    """Return the Arrow array of a series or an index, and its note."""
    dtype = values.dtype
    if isinstance(dtype, pd.CategoricalDtype):
        (categories, note), codes = _encode(dtype.categories), values.array.codes
        categories = _whole(categories)
        # Arrow cannot read a dictionary of an extension type.
        categories = getattr(categories, "storage", categories)
        array = pa.DictionaryArray.from_arrays(
            pa.array(codes, mask=codes < 0), categories, ordered=bool(dtype.ordered)
        )
        return array, {"categories": note}
    if pd.api.types.is_object_dtype(dtype):
        return _encode_objects(values.to_numpy())
    is_arrow = isinstance(dtype, getattr(pd, "ArrowDtype", ()))
    name = f"string[{dtype.storage}]" if str(dtype) == "string" else str(dtype)
    array = pa.array(values, from_pandas=True)
    return array if len(array) else _whole(array), {"dtype": "arrow" if is_arrow else name}


def _encode_objects(cells: Any) -> tuple[Any, _Note]:
    """Use a type of Arrow if that keeps all cells, and JSON texts otherwise."""
    absent = pd.isna(cells)
    present, missing = cells[~absent], {type(cell).__name__ for cell in cells[absent]}
    kinds = set(map(type, present))
    if len(kinds) <= 1 and len(missing) <= 1 and missing <= set(_MISSING):
        with suppress(pa.ArrowException, TypeError, ValueError, OverflowError):
            array = pa.array(cells, mask=absent, from_pandas=False)
            note = {"missing": min(missing, default="NoneType"), "arrays": np.ndarray in kinds}
            if kinds == {list} and _is_plain(chain.from_iterable(present)):
                return array, {**note, "arrays": True}
            if note["arrays"] or _is_plain(present[:1]):
                return array, note
            if repr(array.drop_null().to_pylist()) == repr(present.tolist()):
                return array, note
    return pa.array([json.dumps(_tag(cell)) for cell in cells], pa.large_string()), {"json": True}


def _is_plain(cells: Any) -> bool:
    kinds = set(map(type, cells))
    return len(kinds) <= 1 and kinds <= set(_PLAIN)


def _whole(array: Any) -> Any:
    if not isinstance(array, pa.ChunkedArray):
        return array
    return array.chunk(0) if array.num_chunks == 1 else array.combine_chunks()


def _decode(array: Any, note: _Note) -> Any:
    """Return a series."""
    if "categories" in note:
        array = _whole(array)
        categories = _decode(pa.chunked_array([array.dictionary]), note["categories"])
        labels = pd.Index(categories, dtype=categories.dtype, tupleize_cols=False)
        codes = array.indices.fill_null(-1).to_numpy()
        return pd.Series(pd.Categorical.from_codes(codes, labels, array.type.ordered))
    if "dtype" not in note:
        return pd.Series(_decode_objects(array, note), dtype=object)
    if note["dtype"] == "arrow":
        return pd.Series(pd.arrays.ArrowExtensionArray(array))
    with suppress(TypeError, AttributeError):  # only extension types convert themselves
        if not pa.types.is_timestamp(array.type):
            return pd.Series(pd.api.types.pandas_dtype(note["dtype"]).__from_arrow__(array))
    return array.to_pandas()


def _decode_objects(array: Any, note: _Note) -> Any:
    if "json" in note:
        cells = [_untag(json.loads(text)) for text in array.to_pylist()]
        return np.fromiter(cells, object, len(cells))
    if note["arrays"]:
        cells = [cell if cell is None else cell.copy() for cell in array.to_pandas()]
    else:
        cells = array.to_pylist()
    missing = _MISSING[note["missing"]]
    return np.fromiter((missing if cell is None else cell for cell in cells), object, len(cells))


def _tag(cell: Any) -> Any:
    """Return a cell as JSON; another type is an object with its name as the only key, such as `$date`."""
    if isinstance(cell, (np.number, np.bool_)) and cell.dtype.kind in "biuf":
        cell = cell.item()
    if cell is None or isinstance(cell, (str, int, float)):
        return cell
    if isinstance(cell, list):
        return [_tag(item) for item in cell]
    if isinstance(cell, dict):
        if all(isinstance(key, str) and key[:1] != "$" for key in cell):
            return {key: _tag(item) for key, item in cell.items()}
        return {"$dict": [_tag(list(pair)) for pair in cell.items()]}
    name = type(cell).__name__
    if name not in _TAGS:
        raise ValueError(f"a value of the type {name} would need pickle")
    return {f"${name}": _tag(_TAGS[name][0](cell))}


def _untag(data: Any) -> Any:
    if isinstance(data, list):
        return [_untag(item) for item in data]
    if not isinstance(data, dict):
        return data
    key = next(iter(data), "")
    if key[:1] == "$":
        return _TAGS[key[1:]][1](_untag(data[key]))
    return {key: _untag(item) for key, item in data.items()}


_TAGS: dict[str, tuple[Callable[[Any], Any], Callable[[Any], Any]]] = {
    **{cls.__name__: (list, cls) for cls in (tuple, set, frozenset, dict)},
    **{cls.__name__: (str, cls) for cls in (Decimal, UUID, complex, pd.Timestamp, pd.Timedelta)},
    **{cls.__name__: (str, cls.fromisoformat) for cls in (dt.date, dt.datetime, dt.time)},
    "timedelta": (lambda d: [d.days, d.seconds, d.microseconds], lambda d: dt.timedelta(*d)),
    "bytes": (bytes.hex, bytes.fromhex),
    "ndarray": (lambda a: [a.tolist(), a.dtype.str], lambda parts: np.array(*parts)),
    "Period": (lambda p: [str(p), p.freqstr], lambda parts: pd.Period(*parts)),
    "Interval": (lambda i: [i.left, i.right, i.closed], lambda parts: pd.Interval(*parts)),
    "NAType": (str, lambda _: pd.NA),
    "NaTType": (str, lambda _: pd.NaT),
}
"""By the name of a class: how a value is written, and how it is read."""
