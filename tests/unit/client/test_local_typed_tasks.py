"""A local flow knows the parameters of typed tasks, as a cluster does, and failures name their cause."""

import importlib
import sys
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel, ConfigDict

from flowctl import FileCopy, LocalFlow
from flowctl.errors import InvalidArguments
from flowctl.output.presenters import kinds
from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.services.calls import argument_checks, calls

SOURCE = """
from dataclasses import dataclass

from flowctl import App, Context

app = App("typed")


@dataclass
class Order:
    id: int


@app.task(webhook=True)
def receive(order: Order) -> int:
    return order.id


@app.task(join={"by": "id", "timeout": "1h"})
def ship(order: Order, payment: Order) -> None:
    pass


@app.task(context=True, cron="0 3 * * *")
def report(context: Context) -> str:
    return f"{context.due_at:%Y}"
"""


@pytest.fixture
def typed(tmp_path, monkeypatch):
    (tmp_path / "typed_orders.py").write_text(SOURCE)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("typed_orders")
    del sys.modules["typed_orders"]


@pytest.fixture
def flow(typed):
    with LocalFlow() as opened:
        yield opened


def test_the_timeout_of_a_join_names_the_missing_argument(flow, typed):
    typed.ship.answer(order=typed.Order(1))
    flow.advance("61m")
    (failure,) = [call.failure for call in flow.failures() if call.socket == "tasks.ship"]
    assert failure.message.startswith("no value for payment")
    assert failure.details["missing"] == ["payment"]


def test_a_delivery_is_checked_against_the_annotations(flow, typed):
    with pytest.raises(InvalidArguments, match="id"):
        flow.deliver(typed.receive, {"id": "one"})
    assert flow.deliver(typed.receive, {"id": 1, "further": True}).result() == 1


def test_an_object_of_arguments_is_refused_with_the_way_to_name_them(flow, typed):
    typed.receive.send(typed.Order(1))
    socket = flow._control.store.flows.socket("tasks.receive", "typed")
    for body, is_advised in ((b'{"order": {"id": 1}}', True), (b'{"id": "one"}', False)):
        with pytest.raises(InvalidArguments) as refusal:
            argument_checks.check_loaded(socket, [calls.json_payload(body)], is_delivery=False)
        assert ("--arg NAME=JSON" in refusal.value.remedy) == is_advised


def test_a_missing_due_time_is_explained(flow, typed):
    typed.report.send()
    (call,) = flow.failures()
    assert "use flowctl schedule fire tasks.report" in call.failure.message
    assert "typed_orders.py" in call.failure.traceback.splitlines()[1]


def test_only_a_socket_with_a_join_shows_its_rule(flow, typed):
    typed.receive.send(typed.Order(1))
    plain = kinds.sheet(flow._control, "socket", "tasks.receive")
    assert "join" not in dict(plain.properties)
    assert [queue["held_calls"] for queue in plain.document["queues"]] == [0, 0]
    assert "join" in dict(kinds.sheet(flow._control, "socket", "tasks.ship").properties)


@pytest.mark.parametrize("annotation", [FileCopy, Path, Any])
def test_a_file_copy_in_a_model_is_refused(annotation):
    class Upload(BaseModel):
        model_config = ConfigDict(arbitrary_types_allowed=True)
        files: list[annotation]

    with pytest.raises(Mismatch, match=r"files\[0\]: .* cannot carry a FileCopy"):
        converter(Upload).dump(Upload(files=[FileCopy(__file__)]))
