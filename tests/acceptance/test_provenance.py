"""What happened can be followed, and run once more: joins that wait, failures, replays, lifecycles."""

import contextlib
import json
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from flowctl.model.states import CallStatus
from flowctl.services.queues import queues
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.warm_cli import flowctl

WORK = """
def half(n):
    if n % 2:
        raise ValueError(f"{n} is odd")
    return n // 2

def strict(n):
    if n == "bad":
        raise KeyError("mend me")
    return [n]

def keep(value):
    return value

def pair(left, right):
    if left == right:
        raise ValueError("twins")
    return [left, right]
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, slots=8)


def items(net: Stage, *words: str) -> list[dict[str, Any]]:
    """What a command lists."""
    return list(json.loads(net.command(*words, "-o", "json"))["items"])


def test_calls_are_replayed_with_the_original_or_a_new_input(cluster: Cluster) -> None:
    with stage(cluster, "again") as net:
        processor = net.code_processor(WORK, "half", "strict", "keep", "pair")
        processor["sockets"]["pair"] = {"join": "zip"}
        net.apply(
            {"a": processor},
            [
                "a.half -> a.keep",
                "a.half !> a.strict",
                {"from": "a.strict", "to": "a.pair", "argument": "right"},
            ],
        )
        (sent,) = net.send("a.half", [8])
        assert net.values([sent]) == [4]
        (again,) = net.command("replay", sent).split()
        (other,) = net.command("replay", sent[:12], "--input", "[1", "--text").split()
        assert net.values([again]) == [4]
        assert net.wait_for_end([other])[other].status is CallStatus.FAILED
        assert net.call(again).run_id == again, "a replay is a run of its own"
        assert f"replays {sent[:12]}" in net.command("trace", again)
        net.command("wait", "run", sent, "--for", "done", "--timeout", "120s")
        tree = json.loads(net.command("trace", sent, "-o", "json"))["calls"]
        assert [item["socket"] for item in tree] == ["a.half", "a.keep"]
        assert all(item["waited"] > 0 for item in tree), "the child waited since its parent ended"
        assert f"replayed as {again[:12]} in run {again[:12]}" in net.command("trace", sent)
        assert [load["call"] for load in json.loads(net.command("trace", sent, "-o", "json"))["again"]] == [
            again, other,
        ]  # fmt: skip
        shown = json.loads(net.command("show", "call", again, "-o", "json"))
        assert (shown["input"], shown["replays"]) == (8, sent)

        # What no error plug takes comes back as the same call, from the dead letters.
        bad = net.send("a.strict", ["bad", "bad", "bad"])
        assert {call.status for call in net.wait_for_end(bad).values()} == {CallStatus.FAILED}
        until(lambda: net.ready("a.strict.dead") == 3, "three dead letters")
        assert net.command("errors", "retry", bad[0], "--input", '"good"').split() == [bad[0]]
        assert net.values(bad[:1]) == [["good"]]
        assert net.ready("a.strict.dead") == 2
        cluster.env["EDITOR"] = "sed -i s/bad/fine/"
        assert net.command("errors", "retry", bad[1][:10], "--edit").split() == [bad[1]]
        assert net.values(bad[1:2]) == [["fine"]]
        shown = json.loads(net.command("errors", "show", bad[2], "-o", "json"))
        assert (shown["input"], shown["failure"]["type"]) == ("bad", "KeyError")
        net.command("errors", "rm", bad[2])
        assert net.call(bad[2]) is None
        assert net.ready("a.strict.dead") == 0

        # What an error plug took runs again as a new call of the same run.
        odd = net.send("a.half", [3, 5])
        net.wait_for_end(odd)
        taken = [item["id"] for item in items(net, "errors", "a", "--type", "ValueError")]
        assert sorted(taken) == sorted(odd), "the text failed with a TypeError"
        (corrected,) = net.command("errors", "retry", odd[0], "--input", "10").split()
        assert net.values([corrected]) == [5]
        assert net.call(corrected).run_id == odd[0]
        assert f"replayed as {corrected[:12]}" in net.command("trace", odd[0])
        left = net.command("errors", "retry", "--type", "ValueError", "--socket", "a.half").split()
        assert [net.wait_for_end(left)[item].run_id for item in left] == odd[1:], (
            "the other is mended"
        )
        assert {call.status for call in net.wait_for_end(left).values()} == {CallStatus.FAILED}
        open_ones = [item["id"] for item in items(net, "errors", "a", "--type", "ValueError")]
        assert open_ones == left, "what was run again is told by what came of it"

        # The value of a failure's path waits in a join, and is seen there.
        until(lambda: items(net, "ls", "tasks"), "the functions are on record")
        (join,) = until(lambda: items(net, "ls", "joins"), "the value waits")
        assert (join["socket"], list(join["waiting"]), join["missing"]) == (
            "a.pair", ["right"], ["left"],
        )  # fmt: skip
        assert items(net, "ls", "calls", "--processor", "a")
        net.command("delete", "calls", "--processor", "nobody", "-y")
        assert net.call(sent) is not None
        refused = cluster.invoke("-n", "again", "errors", "retry", sent)
        assert refused.returncode == 5
        assert "did not fail" in refused.stderr


def test_joined_call_is_replayed_with_all_its_arguments(cluster: Cluster) -> None:
    with stage(cluster, "twins") as net:
        net.apply({"a": net.code_processor(WORK, "pair")})
        pairs = ("--arg", "left=1", "--arg", "right=1")
        first, second = net.command("send", "a.pair", *pairs).split()
        (failed,) = until(lambda: net.calls("a.pair", CallStatus.FAILED), "the pair fails")
        until(lambda: net.ready("a.pair.dead") == 1, "it is in the dead letters")
        (again,) = net.command(
            "errors", "retry", failed.id, "--input", '{"left": 1, "right": 2}'
        ).split()
        assert again == failed.id
        assert net.values([failed.id]) == [[1, 2]]
        (replayed,) = net.command("replay", failed.id).split()
        assert net.values([replayed]) == [[1, 2]]
        assert items(net, "ls", "joins") == []
        assert {first, second} - {failed.id}, "the other value went into the call"
        joined = ({first, second} - {failed.id}).pop()
        refused = cluster.invoke("-n", "twins", "replay", joined)
        assert "was used by another call" in refused.stderr


def test_replay_of_a_scattered_value_ends_before_the_gather(cluster: Cluster) -> None:
    work = """
def many(n):
    yield from range(n)

def double(n):
    return 2 * n

def gather(values):
    return values
"""
    with stage(cluster, "lists") as net:
        net.apply(
            {"a": net.code_processor(work, "many", "double", "gather")},
            ["a.many -> a.double", {"from": "a.double", "to": "a.gather", "gather": "a.many"}],
        )
        net.send("a.many", [3])
        (whole,) = net.wait_for_finished("a.gather", 1)
        assert net.value(whole.id) == [0, 2, 4]
        member = net.calls("a.double", CallStatus.FINISHED)[0]
        refused = cluster.invoke("replay", member.id, "--input", "8")
        assert "would run without a.gather" in refused.stderr
        replayed = cluster.invoke("replay", member.id, "--input", "8", "--alone")
        (late,) = until(lambda: net.calls("a.gather", CallStatus.CANCELLED), "the value arrives")
        assert (late.run_id, late.failure.type) == (replayed.stdout.strip(), "omitted")
        assert net.calls("a.gather", CallStatus.FINISHED) == [whole]


LIVES = """
import os, time

def flaky(n, context=None):
    if context.attempt == 1 and n == 3:
        raise OSError("not yet")
    return n

def slow(n, emit):
    emit("data", {"at": "once"})
    while not os.path.exists(os.environ["JOURNAL"] + ".open"):
        time.sleep(0.02)
    emit("log", f"{n} is nearly done")
    return n
"""


def test_each_step_of_each_call_emits_one_event(cluster: Cluster) -> None:
    with stage(cluster, "lives") as net:
        retry = {"max": 1, "backoff": "100ms"}
        net.apply({"a": net.code_processor(LIVES, "flaky", "slow", retry=retry, concurrency=4)})
        before = str(net.control.store.events.mark())
        ids = net.send("a.flaky", list(range(40)))
        (late,) = net.send("a.slow", [1])
        until(lambda: net.calls("a.slow", CallStatus.RUNNING), "it is told when it has begun")
        net.open_gate()
        net.wait_for_end([*ids, late])

        with follow_events(net, "listen", "a.task", "--since", before) as next_event:
            reported = [next_event() for _ in range(3 * 41 + 3)]
        assert {item["version"] for item in reported} == {1}
        assert {item["channel"] for item in reported} == {"a.task"}
        steps = Counter((item["name"], item["attempt"], item["action"]) for item in reported)
        assert set(steps.values()) == {1}
        assert len(steps) == 3 * 42, "41 calls, and a second attempt at one"
        ended = Counter(item["status"] for item in reported if item["action"] == "postrun")
        assert ended == {"finished": 41, "retrying": 1}
        mine = [item for item in reported if item["name"] == late]
        assert [item["action"] for item in mine] == ["received", "prerun", "postrun"]
        assert len({item["id"].rpartition(".")[0] for item in mine}) == 2, "told when it began"

        with follow_events(net, "listen", "a.data", "a.log", "--since", before) as next_event:
            lines = [next_event() for _ in range(2)]
        assert [(item["channel"], item["data"]) for item in lines] == [
            ("a.data", {"at": "once"}),
            ("a.log", "1 is nearly done"),
        ]
        assert {item["name"] for item in lines} == {late}

        # Whoever goes on after an id gets the rest, nothing twice.
        half = reported[len(reported) // 2]
        with follow_events(net, "listen", "task", "--since", half["id"]) as next_event:
            assert next_event() == reported[len(reported) // 2 + 1]
        with follow_events(net, "events", "-f", "network", "lives") as next_event:
            assert next_event()["action"] == "added"


def test_renamed_plug_keeps_its_queued_messages(cluster: Cluster) -> None:
    with stage(cluster, "names") as net:

        def count_waiting(plug: str) -> int:
            return sum(queues.count_waiting(net.control, [f"names.{plug}"]).values())

        net.apply(
            {"a": net.code_processor(STEPS, "step"), "b": net.code_processor(STEPS, "step")},
            ["a.step -> b.step"],
        )
        net.command("stop", "b", "--wait", "--timeout", "120s")
        net.values(net.send("a.step", list(range(20))))
        until(lambda: net.ready("a.step-b.step") == 20, "they wait before the stopped b")
        result = cluster.invoke("-n", "names", "update", "plug", "a.step-b.step", "--name", "first")
        assert result.returncode == 0, result.stderr
        until(lambda: count_waiting("first") == 20, "they wait in the other queue")

        # Killed between the new name and the move, the scheduler does the rest.
        env = {**cluster.env, "FLOWCTL_FAILPOINT": "plug.renamed:kill"}
        line = [sys.executable, "-m", "flowctl", "-n", "names", "update", "plug", "first"]
        done = subprocess.run([*line, "--name", "second"], env=env, check=False)
        assert done.returncode == -signal.SIGKILL
        until(lambda: count_waiting("second") == 20, "the scheduler moves what was left")
        held = net.control.broker.peek("names.second", limit=30)
        assert [json.loads(message.body) for message in held] == list(range(20))
        net.values(net.send("a.step", [20]))
        net.command("start", "b", "--wait", "--timeout", "120s")
        assert len(net.wait_for_finished("b.step", 21)) == 21

        def takes_the_new_way() -> bool:
            net.values(net.send("a.step", [21]))
            return any(call.plug == "second" for call in net.calls("b.step"))

        # The worker of a hears of the name a moment later; what it sends until then is moved, too.
        until(takes_the_new_way, "a result goes over the plug by its new name")


@contextlib.contextmanager
def follow_events(net: Stage, *words: str) -> Iterator[Callable[[], dict[str, Any]]]:
    """Run a command that follows, and give what reads its next document."""
    line = [*flowctl(), "-n", net.name, *words]
    with subprocess.Popen(line, env=net.cluster.env, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield lambda: json.loads(process.stdout.readline())  # type: ignore[union-attr]
        finally:
            process.terminate()
