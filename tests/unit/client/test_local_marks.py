"""Marks carry types to Python functions, and no other reader notices them."""

import base64
import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import numpy as np
import pydantic
import pytest

from flowctl import App, LocalFlow, parallel
from flowctl.api.inputs import payloads_of
from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.model.calls import field_paths
from flowctl.model.calls.values import Value
from flowctl.portable.converters.conversion import converter
from flowctl.portable.formats.references import inline_reference
from flowctl.portable.formats.unset_marks import without_marks
from flowctl.portable.formats.value_files import ValueReader, ValueWriter
from flowctl.services.values.edited_inputs import with_marks
from tests.support.typed_values import described

NINE = datetime(2030, 3, 30, 9, tzinfo=ZoneInfo("Europe/Berlin"))
REFERENCE = {"$flowctl": "", "type": "json", "size": 1, "data": "MQ=="}
app = App("marks")


@app.task
def echo(value: Any) -> Any:
    return value


@app.task
def pair(first: Any, second: Any) -> Any:
    return first, second


@app.task
def each(values: Any) -> Iterator[Any]:
    yield from values


@app.task
def relay(value: Any) -> None:
    echo.send(value)


@app.task
def total() -> tuple[Decimal, datetime]:
    return Decimal("1.50"), datetime(2030, 1, 31, tzinfo=UTC)


class User(pydantic.BaseModel):
    name: str
    _is_admin: bool = False


@app.task(webhook=True)
def sign_up(user: User) -> bool:
    return user._is_admin


@app.task(webhook=True)
def forward(body: dict[str, Any]) -> Any:
    return body


def body_of(value: Any) -> bytes:
    return ValueWriter().dump(converter(Any).dump(value))


@pytest.mark.slow
@pytest.mark.parametrize(
    "value",
    [
        NINE,
        Counter(),
        bytearray(b"a"),
        [(1, Decimal("1.50")), (2, None)],
        {"$flowctl_unset": ["a"], "inner": REFERENCE},
        ("a" * 2**21, NINE),
        [NINE.replace(tzinfo=timezone(timedelta(), f"{n:1000}")) for n in range(300)],
    ],
    ids=["time", "empty", "binary", "rows", "like marks", "stored", "stored mark"],
)
def test_a_value_arrives_along_the_steps_of_a_run(value: Any) -> None:
    with LocalFlow() as flow:
        relay.call(value)
        assert described(flow.results(echo)) == described([value])
        chained = echo.s(value).then(pair, second=(1,)).call()
        assert described(chained) == described((value, (1,)))


@pytest.mark.slow
def test_the_results_of_branches_and_the_items_of_a_list_keep_their_types() -> None:
    rows = [(1, Decimal("1.50")), NINE, "a"]
    with LocalFlow():
        assert described(parallel(echo.s((1,)), echo.s(NINE)).call()) == described(((1,), NINE))
        assert described(echo.map(rows).call()) == described(rows)
        assert described(each.s(rows).call()) == described(rows)


def test_an_annotated_result_keeps_its_types_for_a_parameter_without_annotation() -> None:
    with LocalFlow():
        assert described((total.s() | echo).call()) == described(total())
        assert described(total.call()) == described(total())


def test_a_tuple_may_contain_a_stored_array() -> None:
    with LocalFlow():
        result = pair.call(np.ones(10_000), 2)
    assert (type(result), result[0].sum(), result[1]) == (tuple, 10_000, 2)


def test_a_reader_without_annotations_gets_the_marked_types() -> None:
    with LocalFlow() as flow:
        pair.call(NINE, {"at": (52, 13)})
        assert flow.results("tasks.pair") == [(NINE, {"at": (52, 13)})]


def test_a_field_path_reads_through_marks() -> None:
    assert field_paths.find("1.id", Value(body_of((NINE, {"id": Decimal(7)})))) == "7"
    assert field_paths.find("at.0", Value(body_of({"at": (52, 13)}))) == 52


def test_the_link_of_an_approval_is_masked_inside_a_tuple() -> None:
    value = ("https://example.org/approve/fca_" + "0" * 64, "fca_***")
    body = body_of(value)
    assert converter(Any).load(ValueReader(str).load(body, keeps_marks=True)) == value

    recorded = hide_links_in_body(body)
    assert without_marks(recorded) == b'["https://example.org/approve/fca_***","fca_***"]'
    assert b"0000" not in base64.b64decode(json.loads(recorded)["data"])


def test_a_delivery_to_a_webhook_has_no_marks() -> None:
    admin = User(name="Eve")
    admin._is_admin = True
    body = converter(User).dump(admin)
    with LocalFlow() as flow:
        flow.deliver(sign_up, body)
        flow.deliver(forward, body)
        assert (flow.results(sign_up), flow.results(forward)) == ([False], [body])
        assert sign_up.call(admin)


def test_a_request_over_http_has_no_marks() -> None:
    admin = User(name="Eve")
    admin._is_admin = True
    users = converter(User)
    body = json.dumps(users.dump(admin)).encode()

    for given in (body, json.dumps(inline_reference(body)).encode()):
        (payload,) = payloads_of(given, "application/json")
        assert not users.load(ValueReader(str).load(payload.body, keeps_marks=True))._is_admin


def test_a_value_keeps_its_marks_where_its_stored_parts_are_resolved() -> None:
    resolved = json.dumps(ValueReader(str).load_json(body_of((1, NINE)))).encode()
    value = converter(Any).load(ValueReader(str).load(resolved, keeps_marks=True))
    assert described(value) == described((1, NINE))


@dataclass
class Invoice:
    due: datetime
    net: int
    gross: int = field(init=False)
    note: str = field(init=False, default="")

    def __post_init__(self) -> None:
        self.gross = 2 * self.net


def test_an_edit_keeps_the_types_and_computes_fields_again() -> None:
    invoices = converter(Invoice)
    invoice = Invoice(NINE, 10)
    invoice.note = "urgent"
    before = json.dumps(invoices.dump(invoice)).encode()

    edited = with_marks(before, without_marks(before).replace(b"10", b"20"))

    arrived = invoices.load(json.loads(edited))
    assert (arrived.due.tzinfo, arrived.gross, arrived.note) == (NINE.tzinfo, 40, "urgent")
