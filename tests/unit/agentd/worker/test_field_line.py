"""Calls keep their order while the fields of their stored values are read."""

import json

from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.partitions import held_call_of
from agentd.worker.intake.field_line import FieldLine, Passed
from flowctl.model.calls.messages import Failure
from flowctl.model.networks.limits import PartitionLimit
from tests.support.flows import NOW, item, plug, route

LIMITED = route(limit=PartitionLimit(by="id", concurrency=1))
OTHER = route(inbound=plug("read.file", "parse.other"))
STORED = json.dumps({"$flowctl": "a" * 32, "type": "dict", "size": 1_500_000}).encode()


def pass_on(line: FieldLine, *calls: ActiveCall, cancelled: str = "") -> Passed:
    return line.pass_on(calls, lambda call: call.message.id == cancelled, lambda: NOW)


def blocked_line() -> tuple[FieldLine, ActiveCall, ActiveCall]:
    """Return a line with a call whose field is being read, and a small call behind it."""
    line = FieldLine(lambda _call: ())
    large = item(LIMITED, CallState.RECEIVED, call_id="large", body=STORED)
    small = item(LIMITED, CallState.RECEIVED, call_id="small", body=b'{"id": 7}')
    assert pass_on(line, large, small) == Passed(ready=[], early=[], reads=[large])
    return line, large, small


def test_only_calls_of_the_same_socket_wait_behind_a_read() -> None:
    line, large, small = blocked_line()
    other = item(OTHER, CallState.RECEIVED, call_id="other", body=STORED)
    assert pass_on(line, other) == Passed(ready=[other], early=[], reads=[])
    large.add_fields(dict.fromkeys(large.unread, 7))
    assert pass_on(line).ready == [large, small]
    assert held_call_of(large, ()).partition == "7"


def test_a_cancelled_call_does_not_wait_for_its_read() -> None:
    line, large, small = blocked_line()
    assert pass_on(line, cancelled="large").ready == [large, small]


def test_a_failed_read_does_not_block_later_calls() -> None:
    line, large, small = blocked_line()
    large.add_fields(failure := Failure(type="value", message="it is not stored"))
    assert (pass_on(line).ready, large.fetched) == ([large, small], failure)
