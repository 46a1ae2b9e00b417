"""The options and refusals of gathers and joins, and how commands show a partial run."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.features.graph.views import trial_notes
from flowctl.model.calls.call_queries import RunCount
from flowctl.model.calls.messages import OMITTED, Failure
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import Match
from flowctl.model.cuts import Bounded
from flowctl.model.ids import RunId
from flowctl.model.local_run import Trial
from flowctl.model.states import CallStatus
from flowctl.model.summaries import CallRecords
from flowctl.output.render.calls import paths
from flowctl.output.render.calls.found_runs import found_table
from flowctl.services.control import Control, open_control
from flowctl.services.runs import found_runs as search
from tests.support.command import Command
from tests.support.stores import NOON, finished_commit, outgoing

RECIPE = """
network: shop
processors:
  p: {source: {command: cat}, sockets: {split: {}, price: {}, total: {}}}
plugs:
  - p.split -> p.price
  - {from: p.price, to: p.total, gather: p.split}
"""
PLUG = "p.price-p.total"
RUN = "a" * 32
REASON = "the gather ran without 1 of its values, whose call failed"


@pytest.fixture
def command(tmp_path: Path) -> Command:
    command = Command(tmp_path / "home")
    assert "warning" not in command.ok("apply", "-", "-y", stdin=RECIPE).err
    return command


@pytest.fixture
def control(command: Command, tmp_path: Path) -> Iterator[Control]:
    with open_control(load({"FLOWCTL_HOME": str(tmp_path / "home")}), name="test") as control:
        commit = finished_commit(RUN, run_id=RUN, socket="p.split")
        control.store.traffic.recorder.commit([commit])
        yield control


def record(control: Control, id_: str, status: CallStatus, failure: Failure) -> None:
    commit = finished_commit(
        id_, result=None, run_id=RUN, parent=RUN, socket="p.total", status=status, failure=failure
    )
    control.store.traffic.recorder.commit([commit])


def omit(control: Control) -> None:
    record(control, "omitted", CallStatus.CANCELLED, Failure(type=OMITTED, message=REASON))


@pytest.mark.slow
def test_on_failure_changes_only_the_choice_and_can_be_undone(command: Command) -> None:
    before = command.ok("show", "plug", PLUG, "-o", "json").json
    assert "warning" not in command.ok("update", "plug", PLUG, "--on-failure", "fail").err
    after = command.ok("show", "plug", PLUG, "-o", "json").json
    assert (after["id"], after["queue"]) == (before["id"], before["queue"])
    assert after["spec"] == before["spec"] | {"on_failure": "fail"}
    assert "on_failure: fail -> wait" in command("plan", "-", stdin=RECIPE).out
    command.ok("undo")
    assert command.ok("show", "plug", PLUG, "-o", "json").json["spec"] == before["spec"]


@pytest.mark.slow
def test_on_failure_goes_with_its_gather(command: Command) -> None:
    command.ok("update", "plug", PLUG, "--on-failure", "omit")
    command.ok("update", "plug", PLUG, "--gather", "")
    assert "on_failure needs gather" in command("update", "plug", PLUG, "--on-failure", "wait").err
    command.ok("update", "plug", PLUG, "--gather", "p.split")
    assert "on_failure: wait" in command.ok("export", "shop").out


@pytest.mark.slow
def test_plugs_make_a_join_with_the_default_rule(command: Command) -> None:
    command.ok("add", "socket", "p.pair")
    command.ok("add", "socket", "p.other")
    command.ok("add", "plug", "p.split", "p.pair", "--argument", "a")
    assert "needs a rule" in command("add", "plug", "p.other", "p.pair", "--argument", "b").err

    command.ok("add", "plug", "p.price", "p.pair", "--argument", "b")
    assert "pair: {}" in command.ok("export", "shop").out
    for options, written in (
        (("--any-run",), "{join: fork_or_zip}"),
        (("--join", "none"), "{}"),
        (("--join", "zip"), "{join: zip}"),
    ):
        command.ok("update", "socket", "p.pair", *options)
        assert f"pair: {written}" in command.ok("export", "shop").out


@pytest.mark.slow
def test_a_join_of_another_network_needs_a_rule(command: Command) -> None:
    desk = """
network: desk
processors:
  d: {source: {command: cat}, sockets: {one: {}, two: {}}}
plugs:
  - {from: d.one, to: shop/p.price, argument: a}
"""
    second = "  - {from: d.two, to: shop/p.price, argument: b}"
    refusal = "the join of shop/p.price needs a rule"
    add = ("-n", "desk", "add", "plug", "d.two", "shop/p.price", "--argument", "b")
    command.ok("apply", "-", "-y", stdin=desk)
    assert refusal in command("apply", "-", "-y", stdin=desk + second).err
    assert refusal in command(*add).err
    assert "argument: b" not in command.ok("export", "desk").out

    command.ok("update", "socket", "shop/p.price", "--join", "zip")
    command.ok("apply", "-", "-y", stdin=desk + second)


@pytest.mark.slow
def test_zip_is_set_only_by_its_option_and_can_be_removed(command: Command) -> None:
    for options, written in (
        (("--join-timeout", "1m", "--by-run"), "{by: run, timeout: 1m}"),
        (("--any-run",), "{timeout: 1m}"),
        (("--join", "zip"), "{mode: zip, timeout: 1m}"),
        (("--join-timeout", "0"), "zip"),
    ):
        command.ok("update", "socket", "p.price", *options)
        assert f"price: {{join: {written}}}" in command.ok("export", "shop").out
    command.ok("update", "socket", "p.price", "--join", "none")
    assert "values of one call" in command.ok("show", "socket", "p.price").out
    assert {item["join"] for item in command.ok("ls", "sockets", "-o", "json").json["items"]} == {
        "zip"
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    "words", [("ls", "runs"), ("show", "run", RUN), ("trace", RUN), ("wait", "run", RUN)]
)
def test_commands_show_a_partial_run(
    command: Command, control: Control, words: tuple[str, ...]
) -> None:
    record(control, "other", CallStatus.CANCELLED, Failure(type="cancelled", message="omitted: no"))
    whole = command.ok(*words)
    assert "partial" not in whole.out + whole.err
    omit(control)
    partial = command.ok(*words)
    assert "partial" in partial.out + partial.err
    assert "done" not in partial.out + partial.err
    assert '"partial": true' in command.ok(*words, "-o", "json").out


@pytest.mark.slow
def test_wait_counts_the_failed_calls_of_a_run(command: Command, control: Control) -> None:
    record(control, "failed", CallStatus.FAILED, Failure(type="KeyError", message="pot"))
    assert "1 call failed" in command.ok("wait", "run", RUN).err
    assert '"failed": 1' in command.ok("wait", "run", RUN, "-o", "json").out


@pytest.mark.slow
def test_wait_does_not_call_a_run_done_that_leaves_the_records(
    command: Command, control: Control
) -> None:
    recipe = RECIPE.replace(
        "plugs:",
        "  q: {source: {command: cat}, sockets: {f: {}}, track: errors}\nplugs:\n  - p.total -> q.f",
    )
    command.ok("apply", "-", "-y", stdin=recipe)
    assert "is done" in command.ok("wait", "run", RUN).err
    output = outgoing("output", "shop.p.total-q.f", run_id=RUN)
    sender = finished_commit("sender", output, run_id=RUN, socket="p.total")
    control.store.traffic.recorder.commit([sender])
    report = command("wait", "run", RUN, "--timeout", "0.1s").err
    assert "1 call not started" in report
    assert "is done" not in report


@pytest.mark.slow
def test_runs_are_listed_with_their_status_and_numbers(command: Command, control: Control) -> None:
    def listed() -> list[object]:
        (run,) = command.ok("ls", "runs", "-o", "json").json["items"]
        return [run[key] for key in ("status", "finished", "failed", "open", "waits")]

    assert listed() == ["done", 1, 0, 0, ""]
    record(control, "failed", CallStatus.FAILED, Failure(type="KeyError", message="pot"))
    assert listed() == ["failed", 1, 1, 0, ""]
    output = outgoing("output", f"shop.{PLUG}", run_id=RUN)
    control.store.traffic.recorder.commit([finished_commit("price", output, run_id=RUN)])
    assert listed() == ["queued", 2, 1, 1, "1 call not started"]
    assert " queued " in command.ok("ls", "runs").out


@pytest.mark.slow
def test_found_run_is_partial_beside_its_failure(control: Control) -> None:
    match = Match(run_id=RunId(RUN), network="shop", socket="p.split", at=NOON)
    omit(control)
    assert search.describe(control, match).status is RunStatus.PARTIAL
    record(control, "failed", CallStatus.FAILED, Failure(type="KeyError", message="pot"))
    found = search.describe(control, match)
    assert (found.status, found.partial) == (RunStatus.FAILED, True)
    assert f"partial at p.total: {REASON}" in " ".join(found_table(Bounded([found]), NOON).rows[0])


def test_summaries_and_graphs_show_a_partial_run(control: Control) -> None:
    omit(control)
    count = RunCount.of(control.store.traffic.calls.run(RUN))
    assert count == RunCount(calls=2, outputs=0, failed=0, running=0, waiting=0, omitted=1)
    calls = control.store.traffic.calls.run(RUN)
    (hop,) = paths.hops(calls, sockets=False)
    assert hop.brief.text == "◌ partial"
    assert "partial" in paths.whole([hop])
    trial = Trial(calls=tuple(CallRecords(call, None, None, (), (), ()) for call in calls))
    assert "partial" in trial_notes.summary(trial).text
    marks = {item.name: mark.text for item, mark in trial_notes.marks(trial).items()}
    assert (marks["p"], marks["p.total"]) == ("◌ partial", "◌ partial")


def test_a_run_that_waits_in_a_plug_is_found_at_the_target_of_the_plug(control: Control) -> None:
    (plug,) = (plug for plug in control.store.flows.plugs() if plug.name == PLUG)
    control.store.traffic.runs.expect([outgoing("queued", plug.queue, run_id=RUN)])
    match = Match(run_id=RunId(RUN), network="shop", socket="p.split", at=NOON)
    (place,) = search.describe(control, match).places
    assert (place.status, place.network, place.socket) == (RunStatus.QUEUED, "shop", "p.total")
