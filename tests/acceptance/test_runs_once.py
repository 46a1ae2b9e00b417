"""What is promised to happen once does so in the user's function: its runs are counted, not its records.

One cluster for each broker, with two workers for each processor.
"""

import json
import os
import signal
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from flowctl.base import exit_codes
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Payload
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, queued
from flowctl.services.networks import sockets
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster
from tests.support.uncompared_sends import send_uncompared

CODE = (
    STEPS
    + """
def fails(n):
    note(n)
    raise ValueError("never")

def second(n, context=None):
    note(n)
    if context.attempt == 1:
        raise OSError("not yet")
    return n

def spread(n):
    note(n)
    yield from range(n)

def length(values):
    note(f"of-{len(values)}")
    return len(values)

def pair(a, b):
    note(f"{a}-{b}")
    return [a, b]
"""
)
SLOW = """
def slow(n):
    if n in range(300, 400):  # however long a cancellation takes, calls are left for it
        return gated(n)
    note(n)
    time.sleep(0.05)
"""


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, request.param, agents=2, slots=8)


def wait_until_drained(net: Stage, socket: str) -> None:
    """Wait until all that was sent to a socket before is done, also what comes back after a second."""
    net.wait_for_end(net.send(socket, ["end"], "--delay", "3s"))
    until(lambda: net.control.broker.depth([f"{net.name}.{socket}"]), "the queue answers")


def runs(net: Stage) -> Counter[str]:
    found = Counter(net.executions())
    del found["end"]
    return found


def test_keyed_call_runs_once_regardless_of_repeats_and_senders(cluster: Cluster) -> None:
    with stage(cluster, "keys") as net:
        net.apply(
            {
                "a": net.code_processor(
                    CODE, "step", "fails", "second", concurrency=2, retry={"max": 1}
                )
            }
        )
        for _ in range(3):
            net.values(net.send("a.step", [1], "--key", "one"))
        assert net.command("call", "a.step", "1", "--key", "one") == "1\n"
        for _ in range(2):
            net.values(net.send("a.step", [2, 3, 4], "--key", "each"))
            net.values(net.send("a.second", [5], "--key", "later"))
            failed = net.wait_for_end(net.send("a.fails", [6], "--key", "failed"))
            assert [call.attempt for call in failed.values()] == [2]
        wait_until_drained(net, "a.step")
        assert runs(net) == Counter({"1": 1, "2": 1, "3": 1, "4": 1, "5": 2, "6": 2})
        net.command("queue", "retry", "a.fails")
        until(lambda: runs(net)["6"] == 4, "the dead letter runs again, with its retry")


def refused_sends(net: Stage, socket: str) -> list[Call]:
    return [call for call in net.calls(socket, CallStatus.FAILED) if call.failure.type == "key"]


def test_a_key_with_other_arguments_is_an_error_or_a_failure(cluster: Cluster) -> None:
    with stage(cluster, "reused") as net:
        net.apply({"a": net.code_processor(CODE, "gated", concurrency=4)})
        first = net.command("send", "a.gated", '"x"', "--key", "one").strip()
        net.await_executions(1)

        done = cluster.invoke("send", "reused/a.gated", '"y"', "--key", "one")
        assert done.returncode == exit_codes.CONFLICT
        assert f"belongs to call {first}, which has other arguments" in done.stderr

        send_uncompared(net.control, "reused/a.gated", "while it runs", "one")
        until(lambda: refused_sends(net, "a.gated"), "the worker refuses the message")
        net.open_gate()
        assert net.values([first]) == ["x"]
        for value in ("x", "after its end"):
            send_uncompared(net.control, "reused/a.gated", value, "one")
        until(lambda: net.ready("a.gated.dead") == 2, "both messages are dead letters")

        net.command("errors", "retry", "--all", "-y")
        net.wait_for_finished("a.gated", 3)
        until(lambda: net.ready("a.gated.dead") == 2, "both are refused again")
        assert (len(refused_sends(net, "a.gated")), runs(net)) == (2, Counter({"x": 1}))
        assert net.values([first]) == ["x"]


def test_a_cancelled_key_that_its_sender_cannot_check_is_a_failure(cluster: Cluster) -> None:
    with stage(cluster, "freed") as net:
        net.apply({"a": net.code_processor(CODE, "step")})
        done = net.command("send", "a.step", "1", "--key", "done").strip()
        freed = net.command("send", "a.step", "2", "--key", "freed", "--delay", "1h").strip()
        net.values([done])
        cluster.flowctl("cancel", freed)
        wait_until_drained(net, "a.step")  # longer than clocks may differ

        send_uncompared(net.control, "freed/a.step", 1, "done")
        send_uncompared(net.control, "freed/a.step", 2, "freed")
        until(lambda: net.ready("a.step.dead"), "the worker refuses the message")
        (refused,) = refused_sends(net, "a.step")
        assert freed in refused.failure.message

        net.command("errors", "retry", refused.id)
        until(
            lambda: runs(net) == Counter({"1": 1, "2": 1}), "the retry sends it with the free key"
        )


def test_a_key_that_is_sent_again_while_it_runs_runs_once(cluster: Cluster) -> None:
    """Repeats reach both workers, and hold up nothing else."""
    with stage(cluster, "meanwhile") as net:
        net.apply({"a": net.code_processor(CODE, "gated", "step", concurrency=2)})
        (first,) = net.send("a.gated", ["x"], "--key", "one")
        net.await_executions(1)
        with ThreadPoolExecutor(4) as pool:
            sent = list(pool.map(lambda _: net.send("a.gated", ["x"], "--key", "one"), range(12)))
        assert sent == [[first]] * 12
        net.values(net.send("a.step", [1, 2, 3]))
        net.open_gate()
        net.values([first])
        wait_until_drained(net, "a.step")
        assert runs(net) == Counter({"x": 1, "1": 1, "2": 1, "3": 1})


@pytest.mark.parametrize("track", ["errors", "none"])
def test_a_key_runs_once_also_where_calls_are_not_recorded(cluster: Cluster, track: str) -> None:
    with stage(cluster, f"track-{track}") as net:
        net.apply({"a": net.code_processor(CODE, "step", "fails", concurrency=2, track=track)})
        for _ in range(3):
            net.send("a.step", [1], "--key", "one")
            net.send("a.fails", [2], "--key", "one")
            net.await_executions(2)
        net.send("a.step", ["end"], "--delay", "3s")
        until(lambda: "end" in net.executions(), "all is done")
        assert runs(net) == Counter({"1": 1, "2": 1})
        kept = {(call.size, call.output) for call in net.calls("a.step")}
        assert kept == {(0, "")}, "only that it ran"


def test_downstream_calls_of_a_keyed_call_run_once(cluster: Cluster) -> None:
    with stage(cluster, "follows") as net:
        net.apply(
            {
                "a": net.code_processor(CODE, "spread", "pair", concurrency=2),
                "b": net.code_processor(CODE, "step", "length", concurrency=2),
            },
            ["a.spread -> b.step"],
        )
        together = threading.Barrier(3)

        def send(_: int) -> None:
            together.wait()
            net.command("send", "a.spread", "4", "--key", "one")
            net.command("send", "a.pair", "--arg", "a=8", "--arg", "b=9", "--key", "one")
            net.command("send", "a.spread | b.length", "7", "--key", "canvas")

        with ThreadPoolExecutor(3) as pool:
            list(pool.map(send, range(3)))
        send_again = net.command("call", "a.pair", "--arg", "a=8", "--arg", "b=9", "--key", "one")
        assert json.loads(send_again) == [8, 9]
        net.wait_for_finished("b.step", 4)
        net.wait_for_finished("b.length", 1)
        wait_until_drained(net, "b.step")
        expected = {
            "0": 1,
            "1": 1,
            "2": 1,
            "3": 1,
            "4": 1,
            "8-9": 1,
            "7": 1,
            "of-7": 1,
        }
        assert runs(net) == Counter(expected)


def test_a_key_runs_again_when_its_worker_was_killed(cluster: Cluster) -> None:
    with stage(cluster, "killed") as net:
        net.apply({"a": net.code_processor(CODE, "gated", concurrency=1)})
        (first,) = net.send("a.gated", ["x"], "--key", "one")
        net.await_executions(1)
        os.kill(net.pid("a"), signal.SIGKILL)
        net.send("a.gated", ["x"], "--key", "one")
        net.await_executions(2)
        net.open_gate()
        assert net.wait_for_end([first])[first].status is CallStatus.FINISHED
        wait_until_drained(net, "a.gated")
        assert runs(net) == Counter({"x": 2})


def test_output_long_blocked_by_a_full_queue_runs_once(cluster: Cluster) -> None:
    """The scheduler sends what is left in the outbox, but not what a worker still holds."""
    with stage(cluster, "pressure") as net:
        net.apply(
            {
                "a": net.code_processor(CODE, "spread", "step"),
                "b": net.code_processor(CODE, "gated", concurrency=2),
            },
            [{"from": "a.spread", "to": "b.gated", "queue": {"max_length": 5}}],
        )
        net.send("a.spread", [40])
        net.await_executions(3)
        net.wait_for_end(
            net.send("a.step", ["end"], "--delay", "9s")
        )  # longer than the scheduler waits
        assert len(net.executions()) < 9
        net.open_gate()
        net.wait_for_finished("b.gated", 40)
        wait_until_drained(net, "a.step")
        assert runs(net) == Counter(map(str, range(41)))


def test_values_are_gathered_while_every_executor_is_busy(cluster: Cluster) -> None:
    with stage(cluster, "gathered") as net:
        net.apply(
            {
                "a": net.code_processor(CODE, "spread", "step"),
                "b": net.code_processor(CODE, "gated", "length"),
            },
            ["a.spread -> a.step", {"from": "a.step", "to": "b.length", "gather": "a.spread"}],
        )
        (busy,) = net.send("b.gated", ["busy"])
        net.await_executions(1)
        net.send("a.spread", [300])
        joined = partial(net.calls, "b.length", CallStatus.JOINED)
        until(lambda: len(joined()) == 299, "all values are together")
        assert net.calls("b.length", CallStatus.FINISHED) == []
        net.open_gate()
        net.values([busy])
        (call,) = net.wait_for_finished("b.length", 1)
        assert net.value(call.id) == 300


def test_one_executor_takes_calls_in_the_order_in_which_they_were_sent(cluster: Cluster) -> None:
    with stage(cluster, "order") as net:
        net.apply({"a": net.code_processor(CODE, "step")})
        net.values(net.send("a.step", list(range(300))))
        assert net.executions() == [str(n) for n in range(300)]


def test_a_queued_call_that_was_cancelled_never_runs(cluster: Cluster) -> None:
    with stage(cluster, "cancelled") as net:
        net.apply({"a": net.code_processor(CODE, "gated", "step")})
        (busy,) = net.send("a.gated", ["busy"])
        net.await_executions(1)
        ids = net.send("a.step", [1, 2, 3])
        net.command("cancel", ids[1])
        net.open_gate()
        net.values([busy, ids[0], ids[2]])
        assert net.wait_for_end([ids[1]])[ids[1]].status is CallStatus.CANCELLED
        assert runs(net) == Counter({"busy": 1, "1": 1, "3": 1})


def test_no_call_starts_after_cancel_returns(cluster: Cluster) -> None:
    """Two workers take these calls all the time."""
    with stage(cluster, "flood") as net:
        net.apply(
            {"a": net.code_processor(CODE + SLOW, "slow", "spread", concurrency=4)},
            ["a.spread -> a.slow"],
        )
        (run,) = net.send("a.spread", [400])
        calls = net.send("a.slow", range(1000, 1040))
        net.await_executions(20)
        cluster.invoke("-n", net.name, "cancel", *reversed(calls))
        singles = {word for word in net.executions() if len(word) == 4}
        net.command("cancel", "--run", run)
        started = Counter(net.executions())
        net.open_gate()
        wait_until_drained(net, "a.slow")
        assert runs(net) == started
        assert {word for word in started if len(word) == 4} == singles
        assert len(started) < 441, "all had started before"


def test_a_call_is_found_by_its_id_from_its_send_to_its_end(cluster: Cluster) -> None:
    """A worker that is in a long call returns the messages that it has received for later."""
    with stage(cluster, "found") as net:
        net.apply({"a": net.code_processor(CODE, "gated")})
        gated = sockets.find(net.control, f"{net.name}/a.gated")
        # To one socket: the worker may begin with the messages of another.
        sent = [
            call_id
            for value in (b'"busy"', b"1", b"2")
            for call_id in calls.send(net.control, gated, [Payload(body=value)])
        ]
        # The second one first: the worker has just received it, and returns it in a moment.
        found = [queued.find(net.control, call_id).call.status for call_id in (*sent[1:], *sent)]
        assert set(found) <= {CallStatus.QUEUED, CallStatus.RUNNING}
        net.open_gate()
        for call_id in reversed(sent):
            while queued.find(net.control, call_id).call.status is not CallStatus.FINISHED:
                pass


def test_pausing_scaling_and_restarting_run_nothing_twice(cluster: Cluster) -> None:
    with stage(cluster, "acts") as net:
        net.apply({"a": net.code_processor(CODE, "step", concurrency=2)})
        numbers = iter(range(1000))
        sent = []
        for act in (
            ("pause", "a"),
            ("resume", "a"),
            ("scale", "a=1"),
            ("restart", "a"),
            ("scale", "a=3"),
        ):
            sent += net.send("a.step", [next(numbers) for _ in range(100)])
            net.command(*act)
        net.values(sent)
        assert runs(net) == Counter(str(n) for n in range(500))
