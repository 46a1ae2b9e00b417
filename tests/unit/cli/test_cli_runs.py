"""`ls runs` with its filters, and the commands that take whole runs."""

import json
import re
from functools import partial
from pathlib import Path

import pytest

from agentd.worker.call.emitted_events import emission
from flowctl.base import exit_codes
from flowctl.base.config.settings import load
from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from flowctl.services.queues import queues
from tests.support import approvals, stores
from tests.support.command import Command

RECIPE = "{network: shop, processors: {review: {type: approval, sockets: {order: {}}}}}"
RUN = "1" * 32


@pytest.mark.slow
def test_all_approvals_of_a_run_are_found_and_decided(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    command.ok("apply", "-", "-y", stdin=RECIPE)
    ids = [RUN, "2" * 32]
    with open_control(load({"FLOWCTL_HOME": str(tmp_path / "home")}), name="test") as control:
        control.store.traffic.approvals.arrive([approvals.request(id_, run_id=RUN) for id_ in ids])
    waiting = ("ls", "runs", "--waits", "approval", "-o", "name")
    assert command.ok(*waiting).out.split() == [RUN]
    assert command.ok(*waiting, "--filter", "review").out.split() == [RUN]  # it reads the cells
    assert json.loads(command.ok("ls", "runs", "-o", "jsonl").out)["approvals"] == ids
    assert "approval (2 at" in command.ok("ls", "runs", "--unfinished").out
    assert 'invalid run status "finishd"' in command("ls", "runs", "--status", "finishd").err
    assert "done" in command("ls", "runs", "--status", "finished").err  # a status of calls
    assert "has no failed call to retry" in command("errors", "retry", "--run", RUN).err
    assert "Reject 2 calls in 1 run?" in command("reject", "--run", RUN).err
    assert len(command.ok("ls", "approvals", "-o", "name").out.split()) == 2
    command.ok("reject", "--run", RUN, "-y")
    assert not command.ok("ls", "approvals", "-o", "name").out
    assert not command.ok(*waiting).out


@pytest.mark.slow
def test_a_retry_that_skips_all_calls_fails_and_a_cut_list_says_so(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    command.ok("apply", "-", "-y", stdin=RECIPE)
    failure = Failure(type="KeyError", message="'mug'")
    failed = [
        stores.finished_commit(id_, run_id=id_, status=CallStatus.FAILED, failure=failure)
        for id_ in (RUN, "2" * 32)
    ]
    with open_control(load({"FLOWCTL_HOME": str(tmp_path / "home")}), name="test") as control:
        control.store.traffic.recorder.commit(failed)
    answer = command("errors", "retry", "--run", RUN)
    assert answer.code == 5
    assert "nothing was retried: 1 call of removed tasks skipped" in answer.err
    assert "only the newest 1 are listed" in command.ok("errors", "ls", "--limit", "1").err
    assert not command.ok("errors", "ls", "--limit", "2").err


@pytest.mark.slow
def test_runs_are_counted_beyond_the_list_and_decided_by_tag(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    command.ok("apply", "-", "-y", stdin=RECIPE)
    ids = [digit * 32 for digit in "123"]
    with open_control(load({"FLOWCTL_HOME": str(tmp_path / "home")}), name="test") as control:
        control.store.traffic.approvals.arrive([approvals.request(id_, run_id=id_) for id_ in ids])
        tags = [(id_, "batch", "b1", "", "shop", "review.order", id_) for id_ in ids[:2]]
        control.store.tags.add(tags, control.clock.now())
        step = stores.outgoing("step", "shop.review.order", run_id=RUN)
        control.store.traffic.runs.expect([step])
        first = [stores.outgoing(name, "shop.review.order", run_id=name) for name in "ab"]
        queues.ensure(control, ["shop.review.order"])
        control.broker.publish([step, *first])
    assert set(command.ok("ls", "runs", "--status", "open", "-o", "name").out.split()) == {
        *ids,
        *"ab",
    }
    assert not command.ok("ls", "runs", "--status", "open").err
    queued = "1 queued run not listed: flowctl queue peek shop.review.order\n"
    assert command.ok("ls", "runs", "--status", "queued", "-r", "1").err.endswith(queued)
    cut = command.ok("ls", "runs", "--waits", "approval", "-r", "2").err
    assert cut == "only the 2 most recently active are listed; -r shows more\n"
    assert not command.ok("ls", "runs", "--waits", "approval", "-r", "3").err
    assert "no active scheduler" in command.ok("approve", "--tag", "batch=b1", "-y").err
    assert "it has a decision" in command.ok("find", "b1").out
    assert command.ok("ls", "runs", "--status", "approval", "-o", "name").out.split() == ids[2:]
    assert command.ok("ls", "approvals", "-o", "name").out.split() == ids[2:]
    assert "nothing to decide" in command("reject", "--tag", "b1").err
    partly = command("reject", "--run", RUN, ids[2])
    assert partly.code == exit_codes.PARTIAL
    assert not command.ok("ls", "approvals", "-o", "name").out


@pytest.mark.slow
def test_the_id_of_each_argument_has_the_result_of_their_call(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    command.ok("apply", "-", "-y", stdin=RECIPE)
    first = stores.finished_commit(
        RUN, run_id=RUN, argument="a", status=CallStatus.JOINED, result=None
    )
    second = stores.finished_commit("2" * 32, run_id=RUN, argument="b", result=b"3")
    with open_control(load({"FLOWCTL_HOME": str(tmp_path / "home")}), name="test") as control:
        control.store.traffic.recorder.commit([first, second])
    assert command.ok("result", RUN).out == command.ok("result", second.call.id).out == "3\n"


@pytest.mark.slow
def test_a_second_replay_warns_and_runs(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    command.ok("apply", "-", "-y", stdin=RECIPE)
    failure = Failure(type="KeyError", message="'mug'")
    failed = stores.finished_commit(
        RUN, run_id=RUN, socket="review.order", status=CallStatus.FAILED, failure=failure
    )
    running = stores.finished_commit(
        "2" * 32, run_id="2" * 32, socket="review.order", status=CallStatus.RUNNING
    )
    with open_control(load({"FLOWCTL_HOME": str(tmp_path / "home")}), name="test") as control:
        control.store.traffic.recorder.commit([failed, running])
        control.store.traffic.cancels.cancel_run(RUN)  # else the replay would be a retry
    assert "unknown column tag" in command("errors", "--filter", "tag!=red").err
    first = command.ok("replay", RUN, "--input", "1")
    assert "already" not in first.err
    assert RUN[:12] not in command.ok("errors").out
    assert f"already replayed as {first.out[:12]}" in command.ok("replay", RUN, "--input", "1").err
    assert f"flowctl trace {RUN}" in command("why", RUN).err
    assert "running at " in command.ok("ls", "runs").out


@pytest.mark.slow
def test_only_the_last_progress_of_a_call_is_shown(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    command.ok("apply", "-", "-y", stdin=RECIPE)
    running = stores.finished_commit(
        RUN, run_id=RUN, socket="review.order", status=CallStatus.RUNNING
    )
    emit = partial(emission, stores.message(RUN), ("shop", "review.order"), at=stores.NOON)
    reports = (emit("data", b'{"done":%d}' % done) for done in range(1, 61))
    running.events = (emit("log", b'"began"'), *reports)
    with open_control(load({"FLOWCTL_HOME": str(tmp_path / "home")}), name="test") as control:
        control.store.traffic.recorder.commit([running])
    assert ': {"done": 60}' in command.ok("ls", "runs").out
    assert command.ok("ls", "runs", "-o", "json").json["items"][0]["reported"] == {"done": 60}
    assert command.ok("show", "call", RUN, "-o", "json").json["progress"] == {"done": 60}
    head, events = command.ok("show", "call", RUN).out.split("Events")
    assert re.search(r'progress: +{"done": 60}', head)
    assert (events.count('"done"'), events.count("began")) == (1, 1)
