"""Which types fit each other across a plug; those that contain themselves are compared once."""

from contextlib import nullcontext
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any, Literal

import pytest

from flowctl import App
from flowctl.authoring.schema_fit import Schema, misfit
from flowctl.authoring.type_checks import check_paths, type_warnings
from flowctl.errors import InvalidInput


@pytest.mark.parametrize(
    ("given", "expected", "reason"),
    [
        (dict[str, str], dict[str, int], "in its values: expected integer, got string"),
        (dict[str, int], dict[str, float], ""),
        (dict[str, Any], dict[str, int], ""),
        (tuple[int, str], tuple[int, int], "in item 1: expected integer, got string"),
        (tuple[int, str], list[int], "in item 1: expected integer, got string"),
        (tuple[int, int, int], tuple[int, int], "expected 2 items, got more"),
        (tuple[int], tuple[int, int], "expected 2 items, got fewer"),
        (list[int], tuple[int, float], ""),
        (Literal["a", "b"], Literal["a", "c"], '"b" is not accepted'),
        (Literal["a", 1], str, "1 is not accepted"),
        (Literal["a", 1], Literal["a", "b"] | int, ""),
        (str, Literal["a"], ""),
        (Decimal, datetime, "expected date-time, got decimal"),
        (datetime, str, ""),
    ],
)
def test_types_across_a_plug(given, expected, reason):
    def make(): ...

    def take(value): ...

    make.__annotations__ = {"return": given}
    take.__annotations__ = {"value": expected}
    app = App("types")
    app.plug(app.task(make), app.task(take))
    warnings = type_warnings(app)
    assert [text.endswith(f": {reason}") for text in warnings] == ([True] if reason else [])


@dataclass
class Booking:
    guest: str


@pytest.mark.parametrize("field", ["guest", "gust"])
@pytest.mark.parametrize("key", ["tags", "debounce", "delay"])
def test_a_path_that_cannot_match_is_refused(key, field):
    def make() -> Booking: ...

    def take(booking: Booking): ...

    rules = {"tags": {"tags": {"guest": field}}, "debounce": {"debounce": {"by": field, "wait": 1}}}
    app = App("paths")
    delay = {"delay": {"until": field}} if key == "delay" else {}
    app.plug(app.task(make), app.task(**rules.get(key, {}))(take), **delay)

    refused = pytest.raises(InvalidInput, match=r'cannot match .* there is no field "gust"')
    with refused if field == "gust" else nullcontext():
        check_paths(app)


def issue(kind):
    link = {"anyOf": [{"$ref": "#/$defs/Issue"}, {"type": "null"}]}
    fields = {f"link_{number}": link for number in range(10)} | {"id": {"type": kind}}
    return Schema(
        {"$ref": "#/$defs/Issue", "$defs": {"Issue": {"type": "object", "properties": fields}}}
    )


def test_a_type_with_many_links_to_itself():
    assert misfit(issue("integer"), issue("integer")) == ""
    assert (
        misfit(issue("string"), issue("integer"))
        == 'in the field "id": expected integer, got string'
    )
