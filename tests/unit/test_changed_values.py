"""A value that arrives changed is warned of, also if it compares equal; one that does not is not."""

import enum
import io
import os
import warnings
from collections import Counter
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Any, TextIO
from zoneinfo import ZoneInfo

import msgspec
import polars as pl
import pyarrow as pa
import pydantic
import pytest

from flowctl import FileCopy
from flowctl.portable.converters.conversion import converter

BERLIN = ZoneInfo("Europe/Berlin")
NAN = float("nan")


class Color(enum.StrEnum):
    RED = "red"


def in_model(annotation, value):
    model = pydantic.create_model("Model", part=(annotation, ...))
    return converter(model).dump(model(part=value))


def in_struct(annotation, value):
    struct = msgspec.defstruct("Model", [("part", annotation)])
    return converter(struct).dump(struct(value))


def alone(annotation, value):
    return converter(annotation).dump(value)


@pytest.mark.parametrize("send", [alone, in_model, in_struct])
def test_a_time_that_loses_daylight_saving_rules_is_warned_of(send):
    with pytest.warns(UserWarning, match="fixed offset instead of its time zone"):
        send(list[datetime], [datetime(2030, 1, 1, tzinfo=BERLIN)])
    with pytest.warns(UserWarning, match="without its `fold`"):
        send(datetime, datetime(2030, 10, 27, 2, 30, fold=1))  # noqa: DTZ001
    for zone in (None, UTC, ZoneInfo("UTC"), ZoneInfo("Asia/Tokyo")):
        send(datetime, datetime(2030, 1, 1, tzinfo=zone))


def test_a_validator_that_restores_the_zone_loses_nothing():
    local = Annotated[datetime, pydantic.AfterValidator(lambda at: at.astimezone(BERLIN))]
    with warnings.catch_warnings(record=True, action="always") as shown:
        in_model(local, datetime(2030, 1, 1, tzinfo=BERLIN))
    assert shown == []


@pytest.mark.parametrize(
    ("annotation", "value", "warning"),
    [
        (Color | str, Color.RED, "Model.part: this Color arrives as str"),
        (dict[str, Any], {"a": [Color.RED]}, "this Color arrives as str"),
        (set[Color | str], {Color.RED}, "this Color arrives as str"),
        (Any, {Color.RED: 1}, "this Color arrives as str"),
        (Any, Counter(a=1), "this Counter arrives as dict"),
    ],
)
def test_an_equal_value_of_another_class_in_a_model_is_warned_of(annotation, value, warning):
    with pytest.warns(UserWarning, match=warning):
        in_model(annotation, value)


def test_an_enum_that_arrives_is_not_warned_of():
    with warnings.catch_warnings(record=True, action="always") as shown:
        in_model(list[Color | None], [Color.RED])
        in_model(Color | str, "red")
        in_model(Annotated[Color | str, pydantic.Field(union_mode="left_to_right")], Color.RED)
    assert shown == []


def test_a_number_that_is_too_long_for_a_decimal_is_warned_of():
    assert converter(Decimal).load(123456789012345.0) == 123456789012345
    with pytest.warns(UserWarning, match="may have been rounded"):
        converter(Decimal).load(0.12345678901234567890)


@dataclass
class Upload:
    file: FileCopy
    cents: int = 0
    signs: bool = False
    size: int = field(init=False)

    def __post_init__(self):
        self.cents *= 100
        if self.signs:
            self.file.write_text(self.file.read_text() + "!")
        self.size = len(self.file.read_text().rstrip("!"))


def test_a_constructor_is_tried_on_a_copy_of_its_file(tmp_path):
    (file := FileCopy(tmp_path / "a.txt")).write_text("hi")
    alone(Upload, Upload(file))
    with pytest.warns(UserWarning, match=r"Upload\.cents arrives with another value"):
        alone(Upload, Upload(file, cents=2))
    with pytest.warns(UserWarning, match="a file arrives with another content"):
        alone(Upload, Upload(file, signs=True))
    assert file.read_text() == "hi!"


@dataclass
class Rows:
    file: TextIO
    header: str = ""

    def __post_init__(self):
        self.header = self.file.readline()


def test_a_constructor_is_tried_without_using_up_an_open_file():
    rows = Rows(io.StringIO("name\nann\n"))
    with pytest.warns(UserWarning, match=r"Rows\.header arrives with another value"):
        alone(Rows, rows)
    assert rows.file.read() == "ann\n"
    reading, writing = os.pipe()
    os.write(writing, b"name\nann\n")
    os.close(writing)
    with os.fdopen(reading) as pipe:
        with pytest.warns(UserWarning, match="cannot be tried here"):
            alone(Rows, Rows(pipe))
        assert pipe.read() == "ann\n"


@pytest.mark.parametrize("make", [pa.table, pa.record_batch, pl.DataFrame])
@pytest.mark.parametrize(
    ("first", "second", "is_changed"),
    [
        ([NAN, 0.3, None], [NAN, 0.1 + 0.2, None], False),
        ([[NAN, 0.3]], [[NAN, 0.1 + 0.2]], False),
        ([NAN, 0.3], [NAN, 0.4], True),
        ([NAN, 0.3], [None, 0.3], True),
        ([10**18, None], [10**18 + 1, None], True),
    ],
)
def test_nan_and_rounding_are_no_change_of_a_table(make, first, second, is_changed, recwarn):
    versions = iter([first, second])

    def compute(self):
        self.table = make({"name": ["a"] * len(first), "value": next(versions)})

    table_type = type(make({"a": [1]}))
    report = make_dataclass("Report", [("table", table_type)], namespace={"__post_init__": compute})
    alone(report, report(None))
    assert bool(recwarn) == is_changed
