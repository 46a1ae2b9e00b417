"""The edges of the graph follow the values of compositions."""

from contextlib import suppress
from datetime import timedelta

import pytest

from flowctl import App, CallFailed, Composition, Fail, Failure, LocalFlow, parallel
from flowctl.features.graph.services import run_paths
from flowctl.features.graph.services.run_paths import RunReader
from flowctl.features.monitoring.jobs.send_learner import SendLearner
from flowctl.features.monitoring.services import flow_graphs
from flowctl.model.calls.call_events import BATCH, unpack
from flowctl.model.cluster.charts import sent_metric
from flowctl.model.states import CallStatus
from flowctl.output.render.calls.paths import hops
from flowctl.planning import run_edges
from flowctl.portable.celery.names import OTHER_TASKS
from flowctl.services import operations
from tests.support import stores

app = App("docs")
review = app.approval("review", int)


@app.task
def ocr(page: int) -> int:
    if page < 0:
        raise Fail("unreadable")
    return page


@app.task
def merge(words: list[int]) -> int:
    return sum(words)


@app.task
def split(pages: int) -> Composition[int]:
    return ocr.map(range(pages)).then(merge)


@app.task
def submit(words: int) -> int:
    return words


@app.task
def triage(words: int) -> Composition[int] | int:
    return review.s(words) if words > 9 else words


@app.task
def poll(rounds: int) -> Composition[int] | int:
    return poll.s(rounds - 1) if rounds else 0


@app.task
def undo(failure: Failure) -> int:
    return 0


@app.task
def tidy(failure: Failure | None) -> None:
    pass


@app.task
def document(pages: int) -> Composition[int]:
    return split.s(pages) | submit


@app.task
def both(pages: int) -> Composition[int]:
    return parallel([split.s(pages), submit.s(1)]).then(merge)


@app.task
def careful(page: int) -> Composition[int]:
    return (ocr.s(page) | triage).catch(undo).then(submit)


CASES = {
    "nested": (lambda: document.s(3), "document>split split>ocr*3 ocr>merge*3 merge>submit"),
    "empty map": (lambda: document.s(0), "document>split split>merge merge>submit"),
    "branches": (
        lambda: both.s(1),
        "both>split both>submit split>ocr ocr>merge merge>merge submit>merge",
    ),
    "map of chains": (
        lambda: (ocr | submit).map([1, 2]).then(merge), "ocr>submit*2 submit>merge*2"
    ),
    "loop": (lambda: poll.s(3) | submit, "poll>poll*3 poll>submit"),
    "result": (lambda: careful.s(1), "careful>ocr ocr>triage triage>submit triage!undo*0"),
    "catch": (lambda: careful.s(-1), "careful>ocr ocr!undo undo>submit"),
    "approval": (lambda: triage.s(10) | submit, "triage>review review>submit"),
    "always": (lambda: ocr.s(1).always(tidy).then(submit), "ocr>tidy tidy>submit"),
    "failure": (lambda: ocr.s(-1) | submit, ""),
}  # fmt: skip


def run(flow: LocalFlow, case: str) -> str:
    handle = CASES[case][0]().send()
    for waiting in flow.approvals(review):
        waiting.approve()
    with suppress(CallFailed):
        handle.result()
    flow.failures()
    return handle.id


def edge_text(source: str, target: str, calls: float, *, is_catch: bool) -> str:
    count = "" if round(calls) == 1 else f"*{round(calls)}"
    return f"{source.split('.')[1]}{'!' if is_catch else '>'}{target.split('.')[1]}{count}"


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_scheduler_learns_each_edge_with_its_calls(case: str) -> None:
    with LocalFlow() as flow:
        run(flow, case)
        control = flow._control
        sockets = control.store.flows.sockets("docs")
        learner = SendLearner(control)
        learner.run(control.clock.now(), sockets)
        for event in control.store.dump()["event"]:
            if event["kind"] == BATCH:
                learner.count(event["network"], unpack(event["note"]).attempts)
        samples = learner.run(control.clock.now(), sockets)
        topology = flow_graphs.with_sends(control, control.store.flows.topology("docs"))
    calls = {(sample.metric, sample.object): sample.value for sample in samples}
    by_name = {socket.name: socket for socket in sockets}
    edges = {
        edge_text(
            source,
            target,
            calls.get((sent_metric(by_name[source].id), by_name[target].queue), 0),
            is_catch=(source, target) in topology.catches,
        )
        for source, target in (*topology.sends, *topology.catches)
    }
    assert edges == set(CASES[case][1].split())


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_run_has_the_edges_that_it_has_passed(case: str) -> None:
    with LocalFlow() as flow:
        passed = RunReader(run(flow, case)).read(flow._control).edges
    edges = {edge_text(*pair, calls, is_catch=False) for pair, calls in passed.sends.items()}
    edges |= {edge_text(*pair, calls, is_catch=True) for pair, calls in passed.catches.items()}
    assert edges == {edge for edge in CASES[case][1].split() if not edge.endswith("*0")}


def test_stored_pattern_decides_whether_a_queued_step_is_a_branch() -> None:
    task = stores.call("t", socket="a.task", status=CallStatus.WAITING, finished_at=None)
    calls = [task, stores.call("s", socket="a.first", parent="t", canvas="t:0")]
    queued = [run_edges.QueuedStep("t", "a.second")]
    for pattern, source in (("pipeline", "a.first"), ("parallel", "a.task")):
        sends = run_edges.count(calls, queued, patterns={"t": pattern}).sends
        assert sends.keys() == {("a.task", "a.first"), (source, "a.second")}


def test_branch_that_ends_on_a_slow_clock_is_no_step_before_the_next() -> None:
    sent_at = stores.NOON
    calls = [
        stores.call("t", socket="a.task"),
        *(
            stores.call(
                name,
                socket=f"a.{name}",
                parent="t",
                canvas=f"t:{index}",
                sent_at=sent_at + timedelta(microseconds=index),
                finished_at=sent_at - timedelta(seconds=1),
            )
            for index, name in enumerate(("left", "right"))
        ),
    ]
    assert run_edges.count(calls).sends.keys() == {("a.task", "a.left"), ("a.task", "a.right")}


@pytest.mark.parametrize("case", ["nested", "catch", "failure"])
@pytest.mark.slow
def test_database_counts_the_calls_of_a_large_run(
    case: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def states(path: run_paths.RunPath) -> dict[str, object]:
        cards = hops(path.calls, sockets=True, groups=path.groups)
        return {hop.name: (hop.calls, hop.states, hop.failure) for hop in cards}

    with LocalFlow() as flow:
        run_id = run(flow, case)
        whole = RunReader(run_id).read(flow._control)
        monkeypatch.setattr(run_paths, "MOST_READ", 0)
        counted = RunReader(run_id).read(flow._control)
    assert counted.groups
    assert states(counted) == states(whole)


def test_run_without_a_record_is_on_the_graph() -> None:
    with LocalFlow() as flow:
        path = RunReader(submit.options(delay="1h").send(1).id).read(flow._control)
    (hop,) = hops(path.calls, sockets=True, waits=path.waits)
    assert (hop.name, hop.brief.text) == ("tasks.submit", "◇ delayed")


def test_run_stays_on_the_graph_of_a_renamed_app() -> None:
    with LocalFlow() as flow:
        run_id = run(flow, "nested")
        operations.find("rename", "network").run(flow._control, "docs", "papers")
        path = RunReader(run_id).read(flow._control)
    assert path.topology.network.name == "papers"
    assert path.edges.sends["tasks.merge", "tasks.submit"] == 1


def test_parts_of_a_chord_lead_to_its_body() -> None:
    calls = [
        stores.call("1", socket="c.fast"),
        stores.call("2", socket="c.slow"),
        stores.call("3", socket=f"c.{OTHER_TASKS}", parent="2"),
        stores.call("4", socket="c.total", parent="3"),
    ]
    passed = {("c.fast", "c.total"): 1, ("c.slow", "c.total"): 1}
    assert run_edges.count(calls, known={*passed, ("c.unused", "c.total")}).sends == passed
