"""A value that compares equal can still have changed: it arrives as it is, or is refused."""

import copy
import enum
import io
import os
import threading
import time
from collections import Counter, defaultdict
from contextlib import nullcontext
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from typing import Annotated, Any, TextIO
from zoneinfo import ZoneInfo

import msgspec
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pydantic
import pytest
from dateutil import tz
from django.db.models import TextChoices
from django.utils.datastructures import MultiValueDict
from django.utils.safestring import SafeString

from flowctl import FileCopy
from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats.type_marks import Marked, box, marked
from flowctl.portable.formats.unset_marks import unmarked
from tests.support.typed_values import described

BERLIN = ZoneInfo("Europe/Berlin")
NAN = float("nan")


class Color(enum.StrEnum):
    RED = "red"


def alone(annotation, value):
    found = converter(annotation)
    return found.load(found.dump(value))


def in_model(annotation, value):
    model = pydantic.create_model("Model", part=(annotation, ...))
    return alone(model, model(part=value)).part


def in_struct(annotation, value):
    struct = msgspec.defstruct("Model", [("part", annotation)])
    return alone(struct, struct(value)).part


def constrained(annotation, value):
    return alone(Annotated[annotation, pydantic.Field()], value)


@pytest.mark.parametrize("send", [alone, in_model, in_struct, constrained])
def test_a_time_keeps_its_daylight_saving_rules(send):
    (start,) = send(list[datetime], [datetime(2030, 3, 30, 9, tzinfo=BERLIN)])
    assert (start + timedelta(days=1)).isoformat() == "2030-03-31T09:00:00+02:00"
    assert send(datetime, datetime(2030, 10, 27, 2, 30, fold=1)).fold == 1  # noqa: DTZ001


def test_a_zone_of_dateutil_computes_as_before():
    start = alone(datetime, datetime(2030, 3, 30, 9, tzinfo=tz.gettz("Europe/Berlin")))
    assert (start + timedelta(days=1)).isoformat() == "2030-03-31T09:00:00+02:00"


def test_a_zone_without_a_name_is_refused():
    with pytest.raises(Mismatch, match="has no name"):
        alone(datetime, datetime(2030, 1, 1, tzinfo=tz.tzstr("CET-1CEST")))


def test_a_validator_of_the_receiver_decides_about_the_zone():
    in_utc = Annotated[datetime, pydantic.AfterValidator(lambda at: at.astimezone(UTC))]
    sent = pydantic.create_model("Sent", at=(datetime, ...))
    read = pydantic.create_model("Read", at=(in_utc, ...))
    written = converter(sent).dump(sent(at=datetime(2030, 1, 1, tzinfo=BERLIN)))
    assert converter(read).load(written).at.tzinfo is UTC


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Color | str, Color.RED),
        (Color | str, "red"),
        (dict[str, Any], {"a": [Color.RED]}),
        (set[Color | str], {Color.RED}),
        (Any, {Color.RED: 1}),
        (Any, Counter(a=1)),
        (pydantic.AwareDatetime, datetime(2030, 1, 1, tzinfo=BERLIN)),
    ],
)
def test_an_equal_value_of_another_class_arrives_in_a_model(annotation, value):
    assert described(in_model(annotation, value)) == described(value)


def test_data_in_a_model_is_not_taken_for_a_mark_or_a_reference():
    assert in_model(dict, {"$flowctl_unset": ["a"], "a": 1}) == {"$flowctl_unset": ["a"], "a": 1}
    with pytest.raises(Mismatch, match="would not arrive in a model"):
        in_model(dict, {"$flowctl": "", "type": "json", "size": 1, "data": "MQ=="})


class Status(TextChoices):
    PAID = "paid", "Paid in full"


class Results(dict):
    """Like the results of a serializer of Django REST framework."""

    def __reduce__(self):
        return dict, (dict(self),)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (str, Status.PAID),
        (Annotated[str, pydantic.Field(max_length=9)], Status.PAID),
        (str, SafeString("<b>")),
        (int, HTTPStatus.OK),
        (float, np.float64(1.5)),
        (datetime, pd.Timestamp("2030-01-31", tz="Europe/Berlin")),
        (timedelta, pd.Timedelta(days=1)),
        (Any, [np.int8(1), np.float32(0.5), np.True_, np.str_("a")]),
        (Any, {Status.PAID: SafeString("<b>")}),
        (Any, time.gmtime(0)),
        (Counter[int], Counter({1: 2})),
        (defaultdict[str, set[int]], defaultdict(set, a={1})),
    ],
)
def test_an_instance_of_a_subclass_keeps_its_class(annotation, value):
    assert described(alone(annotation, value)) == described(value)


def test_a_row_whose_class_is_made_for_each_query_keeps_its_names():
    (row,) = alone(Any, list(pd.DataFrame({"total": [5]}).itertuples()))
    assert (row, row.total) == ((0, 5), 5)


def test_a_dict_whose_copies_are_plain_arrives_as_its_copy():
    results = Results(a=1)
    results.serializer = object()
    assert described(alone(Any, results)) == described(copy.copy(results))


@pytest.mark.parametrize(
    ("value", "complaint"),
    [
        (defaultdict(lambda: 1), "the factory of this defaultdict"),
        (MultiValueDict({"a": [1, 2]}), "this MultiValueDict would arrive changed"),
        (type("Local", (str,), {})("a"), "this Local would arrive as str"),
        (type("Local", (list,), {})(), "this Local would arrive as list"),
    ],
)
def test_a_subclass_that_cannot_be_made_again_is_refused(value, complaint):
    with pytest.raises(Mismatch, match=complaint):
        alone(Any, value)


@pytest.mark.parametrize(
    ("annotation", "value", "arrived"),
    [(float, 3, 3.0), (list[int], (1, 2), [1, 2]), (int, np.int64(1), 1)],
)
def test_a_value_of_another_type_is_converted_to_the_annotated_one(annotation, value, arrived):
    assert described(alone(annotation, value)) == described(arrived)


def test_a_mark_yields_only_what_the_annotation_allows():
    assert described(converter(list[int]).load(converter(Any).dump((1, 2)))) == described([1, 2])
    assert type(converter(str).load(Marked("ls", {"class": "subprocess:Popen"}))) is str
    with pytest.raises(Mismatch, match="import the module antigravity"):
        converter(Any).load(Marked([], {"type": "list", "class": "antigravity:List"}))


class Login(pydantic.BaseModel):
    age: int = pydantic.Field(ge=18)
    token: str = pydantic.Field(exclude=True)
    _connection: Any = None


def test_a_mark_does_not_bypass_the_checks_of_a_model():
    found = converter(Login)
    written = found.dump(Login(age=20, token="t"))
    assert unmarked(written) == {"age": 20}
    arrived = found.load(marked(written, {"fields": {"age": box(5)}}))
    assert (arrived.age, arrived.token) == (20, "t")


def test_a_private_attribute_that_cannot_be_sent_is_refused():
    login = Login(age=20, token="t")
    login._connection = object()
    with pytest.raises(Mismatch, match=r"_connection: .* would not arrive"):
        alone(Login, login)


@dataclass
class Folder:
    children: list[Folder]
    parent: Folder | None = field(init=False, default=None, compare=False)
    lock: threading.Lock = field(init=False, default_factory=threading.Lock)

    def __post_init__(self):
        for child in self.children:
            child.parent = self


def test_what_the_constructor_restores_need_not_be_sendable():
    root = alone(Folder, Folder([Folder([]), Folder([])]))
    assert [child.parent is root for child in root.children] == [True, True]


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
    with pytest.raises(Mismatch, match="cents: 200 would arrive as 20000"):
        alone(Upload, Upload(file, cents=2))
    with pytest.raises(Mismatch, match="a file would arrive with another content"):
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
    with pytest.raises(Mismatch, match=r"header: .* would arrive as"):
        alone(Rows, rows)
    assert rows.file.read() == "ann\n"
    reading, writing = os.pipe()
    os.write(writing, b"name\nann\n")
    os.close(writing)
    with os.fdopen(reading) as pipe:
        with pytest.raises(Mismatch, match="cannot be tried here"):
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
def test_nan_and_rounding_are_no_change_of_a_table(make, first, second, is_changed):
    versions = iter([first, second])

    def compute(self):
        self.table = make({"name": ["a"] * len(first), "value": next(versions)})

    table_type = type(make({"a": [1]}))
    report = make_dataclass("Report", [("table", table_type)], namespace={"__post_init__": compute})
    with pytest.raises(Mismatch, match="runs again") if is_changed else nullcontext():
        converter(report).dump(report(None))
