"""Frames of pandas as Arrow tables that return as they were.

The conversion of pyarrow rounds or shifts mixed cells, and cannot read all labels and dtypes that
it writes. So each column is converted alone, and a note in the metadata of the table describes it.

The table has the columns of the frame, and after them the levels of its index. The note of a column
has one of these forms:

- `dtype`: the name of its dtype, or `arrow`
- `categories`: the note of its categories
- `missing` and `arrays`, for Python objects that Arrow keeps: the type of its missing cells, and
  whether the others are numpy arrays
- `json`, for other Python objects: each cell is a JSON text, as `pandas_cells.py` writes it
"""

from __future__ import annotations

import base64
import datetime as dt
import json
from contextlib import suppress
from importlib import import_module
from itertools import chain
from typing import Any

from flowctl.portable.formats.pandas_cells import tag, untag

pd, np, pa = (import_module(name) for name in ("pandas", "numpy", "pyarrow"))

_Note = dict[str, Any]
_NOTES = b"flowctl"
_PLAIN = (str, bytes, int, float, bool, dt.date)
"""Arrow keeps cells that all have one of these types."""
_MISSING = {"NoneType": None, "float": float("nan"), "NAType": pd.NA, "NaTType": pd.NaT}


def to_table(frame: Any) -> Any:
    """Return the table of a frame; raises ValueError naming a column that has no format."""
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
        "attrs": _encode_attrs(frame.attrs),
        "unique_labels": not frame.flags.allows_duplicate_labels,
    }

    schema = _usual_schema(frame)
    metadata = {**schema.metadata, _NOTES: json.dumps(about)}
    return pa.table(arrays, names=schema.names, metadata=metadata)


def to_frame(table: Any) -> Any:
    """Return the frame of a table, which shares no memory with it."""
    if _NOTES not in (table.schema.metadata or {}):
        return table.to_pandas().copy()
    about = json.loads(table.schema.metadata[_NOTES])
    stored = list(map(_decode, table.columns, about["notes"]))
    width = about["width"]
    labels = pa.ipc.open_stream(base64.b64decode(about["labels"])).read_all().columns
    index = _index(stored[width:], about["index"])
    frame = pd.DataFrame(dict(enumerate(stored[:width])), index=range(len(index)), copy=True)
    frame.index = index
    frame.columns = _index(list(map(_decode, labels, about["label_notes"])), about["columns"])
    usual_attrs = table.schema.pandas_metadata.get("attributes", {})
    frame.attrs = untag(about["attrs"]) if "attrs" in about else usual_attrs
    frame.flags.allows_duplicate_labels = not about.get("unique_labels")
    return frame


def _encode_attrs(attrs: dict[Any, Any]) -> Any:
    try:
        return tag(attrs)
    except ValueError as error:
        raise ValueError(f"attrs: {error}; remove it") from error


def _usual_schema(frame: Any) -> Any:
    """Return the names and metadata that other readers of the file expect."""
    head = frame.iloc[:0].rename_axis([n if n is None else str(n) for n in frame.index.names])
    head.attrs = {}  # pyarrow warns of those that are not JSON
    kinds = {level.inferred_type for level in _levels(head.columns)}
    if not (head.columns.is_unique and kinds <= {"string", "integer", "floating", "datetime64"}):
        head.columns = [f"{position}: {label}" for position, label in enumerate(head.columns)]
    is_range = isinstance(frame.index, pd.RangeIndex)
    schema = pa.Table.from_pandas(head, preserve_index=None if is_range else True).schema
    usual = schema.pandas_metadata
    with suppress(TypeError, ValueError):
        usual["attributes"] = json.loads(json.dumps(frame.attrs))
    if is_range:
        usual["index_columns"][0].update(
            zip(("start", "stop", "step"), _range(frame.index), strict=False)
        )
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
        "names": tag(list(index.names)),
        "range": _range(index) if isinstance(index, pd.RangeIndex) else None,
        "multi": isinstance(index, pd.MultiIndex),
        **_frequency(index),
    }


def _frequency(index: Any) -> _Note:
    """Return the name of an index's frequency, or its parts if the name omits some, as holidays."""
    if isinstance(index, pd.PeriodIndex) or getattr(index, "freq", None) is None:
        return {"freq": None}
    with suppress(ValueError):
        if pd.tseries.frequencies.to_offset(index.freqstr) == index.freq:
            return {"freq": str(index.freqstr)}

    offset = index.freq
    options = {name: part for name, part in offset.kwds.items() if name != "calendar"}
    with suppress(TypeError, ValueError):
        written = tag([type(offset).__name__, offset.n, offset.normalize, options])
        if _offset(written) == offset:
            return {"freq": None, "offset": written}
    raise ValueError(
        f"the frequency {offset!r} of an index cannot be sent; set `index.freq = None`"
    )


def _offset(written: Any) -> Any:
    name, count, normalize, options = untag(written)
    cls = getattr(pd.offsets, name, None)
    if not (isinstance(cls, type) and issubclass(cls, pd.offsets.BaseOffset)):
        raise ValueError(f"unknown frequency {name}")
    return cls(count, normalize, **options)


def _index(levels: list[Any], note: _Note) -> Any:
    indexes = [
        pd.Index(level, dtype=level.dtype, copy=True, tupleize_cols=False) for level in levels
    ]
    if note["range"]:
        indexes = [pd.RangeIndex(*note["range"])]
    index = pd.MultiIndex.from_arrays(indexes) if note["multi"] else indexes[0]
    if note["freq"]:
        with suppress(ValueError):  # earlier releases named frequencies without their holidays
            index = type(index)(index, freq=note["freq"])
    if note.get("offset"):
        index = type(index)(index, freq=_offset(note["offset"]))
    index.names = untag(note["names"])
    return index


def _encode_all(named: list[tuple[str, Any]]) -> tuple[list[Any], list[_Note]]:
    encoded = []
    for name, values in named:
        try:
            encoded.append(_encode(values))
        except (pa.ArrowException, TypeError, ValueError) as error:
            raise ValueError(f"{name}: {error}; convert it with astype()") from error
    return [array for array, _ in encoded], [note for _, note in encoded]


def _encode(values: Any) -> tuple[Any, _Note]:
    """Return the Arrow array of a series or an index, and its note."""
    dtype = values.dtype
    if isinstance(dtype, pd.CategoricalDtype):
        categories, note = _encode(dtype.categories)
        codes = values.array.codes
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
    note = {"dtype": "arrow" if is_arrow else name}

    arrived = _decode(pa.chunked_array([_whole(array[:1])]), note).dtype
    if arrived != dtype:
        raise ValueError(f"{dtype} would arrive as {arrived}")
    return array if len(array) else _whole(array), note


def _encode_objects(cells: Any) -> tuple[Any, _Note]:
    """Use a type of Arrow if that keeps all cells, and JSON texts otherwise."""
    absent = pd.isna(cells)
    present = cells[~absent]
    missing = {type(cell).__name__ for cell in cells[absent]}
    kinds = set(map(type, present))
    if len(kinds) <= 1 and len(missing) <= 1 and missing <= set(_MISSING):
        with suppress(pa.ArrowException, TypeError, ValueError, OverflowError):
            array = pa.array(cells, mask=absent, from_pandas=False)
            note = {"missing": min(missing, default="NoneType"), "arrays": np.ndarray in kinds}
            if _keeps(array, present):
                return array, note
    return pa.array([json.dumps(tag(cell)) for cell in cells], pa.large_string()), {"json": True}


def _keeps(array: Any, cells: Any) -> bool:
    """Return whether an Arrow array returns these cells, which have one type, as they are."""
    if _is_plain(cells[:1]):
        return True
    kind = type(cells[0])
    if kind is np.ndarray:
        dtype = cells[0].dtype
        is_numeric = dtype.kind in "biuf" and dtype.isnative
        return is_numeric and all(cell.ndim == 1 and cell.dtype == dtype for cell in cells)
    if kind is list and _is_plain(chain.from_iterable(cells)):
        return True
    return repr(array.drop_null().to_pylist()) == repr(cells.tolist())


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
        cells = [untag(json.loads(text)) for text in array.to_pylist()]
        return np.fromiter(cells, object, len(cells))
    if note["arrays"]:
        cells = [cell if cell is None else cell.copy() for cell in array.to_pandas()]
    else:
        cells = array.to_pylist()
    missing = _MISSING[note["missing"]]
    return np.fromiter((missing if cell is None else cell for cell in cells), object, len(cells))
