"""Calls in short frames, and outcomes that are collected, with a real executor."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from agentd.execution.frames import Kind, pack
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.commits import Commit
from agentd.worker.executors import process, serial
from agentd.worker.executors.executor_manager import COLLECT_SECONDS, MAX_COLLECTED, EndedCalls
from agentd.worker.intake.pace import MeanDuration
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import JSON
from tests.support import executor_harness, previous_release
from tests.support.flows import NOW, item, plug, route
from tests.support.stores import finished_commit

CODE = """
import time

def rows(value, context):
    if value == "hang":
        time.sleep(60)
    return value if isinstance(value, bytes) else [value, vars(context)]
"""
ROUTE = route()


class Stand(executor_harness.Stand):
    code = CODE

    def run(self, *items: ActiveCall) -> list[Any]:
        self.ended.clear()
        self.give(items)
        self.turn_until(lambda: len(self.ended) == len(items))
        return [
            json.loads(end.result.body) if end.result.content_type == JSON else end.result.body
            for _, end in self.ended
        ]


@pytest.fixture
def stand(tmp_path: Path) -> Iterator[Stand]:
    made = Stand(tmp_path)
    yield made
    made.crew.close()


@pytest.fixture
def kinds(monkeypatch: pytest.MonkeyPatch) -> list[Kind]:
    sent: list[Kind] = []
    monkeypatch.setattr(process, "pack", lambda *frame: sent.append(frame[0]) or pack(*frame))
    return sent


def mixed_calls() -> list[ActiveCall]:
    return [
        item(ROUTE, call_id="c1", body=b"1"),
        item(ROUTE, call_id="c2", body=b"2", attempt=3, parent="c1"),
        item(ROUTE, call_id="c3", body=b"3", content_type="text/plain"),
        item(ROUTE, call_id="c4", body=b"4", content_type="application/octet-stream"),
        item(ROUTE, call_id="c5", body=b'{"value": 5}'),
        item(ROUTE, call_id="c6", body=b'{"value": 6}', content_type=ARGUMENTS),
        item(
            route(inbound=plug("a.b", "other.rows")),
            call_id="c7",
            body=b'{"value": 7}',
            content_type=ARGUMENTS,
        ),
    ]


def test_short_frames_mean_the_same_as_full_ones(
    stand: Stand, kinds: list[Kind], monkeypatch: pytest.MonkeyPatch
) -> None:
    short = stand.run(*mixed_calls())
    assert kinds[:3] == [Kind.ROUTE, Kind.SHORT_CALL, Kind.SHORT_CALL]
    kinds.clear()
    monkeypatch.setattr(serial, "_needs_whole_head", lambda _call: True)
    assert stand.run(*mixed_calls()) == short
    assert set(kinds) == {Kind.CALL}
    assert short[1][1].items() >= {"call_id": "c2", "attempt": 3, "parent": "c1"}.items()


@pytest.mark.slow("releases")
def test_an_executor_of_the_previous_release_returns_the_same(
    stand: Stand, kinds: list[Kind], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected = stand.run(*mixed_calls()[:5])
    released = previous_release.shared_release(previous_release.PREVIOUS).packages
    monkeypatch.setattr(Stand, "program", released / "agentd/runtime/executor.py")
    with closing((older := Stand(tmp_path)).crew):
        kinds.clear()
        assert older.run(*mixed_calls()[:5]) == expected
        assert Kind.SHORT_CALL in kinds


def finish_one_of_two(stand: Stand) -> None:
    stand.give([item(ROUTE, call_id="c1", body=b"1"), item(ROUTE, call_id="c2", body=b'"hang"')])
    add = EndedCalls.add

    def add_as_short(calls: EndedCalls, ended: Any, now: float) -> bool:
        """On a busy machine, the first call can take too long to be collected."""
        return add(calls, [(call, replace(end, duration=0.001)) for call, end in ended], now)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EndedCalls, "add", add_as_short)
        stand.turn_until(lambda: stand.crew.running_calls()[0].message.id == "c2")
    assert not stand.ended


def test_a_collected_outcome_is_reported_in_time(stand: Stand) -> None:
    finish_one_of_two(stand)
    assert stand.crew.supervise() == COLLECT_SECONDS
    stand.clock.seconds = COLLECT_SECONDS
    stand.crew.supervise()
    assert [call.message.id for call, _ in stand.ended] == ["c1"]


def test_a_collected_outcome_is_reported_before_the_worker_ends(stand: Stand) -> None:
    finish_one_of_two(stand)
    stand.crew.close()
    assert [call.message.id for call, _ in stand.ended] == ["c1"]


def test_collection_time_counts_towards_the_commit_delay() -> None:
    ended, waited = EndedCalls(), []
    ended.add([(item(ROUTE), CallEnd(NOW, NOW, 0.005))], 1.0)
    ended.give(lambda _: waited.append(ended.waited), 1.02)
    assert [*waited, ended.waited] == pytest.approx([0.02, 0.0])


def test_only_short_calls_that_nothing_waits_for_are_collected() -> None:
    def may_wait(call: ActiveCall, duration: float = 0.005, count: int = 1, **more: Any) -> bool:
        return EndedCalls().add([(call, CallEnd(NOW, NOW, duration, **more))] * count, 0.0)

    assert may_wait(item(ROUTE))
    assert not may_wait(item(ROUTE), duration=0.02)
    assert not may_wait(item(ROUTE), count=MAX_COLLECTED)
    assert not may_wait(item(ROUTE), failure=Failure(type="Error", message=""))
    assert not may_wait(item(ROUTE, reply_to="sender"))
    assert not may_wait(item(route(plug("parse.rows", "store.save"))))


def test_executor_left_idle_by_packing_does_not_end_the_commit_delay(tmp_path: Path) -> None:
    stand, ended = Stand(tmp_path, executors=2), [Commit(item(ROUTE), finished_commit("c1"))]
    try:
        stand.crew.set_pace(MeanDuration(mean=0.00001, seen=50))
        assert stand.crew.linger(ended, []) == 0.0
        stand.crew.take(item(ROUTE))
        assert stand.crew.linger(ended, []) > 0.0
        stand.crew.set_pace(MeanDuration(mean=0.001, seen=50))
        assert stand.crew.linger(ended, []) == 0.0
    finally:
        stand.crew.close()
