"""Canvases over real daemons: in Python, on the command line, in recipes, through failures and kills."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from itertools import count, islice
from pathlib import Path

import pytest

from flowctl import CallFailed, Flow, funnel, parallel, pipeline, segment
from flowctl.base.system.backoff import Backoff
from flowctl.client import Pattern
from flowctl.model.states import CallStatus
from flowctl.services.calls import replies
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

CODE = (
    STEPS
    + '''
def inc(n):
    note(n)
    return n + 1

def add(left, right):
    return [left, right]

def total(numbers):
    return sum(numbers)

def count(n):
    yield from range(n)

def brittle(n):
    """Fail until the test opens the gate."""
    if not pathlib.Path(os.environ["JOURNAL"] + ".open").exists():
        raise ValueError(f"not {n}")
    return n
'''
)
NAMES = ("inc", "add", "total", "count", "brittle", "gated")


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    made = start_cluster(request, request.param, slots=8)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in made.env.items():
            if name.startswith("FLOWCTL_"):
                patch.setenv(name, value)
        yield made


@pytest.fixture(scope="module")
def played(cluster: Cluster) -> Iterator[Stage]:
    """One processor `a`, and canvases of it as processors of a recipe."""
    with stage(cluster, "sums") as made:
        processors = {
            "a": made.code_processor(CODE, *NAMES, concurrency=2),
            "b": made.code_processor(CODE, *NAMES),
            "tidy": {
                "type": "pipeline",
                "steps": ["a.inc", ["b.inc", "a.inc | a.inc"], "a.total"],
            },
            "wide": {"type": "funnel", "steps": ["a.inc", "tidy.start"], "final": "b.total"},
            "weak": {"type": "pipeline", "steps": ["a.brittle"]},
        }
        made.apply(processors, ["tidy.start -> b.gated", "weak.complete !> b.inc"])
        yield made


@pytest.fixture
def scene(played: Stage) -> Stage:
    """The same for every test, with its gate closed and nothing noted."""
    Path(f"{played.journal}.open").unlink(missing_ok=True)
    played.journal.unlink(missing_ok=True)
    return played


def test_canvases_in_python(scene: Stage) -> None:
    with Flow("sums") as flow:
        a, b = flow.a, flow.b
        assert pipeline(a.inc, b.inc, a.inc)(1, timeout=TIMEOUT) == 4
        assert (a.inc | parallel(a.inc, b.inc) | b.total)(1, timeout=TIMEOUT) == 6
        nested = funnel([a.inc, pipeline(b.inc, parallel(a.inc, a.inc), a.total)], b.total)
        assert nested(3, timeout=TIMEOUT) == 14
        cut = pipeline(a.count, segment(b.total, 4))
        assert cut(10, timeout=TIMEOUT) == [6, 22, 17]
        bound = parallel(a.add.s(right=2), a.add.s(left="l"), a.add.s(1, 2))
        assert bound(7, timeout=TIMEOUT) == [[7, 2], ["l", 7], [1, 2]]
        assert pipeline(a.inc, parallel())(1, timeout=TIMEOUT) == []
        assert asyncio.run((a.inc | b.inc).acall(1, timeout=TIMEOUT)) == 3
        endless = (a.inc | b.inc).map(count(), ahead=4, timeout=TIMEOUT)
        assert [*islice(endless, 9)] == [*range(2, 11)]
        assert asyncio.run(_collect_async(a.inc | b.inc)) == [2, 3, 4]
        first = (a.inc | b.inc).send(5, key="once")
        again = (a.inc | b.inc).send(5, key="once")
        assert first.id == again.id
        assert flow.handle(first.id).result(TIMEOUT) == 7
        assert [call.socket for call in first.trace()] == ["pipeline", "a.inc", "b.inc"]


def test_a_result_is_sent_to_the_caller(scene: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a reply, the caller would find the result only in the records, much later."""
    monkeypatch.setattr(replies, "SLOW_POLL", Backoff(10 * TIMEOUT, 10 * TIMEOUT))
    with Flow("sums") as flow:
        assert (flow.a.inc | flow.b.inc)(1, timeout=TIMEOUT) == 3
        assert (flow.a.inc | flow.b.inc | flow.a.inc)(1, timeout=TIMEOUT) == 4


async def _collect_async(pattern: Pattern) -> list[int]:
    return [item async for item in pattern.amap(range(3), timeout=TIMEOUT)]


def test_a_thousand_branches_and_a_hundred_steps(scene: Stage) -> None:
    with Flow("sums") as flow:
        a, b = flow.a, flow.b
        wide = funnel([a.inc, b.inc] * 500, b.total).send(1)
        deep = pipeline([a.inc, b.inc] * 50).send(1)
        both = pipeline([a.inc] * 3, funnel([parallel(a.inc, b.inc) | a.total] * 100, b.total))
        assert both(1, timeout=TIMEOUT) == 1000
        assert wide.result(TIMEOUT) == 2000
        assert deep.result(TIMEOUT) == 101


def test_canvases_on_the_command_line(scene: Stage) -> None:
    assert json.loads(scene.command("call", "a.inc | [b.inc, a.add(right=5)] ", "1")) == [3, [2, 5]]
    (root,) = scene.command("send", "a.count | segment(b.total, 4)", "10").split()
    assert json.loads(scene.command("result", root, "--wait")) == [6, 22, 17]
    assert "segment  finished" in scene.command("trace", root)
    result = scene.cluster.invoke("-n", "sums", "call", "a.inc | a.nothing", "1")
    assert result.returncode != 0
    assert "a.nothing" in result.stderr


def test_canvases_in_recipes(scene: Stage) -> None:
    scene.open_gate()
    before = len(scene.calls("b.gated"))
    (one,) = scene.send("tidy.start", [1])
    (two,) = scene.send("wide.start", [1])
    assert scene.values([one, two]) == [3 + 4, 2 + 7]
    # What came out of the canvas went over its plug; the inner one was a step, and is none.
    scene.wait_for_finished("b.gated", before + 1)
    assert len(scene.calls("b.gated")) == before + 1
    assert "type: funnel" in scene.command("export")


def test_failure_names_its_branch_and_can_be_repaired(scene: Stage) -> None:
    with Flow("sums") as flow:
        handle = parallel(flow.a.inc, flow.b.inc | flow.a.brittle, flow.b.inc).send(1)
        with pytest.raises(CallFailed, match=r"item 2, step 2 \(a\.brittle\)") as process:
            handle.result(TIMEOUT)
        assert "ValueError: not 2" in process.value.traceback
        kept = parallel(flow.a.inc, flow.a.brittle, errors="keep")(1, timeout=TIMEOUT)
        assert (kept[0], kept[1]["type"]) == (2, "ValueError")
        scene.open_gate()
        until(lambda: scene.ready("a.brittle.dead"), "the dead letter of what failed first")
        scene.command("queue", "retry", "a.brittle")
        assert until(lambda: flow.handle(handle.id).done, "the canvas ends")
        until(lambda: flow.handle(handle.id).status == "finished", "the canvas ends well")
        assert flow.handle(handle.id).result(TIMEOUT) == [2, 2, 2]


def _actions(scene: Stage, call_id: str) -> list[str]:
    events = json.loads(scene.command("events", "call", call_id, "-o", "json"))["items"]
    return [event["action"] for event in events]


def test_recipe_canvas_is_replayed_and_client_canvas_gets_a_hint(scene: Stage) -> None:
    with Flow("sums") as flow:
        (old,) = scene.send("wide.start", [1])
        assert scene.values([old]) == [2 + 7]
        again = scene.command("replay", old, "-o", "name").strip().rpartition("/")[2]
        assert flow.handle(again).result(TIMEOUT) == 2 + 7
        root = (flow.a.inc | flow.b.inc).send(1)
        assert root.result(TIMEOUT) == 3
        result = scene.cluster.invoke("-n", "sums", "replay", root.id)
        assert result.returncode != 0
        assert "is a composition (pipeline) that was sent directly" in result.stderr
        broken = parallel(flow.a.inc, flow.a.brittle).send(1)
        until(lambda: flow.handle(broken.id).done, "it fails")
        (step,) = (call for call in scene.calls("a.brittle") if call.run_id == broken.id)
        result = scene.cluster.invoke("-n", "sums", "errors", "retry", broken.id)
        assert "1 call sent again" in result.stderr
        until(lambda: _actions(scene, step.id).count("failed") == 2, "the step fails again")
        scene.open_gate()
        scene.command(
            "errors",
            "retry",
            *(c.id for c in scene.calls("", CallStatus.FAILED) if c.run_id == broken.id),
        )
        until(lambda: flow.handle(broken.id).status == "finished", "its step mends it")


def test_a_cancelled_canvas_ends(scene: Stage) -> None:
    with Flow("sums") as flow:
        before = len(scene.calls("a.gated", CallStatus.CANCELLED))
        handle = parallel([flow.a.gated] * 5, flow.b.inc).send(1)
        scene.await_executions(3)
        handle.cancel()
        with pytest.raises(CallFailed, match="cancelled"):
            handle.result(TIMEOUT)
        until(
            lambda: len(scene.calls("a.gated", CallStatus.CANCELLED)) == before + 5,
            "what ran of it was ended, and what was queued is dropped",
        )
        assert flow.a.inc(1, timeout=TIMEOUT) == 2
        assert len(scene.executions()) == 4  # two of the five, and both incs


CLIENT = """
import os, signal
from flowctl import Flow, funnel, pipeline
with Flow("sums") as flow:
    print(funnel([pipeline([flow.a.inc] * 5)] * 40, flow.b.total).send(1).id, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
"""


def test_canvas_survives_killing_any_process(scene: Stage) -> None:
    """The client dies right after its send, then workers, agent and scheduler do."""
    found = subprocess.run(
        [sys.executable, "-c", CLIENT], capture_output=True, text=True, check=False
    )
    assert found.returncode == -signal.SIGKILL, found.stderr
    for _ in range(2):
        for processor in ("a", "b"):
            for pid in scene.pids(processor).values():
                with contextlib.suppress(ProcessLookupError):  # it may go with its agent
                    os.kill(pid, signal.SIGKILL)
        for daemon in scene.cluster.daemons.values():
            daemon.kill()
    with Flow("sums") as flow:
        assert flow.handle(found.stdout.strip()).result(TIMEOUT * 2) == 240
        steps = [
            call for call in flow.handle(found.stdout.strip()).trace() if call.socket == "a.inc"
        ]
    assert len(steps) == 200  # each of them once
    assert {call.status for call in steps} == {CallStatus.FINISHED}
