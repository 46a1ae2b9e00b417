"""Tasks that start separate runs, in a local flow."""

from collections.abc import Iterator

import pytest

from flowctl import App, Composition, Context, Flow
from flowctl.client.local_flow import LocalFlow
from flowctl.errors import InvalidInput
from flowctl.features.monitoring.jobs.send_learner import SendLearner
from flowctl.model.calls.call_events import BATCH, unpack
from flowctl.model.calls.run_folding import Unfolding
from flowctl.model.calls.runs import RunStatus
from flowctl.output.presenters.records import describe_run
from flowctl.output.render.calls.callpage import call_lines
from flowctl.output.render.calls.waterfall import terminal_lines
from flowctl.services.calls import queued
from flowctl.services.local import started_runs
from flowctl.services.runs import found_runs, tagged_cancellations
from flowctl.services.runs.traced_runs import RunReader

app = App("separate")
scheduled = App("scheduled")


@app.task(tags={"order": "order"})
def receive(order: int) -> Composition[int]:
    return read_input.s()


@app.task(context=True)
def read_input(context: Context) -> int:
    return context.run_input(receive)


@app.task
def relay(orders: list[int], delay: float = 0, waits: bool = False) -> list[str]:
    if waits:
        rest.options(delay="1d").send()
    sender = receive.options(separate=True, delay=delay)
    return [
        sender.options(key=f"k{order}", tags={"tenant": f"t{order}"}).send(order).id
        for order in orders
    ]


@app.task
def rest() -> None:
    pass


@app.task
def count_down(number: int) -> float:
    share = 2 / number
    count_down.options(separate=True, delay=60).send(number - 1)
    return share


@app.task(context=True, retry=1)
async def flaky(context: Context) -> None:
    receive.options(separate=True).send_many([context.attempt, 10])
    await receive.options(separate=True).asend(20)
    if context.attempt == 1:
        raise ConnectionError


@scheduled.task(every="1m", overlap="skip")
def tick() -> None:
    slow.options(separate=True).send()


@scheduled.task
def slow() -> Composition[int]:
    return review.s(1)


review = scheduled.approval("review", int)


@pytest.fixture
def flow() -> Iterator[LocalFlow]:
    with LocalFlow() as opened:
        yield opened


def found(flow: LocalFlow, term: str) -> list[tuple[str, RunStatus]]:
    return [(run.id, run.status) for run in found_runs.find(flow._control, (term,)).rows]


def test_each_run_has_its_own_input_and_tags(flow: LocalFlow) -> None:
    sender = relay.options(tags={"night": 1}).send([1, 2])
    handles = [receive.handle(call_id) for call_id in sender.result()]
    assert [handle.result() for handle in handles] == [1, 2]
    assert [handle.call.run_id for handle in handles] == sender.result()
    assert [call.outputs for call in sender.trace()] == [0]
    (run,) = found_runs.find(flow._control, ("order=2",)).rows
    assert [(tag.name, tag.value) for tag in run.tags] == [("order", "2"), ("tenant", "t2")]
    page = call_lines(queued.records(flow._control, handles[0].call))
    assert any(line.text.endswith(f"sent  by call {sender.id} of tasks.relay") for line in page)


def test_a_delayed_run_is_found_and_its_sender_ends_without_it(flow: LocalFlow) -> None:
    sender = relay.send([1], delay=3600)
    (run_id,) = sender.run_result(relay, timeout=1)
    for term in ("order=1", "tenant=t1", "k1"):
        assert found(flow, term) == [(run_id, RunStatus.DELAYED)]
    assert receive.handle(run_id).run_result(read_input) == 1


def test_a_cancellation_ends_only_its_own_run(flow: LocalFlow) -> None:
    first = relay.send([1, 2], delay=60, waits=True)
    relay.send([3, 4], delay=60, waits=True)
    first.cancel(run=True)
    tagged_cancellations.cancel(flow._control, ("tenant=t3",))
    flow.advance("2d")
    assert sorted(flow.results(receive)) == [1, 2, 4]
    assert len(flow.results(rest)) == 1


def test_a_freed_key_starts_a_run_with_the_tags(flow: LocalFlow) -> None:
    (cancelled,) = relay.call([1], delay=60)
    receive.handle(cancelled).cancel(run=True)
    relay.call([1], delay=60)
    assert [status for _, status in found(flow, "order=1")].count(RunStatus.DELAYED) == 1
    flow.advance("1h")
    assert flow.results(receive) == [1]


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.slow
def test_a_program_and_a_task_start_one_run_with_one_key(seed: int) -> None:
    with LocalFlow(seed=seed) as flow:
        ended = receive.options(key="k1", separate=True).send(1)
        flow.pause()
        sender = relay.send([1, 2, 3])
        waiting = receive.options(key="k2").send(2)
        flow.resume()
        later = receive.options(key="k3").send(3)
        assert sender.result() == [ended.id, waiting.id, later.id]
        assert sorted(flow.results(read_input)) == [1, 2, 3]
        assert sender.call.outputs == 0


def test_only_the_attempt_that_succeeds_starts_runs(flow: LocalFlow) -> None:
    flaky.call()
    assert sorted(flow.results(receive)) == [2, 10, 20]


def test_a_schedule_does_not_wait_for_the_runs_that_it_starts(flow: LocalFlow) -> None:
    flow.load(scheduled)
    flow.advance("3m")
    assert len(flow.approvals(review)) == 3


def test_a_job_reports_the_runs_that_it_starts() -> None:
    job = Flow.run_local(app, {"tasks.count_down": [2]})
    assert (job.calls, job.results) == (3, {"tasks.count_down": [1.0, 2.0]})
    assert [call.failure.type for call in job.failures] == ["ZeroDivisionError"]


def test_a_job_waits_for_the_runs_that_it_starts(flow: LocalFlow) -> None:
    count_down.send(5)  # no part of it
    job = started_runs.JobState(flow._control, count_down.send(2).id)
    for _ in range(2):
        assert not job.read().is_at_rest
        flow.advance(61)
    state = job.read()
    assert (state.is_at_rest, state.finished, state.failed) == (True, 2, 1)
    assert len(flow.failures()) == 1


def test_the_graph_learns_of_separate_sends(flow: LocalFlow) -> None:
    relay.call([1], delay=60)
    store = flow._control.store
    learner = SendLearner(flow._control)
    for event in store.dump()["event"]:
        if event["kind"] == BATCH:
            learner.count(event["network"], unpack(event["note"]).attempts)
    learner.run(flow._control.clock.now(), store.flows.sockets(app.name))
    ids = tuple(store.flows.socket(task.socket, app.name).id for task in (relay, receive))
    assert list(store.learned_sends.read()) == [ids]


def test_a_step_cannot_be_separate() -> None:
    with pytest.raises(TypeError, match="separate"):
        receive.options(separate=True).s(1)


def test_a_trace_shows_the_separate_runs_that_continue(flow: LocalFlow) -> None:
    handle = relay.send(list(range(12)), delay=60)
    first = handle.result()[0]
    run = RunReader(handle.id).read(flow._control, Unfolding())
    assert (run.separate.count, run.separate.runs[0].sender) == (12, handle.id)
    last = str(handle.trace()).splitlines()[-1]
    assert last.startswith(f"started 12 separate runs: {first[:12]} (delayed), ")
    assert last.endswith(" and 9 more")
    assert last in [row.text for row in terminal_lines(run, Unfolding(), 200)]
    assert describe_run(flow._control, handle.id).document["separate"]["count"] == 12


def test_a_handle_refuses_a_short_id_as_on_a_cluster(flow: LocalFlow) -> None:
    (call_id,) = relay.call([1])

    with pytest.raises(InvalidInput, match="anyone can guess"):
        receive.handle(call_id[:4])
    assert receive.handle(call_id).result() == 1
