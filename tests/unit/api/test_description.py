"""/openapi.json describes what the server accepts and returns."""

import json
import re

import pytest
from msgspec import structs

from flowctl.api.openapi import document, takes_text
from flowctl.api.problems import response_of
from flowctl.errors import CallFailed, InvalidInput
from flowctl.model.networks.flow import Argument, Socket, SocketSpec, Task
from flowctl.recipe.syntax.times import moment
from flowctl.services.calls.http_bodies import UnsupportedType
from tests.support.stores import NOON

SOCKET = Socket(
    id="a", name="price.total", receipt="", created_at=NOON, updated_at=NOON, network="shop",
    processor="price", spec=SocketSpec(name="total", task="total"), queue="", timed_at=NOON,
)  # fmt: skip


@pytest.mark.parametrize(
    ("time", "is_valid"),
    [
        ("", True), ("0.5", True), ("90", True), ("100000", True), ("1.5h", True), ("10m", True),
        ("23:59", True), ("2026-03-01", True), ("2026-03-01T09:30", True),
        ("1793881800", False), ("24:00", False), ("2026-13-01", False), ("5 apples", False), ("-1", False),
    ],
)  # fmt: skip
def test_times_are_described_as_they_are_read(time: str, is_valid: bool) -> None:
    (since,) = (
        parameter["schema"]["pattern"]
        for parameter in document([])["paths"]["/v1/logs"]["get"]["parameters"]
        if parameter["name"] == "since"
    )
    assert bool(re.search(since, time)) is is_valid
    if is_valid:
        moment(time, NOON)
    else:
        with pytest.raises(InvalidInput):
            moment(time, NOON)


def test_the_answer_for_a_failed_function_is_described() -> None:
    described = document([SOCKET])
    responses = described["paths"]["/v1/networks/shop/sockets/price.total"]["post"]["responses"]
    answer = response_of(CallFailed("no price", kind="LookupError", call_id="1", remedy="x"))
    reference = responses[str(answer.status_code)]["content"][answer.media_type]["schema"]["$ref"]
    assert reference == "#/components/schemas/Problem"
    found = json.loads(bytes(answer.body))
    assert found.keys() <= described["components"]["schemas"]["Problem"]["properties"].keys()


@pytest.mark.parametrize(
    ("annotation", "takes"),
    [("dict", False), ("list[float]", False), ("str | None", True), ("Order", True)],
)
def test_functions_for_objects_take_no_text(annotation: str, takes: bool) -> None:
    task = Task(
        processor="price", name="total", module="m", source=f"def total(order: {annotation}): ...",
        arguments=(Argument(name="order", position=0, kind="POSITIONAL_OR_KEYWORD"),),
    )  # fmt: skip
    assert takes_text(structs.replace(SOCKET, task=task)) is takes
    assert response_of(UnsupportedType("x")).status_code == 415


def test_no_schema_for_a_whole_event_stream() -> None:
    stream = document([])["paths"]["/v1/events/stream"]["get"]["responses"]["200"]["content"]
    assert stream == {"text/event-stream": {}}
