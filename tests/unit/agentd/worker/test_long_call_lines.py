"""A worker reports its long calls, and real executors report the lines at which they are."""

from pathlib import Path

import pytest

from agentd.worker.call.routing import CallOutput
from agentd.worker.call.streams import CREDITS, Stream
from agentd.worker.status_report import snapshot
from flowctl.model.cluster.fleet import LongCall
from tests.support.executor_harness import Stand
from tests.support.flows import item, route

PLAIN = "import queue\ndef rows(value):\n queue.Queue().get()"
AWAITING = "import asyncio\nasync def rows(value):\n await asyncio.sleep(600)"
BLOCKING = "import time\nasync def rows(value):\n time.sleep(600)"


def start(folder: Path, code: str, calls: int = 1) -> Stand:
    return type("Stand", (Stand,), {"code": code, "calls_per_executor": calls})(folder)


def long_calls(stand: Stand, now: float) -> tuple[LongCall, ...]:
    return snapshot(stand.crew.pool, None, now, is_draining=False).long_calls


@pytest.mark.slow
def test_each_kind_of_call_reports_its_line_and_continues(tmp_path: Path) -> None:
    kinds = [(code, calls) for code in (PLAIN, AWAITING, BLOCKING) for calls in (1, 3)]
    stands = [start(tmp_path, code, calls) for code, calls in kinds]  # so that they wait together
    try:
        for stand in stands:
            stand.give([item(route(), call_id="hung")])
            assert long_calls(stand, 1) == ()
        for stand, (code, _) in zip(stands, kinds, strict=True):
            stand.turn_until(lambda stand=stand: long_calls(stand, 60)[0].line)
            (call,) = long_calls(stand, 60)
            assert (call.id, call.socket, stand.ended) == ("hung", "parse.rows", [])
            assert call.line.endswith(f":3 in rows: {code.splitlines()[2].strip()}")
    finally:
        for stand in stands:
            stand.crew.close()


def test_a_stream_is_as_old_as_its_last_value_unless_it_waits_for_a_queue(tmp_path: Path) -> None:
    stand = start(tmp_path, PLAIN)
    try:
        call = item(route())
        stand.give([call])
        call.stream = stream = Stream()

        def moved_at(now: float) -> float:
            return (long_calls(stand, now)[0].since - call.started_at).total_seconds()

        value = CallOutput(b"1", "application/json", None, None)
        stream.add(value, ends_portion=False, now=20)
        assert moved_at(60) == 20
        for _ in range(CREDITS):
            stream.add(value, ends_portion=True, now=70)
        assert moved_at(500) == 500
        stream.resume(1, 600)
        assert moved_at(700) == 600
    finally:
        stand.crew.close()
