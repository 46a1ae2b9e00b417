"""The file formats of values that JSON cannot carry: bytes, files, `.npy` and Arrow IPC.

Nothing is pickled.

A library is imported only to read one of its values.
"""

from __future__ import annotations

import io
import os
import re
import shutil
import sys
import typing
import weakref
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import IO, Any, NamedTuple

from flowctl.portable.formats.file_copies import (
    FileCopy,
    LaterFileCopy,
    fingerprint,
    is_file_of_call,
)

_Facts = dict[str, Any]
Source = str | bytes
"""The path of a file, or its content."""
_BLOCK = 1 << 20
_LONGEST_DTYPE = 9800
"""numpy reads headers of up to 10,000 bytes, with the shape."""
_VIEWS = ("recarray", "matrix")
"""The subclasses of an array that have nothing but its data."""
_BYTES, _ARROW = "application/octet-stream", "application/vnd.apache.arrow.file"
_used_up: weakref.WeakSet[Any] = weakref.WeakSet()
"""The open files whose content was sent, and which could not return to their position."""


class Format(NamedTuple):
    """How the values of one type are written and read."""

    write: Callable[[Any, IO[bytes]], _Facts]
    """Returns what the reference states about the value, such as its shape."""
    read: Callable[[Source, _Facts, Callable[[], str]], Any]
    """The last argument returns a new folder for a file that the receiver gets."""
    content_type: str = _BYTES


def type_name(cls: Any) -> str:
    """Return the key in `FORMATS` for the values of a class; empty if there is none."""
    if cls in (typing.IO, typing.BinaryIO, typing.TextIO):
        return "open file"
    if not isinstance(cls, type):
        return ""
    for name, bases in _BUILT_IN.items():
        if issubclass(cls, bases):
            return name
    for name in FORMATS:
        module, _, attribute = name.rpartition(".")
        if module and issubclass(cls, getattr(sys.modules.get(module), attribute, ())):
            return name
    return "open file" if cls.__name__ == "_TemporaryFileWrapper" else ""


_BUILT_IN: dict[str, tuple[type, ...]] = {
    "bytes": (bytes, bytearray, memoryview),
    "file": (Path,),
    "open file": (io.IOBase,),
}


def open_source(source: Source) -> IO[bytes]:
    """Open a source for reading."""
    return io.BytesIO(source) if isinstance(source, bytes) else open(source, "rb")


def _write_bytes(value: Any, file: IO[bytes]) -> _Facts:
    file.write(value if memoryview(value).c_contiguous else bytes(value))
    return {}


def _read_bytes(source: Source, *_: Any) -> bytes:
    with open_source(source) as file:
        return file.read()


def _write_path(path: Path, file: IO[bytes]) -> _Facts:
    if not path.is_file():
        raise ValueError(
            f"{path} is not a file, so its content cannot be sent; str(path) sends its name"
        )
    if (
        isinstance(path, LaterFileCopy)
        and path.fingerprint
        and path.fingerprint != fingerprint(path)
    ):
        raise ValueError(
            f"{path} has changed since it was given to s(), map() or send_many(), "
            "which read it only "
            "when all calls are sent; write each value to its own file"
        )

    if not isinstance(path, FileCopy) and not is_file_of_call(path):
        raise ValueError(
            "a Path can mean a name or the content of a file; write str(path) for the name, or "
            "flowctl.FileCopy(path) for a copy"
        )

    with path.open("rb") as content:
        shutil.copyfileobj(content, file, _BLOCK)
    return {"name": path.name}


def _read_path(source: Source, facts: _Facts, new_folder: Callable[[], str]) -> Path:
    """Return a copy, as the receiver may change it."""
    name = os.path.basename(str(facts.get("name")))
    path = Path(new_folder(), "file" if name in ("", ".", "..") else name)
    if isinstance(source, bytes):
        path.write_bytes(source)
    else:
        shutil.copyfile(source, path)
    return path


def _write_open(value: Any, file: IO[bytes]) -> _Facts:
    if value.closed:
        raise ValueError("the file is closed; return it while it is open, or return a FileCopy")

    is_text = isinstance(value.read(0), str)
    position = _position(value)
    is_empty = True
    try:
        while block := value.read(_BLOCK):
            file.write(block.encode() if is_text else block)
            is_empty = False
    finally:
        if not (_return_to(value, position) or is_empty):
            _used_up.add(value)

    if is_empty and value in _used_up:
        raise ValueError(
            "an earlier call has got the content of this file, "
            "which cannot return to its position; "
            "read it once, and send the text or the bytes"
        )

    name = getattr(value, "name", None)
    return {"text": is_text, **({"name": os.path.basename(name)} if type(name) is str else {})}


def _position(file: IO[Any]) -> int | None:
    """Return the position of a file; None for a pipe, and for a text file after `next`."""
    try:
        return file.tell()
    except OSError:
        return None


def _return_to(file: IO[Any], position: int | None) -> bool:
    """Move a file back to a position, so that it can be sent again; return whether it worked."""
    if position is not None:
        with suppress(OSError):
            file.seek(position)
            return True
    return False


def _read_open(source: Source, facts: _Facts, _: Any) -> Any:
    file = open_source(source)
    return io.TextIOWrapper(file, "utf-8", newline="") if facts.get("text") else file


def _refuse_subclass(value: Any, cls: type) -> None:
    if type(value) is not cls:
        raise ValueError(
            f"this {type(value).__name__} would arrive as a plain {cls.__name__}; convert it to one"
        )


def _write_array(array: Any, file: IO[bytes]) -> _Facts:
    if array.dtype.hasobject:
        raise ValueError("an array of Python objects would need pickle; use astype() or tolist()")
    if hasattr(array, "mask"):
        raise ValueError("a masked array would lose its mask; send its data and its mask")
    if array.dtype.names and len(repr(array.dtype.descr).encode()) > _LONGEST_DTYPE:
        raise ValueError("numpy does not read an array with so many fields; send a table")
    numpy = import_module("numpy")
    view = next((name for name in _VIEWS if type(array) is getattr(numpy, name, None)), "")
    if not (view or isinstance(array, numpy.memmap)):
        _refuse_subclass(array, numpy.ndarray)
    numpy.lib.format.write_array(file, numpy.asarray(array), allow_pickle=False)
    facts = {"shape": list(array.shape), "dtype": str(array.dtype)[:60]}
    return {**facts, "view": view} if view else facts


def _read_array(source: Source, facts: _Facts, _: Any) -> Any:
    numpy = import_module("numpy")
    if isinstance(source, bytes):
        array = numpy.load(io.BytesIO(source), allow_pickle=False)
    else:
        # Copy-on-write: nothing is copied, and changes stay in this process.
        array = numpy.asarray(numpy.load(source, mmap_mode="c", allow_pickle=False))
    return array.view(getattr(numpy, facts["view"])) if facts.get("view") in _VIEWS else array


def _write_arrow(table: Any, file: IO[bytes]) -> _Facts:
    with import_module("pyarrow.ipc").new_file(file, table.schema) as writer:
        writer.write(table)
    return {"shape": [table.num_rows, table.num_columns]}


def _open_arrow(source: Source) -> Any:
    arrow = import_module("pyarrow")
    if [int(part) for part in re.findall(r"\d+", arrow.__version__)[:3]] < [14, 0, 1]:
        raise ValueError("pyarrow before 14.0.1 runs pickle when it reads a file; upgrade it")
    opened = arrow.BufferReader(source) if isinstance(source, bytes) else arrow.memory_map(source)
    return import_module("pyarrow.ipc").open_file(opened)


def _write_table(table: Any, file: IO[bytes]) -> _Facts:
    table = table.unify_dictionaries()  # a file has one for each column
    if not table.num_rows and all(column.num_chunks for column in table.columns):
        # An empty table is written without a batch, and so without its dictionaries.
        chunks = [column.chunk(0) for column in table.columns]
        table = import_module("pyarrow").record_batch(chunks, schema=table.schema)
    return _write_arrow(table, file)


def _write_pandas(frame: Any, file: IO[bytes]) -> _Facts:
    from flowctl.portable.formats.pandas_tables import to_table

    _refuse_subclass(frame, import_module("pandas").DataFrame)
    return {**_write_table(to_table(frame), file), "shape": list(frame.shape)}


def _read_pandas(source: Source, *_: Any) -> Any:
    from flowctl.portable.formats.pandas_tables import to_frame

    return to_frame(_open_arrow(source).read_all())


def _write_pandas_series(series: Any, file: IO[bytes]) -> _Facts:
    _refuse_subclass(series, import_module("pandas").Series)
    label = "values" if series.name is None else series.name
    frame = series.to_frame(0)
    frame.columns = import_module("pandas").Index([label], dtype=object, tupleize_cols=False)
    _write_pandas(frame, file)
    return {"shape": [len(series)], "dtype": str(series.dtype), "unnamed": series.name is None}


def _read_pandas_series(source: Source, facts: _Facts, _: Any) -> Any:
    series = _read_pandas(source).iloc[:, 0]
    return series.rename(None) if facts.get("unnamed") else series


def _write_pandas_index(index: Any, file: IO[bytes]) -> _Facts:
    _write_pandas(import_module("pandas").DataFrame(index=index), file)
    return {"shape": [len(index)], "dtype": str(index.dtype)}


def _write_pandas_array(array: Any, file: IO[bytes]) -> _Facts:
    pandas = import_module("pandas")
    is_of_objects = str(array.dtype) == "object"  # else pandas would infer a dtype
    return _write_pandas_series(pandas.Series(array, dtype=object if is_of_objects else None), file)


def _write_polars(frame: Any, file: IO[bytes]) -> _Facts:
    if objects := [name for name, dtype in frame.schema.items() if str(dtype) == "Object"]:
        raise ValueError(f"column {objects[0]!r}: Python objects would need pickle")
    frame.write_ipc(file)
    return {"shape": list(frame.shape)}


def _read_polars(source: Source, *_: Any) -> Any:
    return import_module("polars").read_ipc(source)


def _write_polars_series(series: Any, file: IO[bytes]) -> _Facts:
    _write_polars(series.to_frame(), file)
    return {"shape": [len(series)], "dtype": str(series.dtype)[:60]}


FORMATS = {
    "bytes": Format(_write_bytes, _read_bytes),
    "file": Format(_write_path, _read_path),
    "open file": Format(_write_open, _read_open),
    "numpy.ndarray": Format(_write_array, _read_array, "application/x-npy"),
    "pandas.DataFrame": Format(_write_pandas, _read_pandas, _ARROW),
    "pandas.Series": Format(_write_pandas_series, _read_pandas_series, _ARROW),
    "pandas.Index": Format(
        _write_pandas_index, lambda source, *_: _read_pandas(source).index, _ARROW
    ),
    "pandas.api.extensions.ExtensionArray": Format(
        _write_pandas_array, lambda source, *_: _read_pandas(source).iloc[:, 0].array, _ARROW
    ),
    "polars.DataFrame": Format(_write_polars, _read_polars, _ARROW),
    "polars.Series": Format(
        _write_polars_series, lambda source, *_: _read_polars(source).to_series(), _ARROW
    ),
    "pyarrow.Table": Format(
        _write_table, lambda source, *_: _open_arrow(source).read_all(), _ARROW
    ),
    "pyarrow.RecordBatch": Format(
        _write_arrow, lambda source, *_: _open_arrow(source).get_batch(0), _ARROW
    ),
}
"""By the `type` of a reference. Other types are stored as JSON: `list`, `dict`, `str` and `json`.
"""
