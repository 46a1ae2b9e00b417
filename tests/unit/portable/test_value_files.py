"""Values as JSON with references: each type returns as it was, from a standard format."""

import io
import json
import os
import pickle
from base64 import b64encode
from collections import Counter, defaultdict
from datetime import UTC, date, datetime
from decimal import Decimal
from http import HTTPStatus
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
import numpy.typing as npt
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

from agentd.runtime import values as runtime_values
from flowctl import FileCopy
from flowctl.model.calls.field_paths import find
from flowctl.model.calls.values import Value
from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats import references
from flowctl.portable.formats.pandas_cells import untag
from flowctl.portable.formats.references import LARGE, full_size, ids_in, split_list
from flowctl.portable.formats.value_files import WRITTEN, ValueReader, ValueWriter


class Folder:
    def __init__(self, path: Path) -> None:
        (files := path / "files").mkdir()
        self.files = files
        self.reader = ValueReader(lambda name: f"{files}/{name}{WRITTEN}", str(path))

    def dump(self, value: object) -> bytes:
        return ValueWriter(str(self.files)).dump(value)

    def trip(self, value: object) -> Any:
        return self.reader.load(self.dump(value))


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    return Folder(tmp_path)


def test_the_executor_has_the_same_constants() -> None:
    assert (runtime_values.MARK, runtime_values.LARGE) == (references.MARK, LARGE)


@pytest.mark.slow
@pytest.mark.parametrize("rows", [0, 3, 20_000])
def test_tables_return_as_they_were_and_can_be_changed(folder: Folder, rows: int) -> None:
    frame = pd.DataFrame(
        {
            "n": range(rows),
            "kind": pd.Categorical(["a"] * rows),
            "at": pd.date_range("2030-01-01", periods=rows, freq="s", tz="UTC"),
        },
        index=pd.Index([f"r{n}" for n in range(rows)], name="key"),
    )
    polars = pl.DataFrame({"n": range(rows), "text": ["ü"] * rows})
    table = pa.table({"n": pa.array(range(rows), pa.int32())})
    batch = pa.record_batch({"n": pa.array(range(rows), pa.int32())})
    series = pd.Series(range(rows))
    found = folder.trip([frame, frame["n"], series, polars, polars["n"], table, batch])
    pd.testing.assert_frame_equal(found[0], frame)
    pd.testing.assert_series_equal(found[1], frame["n"])
    pd.testing.assert_series_equal(found[2], series)
    for after, before in zip(found[3:], (polars, polars["n"], table, batch), strict=True):
        assert type(after) is type(before)
        assert after.equals(before)
    found[0].iloc[:1, 0] = 7
    assert len(list(folder.files.iterdir())) == (7 if rows > 3 else 0)


def objects(*cells: object) -> pd.Index:
    return pd.Index(cells, dtype=object, tupleize_cols=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    "values",
    [
        objects(2**60 + 1, None),
        objects(2**70, 1),
        objects(1, 2.5),
        objects(0, "0"),
        objects("a", None),
        objects("a", float("nan")),
        objects("a", b"b"),
        objects(None, pd.NA),
        objects((1, "a"), (2, "b")),
        objects(Decimal("1.5"), pd.Timestamp("2030-01-01")),
        objects(date(2030, 1, 1), date(2030, 1, 2)),
        objects(date(2030, 1, 1), datetime.fromisoformat("2030-01-01T12:00")),
        objects(datetime(2030, 1, 1, tzinfo=UTC), datetime.fromisoformat("2030-01-01")),
        pd.Index([False, True]),
        pd.Index(["a", "a"], name=0),
        pd.Index([2**60 + 1, None], dtype="Int64"),
        pd.Index(["a", None], dtype="string[python]"),
        pd.RangeIndex(4, 0, -2, name="n"),
        pd.CategoricalIndex(["b", None], categories=["z", "b"], ordered=True),
        pd.CategoricalIndex(pd.cut([1, 9], 3)),
        pd.CategoricalIndex(pd.period_range("2030", periods=2, freq="M")),
        pd.CategoricalIndex(pd.cut(pd.date_range("2030", periods=2, tz="UTC"), 2)),
        pd.date_range("2030", periods=2, tz="Europe/Berlin"),
        pd.timedelta_range("1D", periods=2),
        pd.period_range("2030", periods=2, freq="M"),
        pd.interval_range(0, 2),
        pd.MultiIndex.from_tuples([("a", False), ("b", True)], names=[1, None]),
    ],
    ids=lambda values: str(values.dtype),
)
def test_cells_and_labels_of_pandas_return_as_they_were(folder: Folder, values: pd.Index) -> None:
    column = pd.Series(values.to_flat_index(), dtype=values.dtype, name=values[0])
    frame = pd.DataFrame([[1, 2], [3, 4]], index=values, columns=values)
    for before in (frame, frame.iloc[:0], frame.iloc[:, :0]):
        pd.testing.assert_frame_equal(folder.trip(before), before, check_exact=True)
    found = folder.trip(column)
    pd.testing.assert_series_equal(found, column, check_exact=True)
    assert repr(found.tolist()) == repr(column.tolist())
    found.iloc[0] = found.iloc[1]


def test_nested_cells_return_as_they_were(folder: Folder) -> None:
    frame = pd.DataFrame(
        {
            "keys": [{"x": 1}, {"$y": {2}}],
            "records": [{"x": 1}, {"x": None}],
            "lists": [[1, None], [{"a": 1}]],
            "arrays": [np.ones(2, "float32"), None],
            "arrow": pd.array([[1], [2]], dtype=pd.ArrowDtype(pa.list_(pa.int64()))),
        }
    )
    frame.attrs = {"unit": "m"}
    found = folder.trip(frame)
    assert repr(found.to_dict("list")) == repr(frame.to_dict("list"))
    assert (found.dtypes.tolist(), found.attrs) == (frame.dtypes.tolist(), frame.attrs)


def test_cells_in_the_forms_of_earlier_releases_are_read() -> None:
    cells = untag(
        [
            {"$datetime": "2030-01-01 00:00:00+00:00"},
            {"$Timestamp": "2030-01-01 00:00:00"},
            {"$Timedelta": "1 days 00:00:00"},
            {"$time": "00:00:00"},
            {"$ndarray": [[[1], [2]], "|i1"]},
        ]
    )
    moment = datetime(2030, 1, 1, tzinfo=UTC)
    assert cells[:4] == [moment, pd.Timestamp("2030"), pd.Timedelta(days=1), moment.time()]
    np.testing.assert_array_equal(cells[4], np.array([[1], [2]], "int8"), strict=True)


@pytest.mark.parametrize(
    "frequency", [pd.DateOffset(months=1), pd.offsets.CustomBusinessDay(holidays=["2030-06-03"])]
)
def test_a_frequency_that_its_name_does_not_describe_arrives(
    folder: Folder, frequency: Any
) -> None:
    assert folder.trip(pd.date_range("2030", periods=2, freq=frequency)).freq == frequency


def test_a_subclass_arrives_or_is_refused(folder: Folder) -> None:
    assert folder.trip(np.ones(1, "i4,f8").view(np.recarray)).f0 == [1]
    cells = [HTTPStatus.OK, Counter(a=1), defaultdict(list, a=[1])]
    assert repr(folder.trip(pd.Series(cells)).tolist()) == repr(cells)
    with pytest.raises(ValueError, match="this Prices would arrive as a plain DataFrame"):
        folder.dump(type("Prices", (pd.DataFrame,), {})())


def test_a_path_is_not_taken_for_the_content_of_its_file(folder: Folder) -> None:
    with pytest.raises(ValueError, match=r"write str\(path\) for the name"):
        folder.dump(Path(__file__))


@pytest.mark.parametrize("index", [None, pd.Index(["a", "b"], name="key")])
def test_pyarrow_and_flowctl_read_the_frames_of_each_other(folder: Folder, index: Any) -> None:
    frame = pd.DataFrame({"n": pd.array([1, None]), "kind": pd.Categorical(["a", "b"])}, index)
    reference = json.loads(folder.dump(frame))
    table = pa.ipc.open_file(folder.reader.source(reference)).read_all()
    pd.testing.assert_frame_equal(table.to_pandas(), frame)
    table = pa.Table.from_pandas(frame)
    with pa.ipc.new_file(file := io.BytesIO(), table.schema) as writer:
        writer.write(table)
    body = json.dumps({**reference, "data": b64encode(file.getvalue()).decode()})
    pd.testing.assert_frame_equal(folder.reader.load(body.encode()), frame)


@pytest.mark.parametrize("count", [0, 4, 40_000])
@pytest.mark.parametrize("dtype", ["float32", ">i8", "U3", "datetime64[s]", "i4,f8"])
def test_arrays_return_as_they_were(folder: Folder, count: int, dtype: str) -> None:
    array = np.arange(count).astype(dtype).reshape(2, -1 if count else 0).T
    found = folder.trip(array)
    np.testing.assert_array_equal(found, array, strict=True)
    assert type(found) is np.ndarray
    assert found.flags.writeable


def test_the_files_have_standard_formats(folder: Folder) -> None:
    array, table = np.ones(10_000), pl.DataFrame({"n": range(10_000)})
    first, second = (
        folder.files / f"{name}{WRITTEN}" for name in ids_in(folder.dump([array, table]))
    )
    np.testing.assert_array_equal(np.load(first), array)
    assert pa.ipc.open_file(second).read_all().num_rows == 10_000


def test_a_changed_array_leaves_its_file_unchanged(folder: Folder) -> None:
    body = folder.dump(np.zeros(10_000))
    folder.reader.load(body)[:] = 1
    assert not folder.reader.load(body).any()


def test_pickle_is_never_read(folder: Folder) -> None:
    np.save(file := io.BytesIO(), np.array([object()]), allow_pickle=True)
    for data in (file.getvalue(), pickle.dumps([1])):
        body = {
            "$flowctl": "",
            "type": "numpy.ndarray",
            "size": 1,
            "data": b64encode(data).decode(),
        }
        with pytest.raises(ValueError, match="pickle"):
            folder.reader.load(json.dumps(body).encode())


@pytest.mark.parametrize("size", [0, 5, 100_000])
def test_paths_and_open_files(folder: Folder, tmp_path: Path, size: int) -> None:
    (path := tmp_path / "a b.txt").write_bytes(content := b"\r\n" * size)
    with path.open("rb") as binary:
        binary.read(1)
        copy, rest, text = folder.trip([FileCopy(path), binary, io.StringIO("ü" * size)])
    assert (copy.name, copy.read_bytes()) == (path.name, content)
    assert (rest.read(), text.read()) == (content[1:], "ü" * size)
    folder.reader.close()
    assert (copy.exists(), rest.closed) == (False, True)


@pytest.mark.parametrize("content", [b"ab" * 40_000, "äb"], ids=["binary", "text"])
def test_an_open_file_can_be_sent_again(folder: Folder, content: Any) -> None:
    file = io.BytesIO(content) if isinstance(content, bytes) else io.StringIO(content)
    file.read(1)
    assert [folder.trip(file).read() for _ in range(2)] == [content[1:]] * 2
    folder.reader.close()


def test_a_pipe_is_sent(folder: Folder) -> None:
    reading, writing = os.pipe()
    os.write(writing, b"abc")
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        assert folder.trip(pipe).read() == b"abc"


def test_the_name_of_a_file_cannot_leave_its_folder(folder: Folder, tmp_path: Path) -> None:
    body = b'{"$flowctl": "", "type": "file", "size": 0, "name": "../../x", "data": ""}'
    assert folder.reader.load(body).parent.parent == tmp_path


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (np.array([object()]), "would need pickle"),
        (np.ma.array([1], mask=[True]), "would lose its mask"),
        (np.zeros(1, [(f"field{n}", "f8") for n in range(900)]), "so many fields"),
        (pd.DataFrame({"a": [object()]}), "column 'a': .* would need pickle"),
        (pd.DataFrame({"a": [1j]}), "column 'a'"),
        (pl.DataFrame({"a": pl.Series([object()], dtype=pl.Object)}), "column 'a'"),
        (pd.DataFrame({"a": pd.arrays.SparseArray([1])}), "column 'a'"),
        (Path("/"), "is not a file"),
        ({1}, "set is not JSON serializable"),
        (float("nan"), "Out of range"),
    ],
)
def test_what_cannot_be_sent_leaves_no_file(folder: Folder, value: object, reason: str) -> None:
    with pytest.raises((TypeError, ValueError), match=reason):
        folder.dump([np.ones(10_000), value])
    assert not list(folder.files.iterdir())


def test_small_members_of_a_large_object_stay_in_the_message(folder: Folder) -> None:
    value = {"order": {"id": 7, "text": "x" * LARGE, "type": "a"}, "array": np.ones(5000)}
    body = folder.dump(value)
    assert len(body) < 400
    assert LARGE + 40_000 < full_size(body) < LARGE + 41_000
    assert (find("order.id", Value(body)), find("order.text.type", Value(body))) == (7, None)
    assert folder.reader.load(body)["order"] == value["order"]


@pytest.mark.parametrize("separators", [(",", ":"), (", ", ": "), (",", ": ")])
@pytest.mark.parametrize("keys", ["x", "xa", "ax", "axb"])
def test_a_large_member_is_stored_alike_from_any_style_of_json(
    folder: Folder, keys: str, separators: tuple[str, str]
) -> None:
    value = {key: ["y" * LARGE, 1, 2] if key == "x" else {"x": "ü"} for key in keys}
    given = json.dumps(value, ensure_ascii=False, separators=separators).encode()
    body = ValueWriter(str(folder.files)).dump(value, given)

    (file,) = folder.files.iterdir()
    assert file.read_bytes() == json.dumps(value["x"], separators=(",", ":")).encode()
    assert folder.reader.load(body) == value


def test_a_stored_list_names_the_values_inside_it(folder: Folder) -> None:
    body = folder.dump(["x" * LARGE, b"y" * 100_000])
    assert {f"{name}{WRITTEN}" for name in ids_in(body)} == {f.name for f in folder.files.iterdir()}
    assert folder.reader.load(body) == ["x" * LARGE, b"y" * 100_000]


def test_the_chunks_of_a_stored_list_are_read_alone(folder: Folder) -> None:
    items = [{"n": n, "text": 'ü ],"' * 2000, "data": b"\0"} for n in range(101)]
    chunks = split_list(json.loads(folder.dump(items)), 40) or []
    parts = [part for chunk in chunks for part in split_list(chunk, 15) or ()]
    found = folder.reader.load(json.dumps(parts).encode())
    assert list(map(len, found)) == [15, 15, 10, 15, 15, 10, 15, 6]
    assert [item for part in found for item in part] == items


@pytest.mark.parametrize("value", [{"$flowctl": 1}, {"$flowctl": "x", "type": "bytes", "size": 1}])
def test_other_objects_with_the_key_stay_json(folder: Folder, value: object) -> None:
    assert folder.trip(value) == value


def test_annotations_check_the_type() -> None:
    array = np.ones(2)
    assert converter(dict[str, npt.NDArray[np.float64]]).dump({"a": array})["a"] is array
    assert converter(pd.DataFrame | None).load(None) is None
    assert converter(BinaryIO).dump(file := io.BytesIO()) is file
    assert converter(Path).dump(Path("/a")) == "/a"
    assert converter(Path).load(Path("/a")) == Path("/a")
    with pytest.raises(Mismatch, match=r"expected pandas\.DataFrame"):
        converter(pd.DataFrame).load(pl.DataFrame())
