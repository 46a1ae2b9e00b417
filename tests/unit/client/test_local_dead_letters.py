"""Gathers and joins when a failed call is deleted, edited, or retried after its retention time."""

from contextlib import contextmanager

import pytest

from flowctl import LocalFlow
from flowctl.client.values import payload
from flowctl.errors import Refused
from flowctl.features.monitoring.services import checks
from flowctl.model.addresses import dead_queue
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Outgoing, Payload, SendOptions
from flowctl.model.cluster.retention import Age
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, cancellations
from flowctl.services.queues import queues
from flowctl.services.records import retention
from flowctl.services.repairs import failed_calls, removed_failures, retry_checks, retrying
from flowctl.services.runs import tagged_cancellations
from flowctl.services.runs.run_progress import RunProgress
from flowctl.services.waits import waits
from tests.support import stores
from tests.unit.client.local_recipes import waiting, write
from tests.unit.client.test_local_gathers import repair

CODE = """
import os
def same(x): return x
def each(xs): yield from xs
def price(x):
    assert x != 2 or os.environ.get("REPAIRED")
    return 10 * x
def prices(xs): yield from map(price, xs)
def price_of(order): return price(2) + order["id"]
def total(xs): return sum(map(price, xs))
def pair(a, b): return [a, b]
def priced_pair(a, b): return [price(a), b]
"""
SOCKETS = {"each": "each", "price": "price", "all": "same"}
BY_ID = {"each": "each", "join": {"task": "pair", "join": {"by": "id", "timeout": "5s"}}}
FORK = ["each left", "each right delay=20s", "left join argument=a", "right join argument=b"]
FORKED = {"each": "each", "left": "same", "right": "same", "all": "same"}


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.delenv("REPAIRED", raising=False)

    @contextmanager
    def started(sockets, plugs):
        with LocalFlow() as flow:
            flow.load(write(tmp_path, CODE, sockets, plugs))
            yield flow
            flow.failures()

    return started


def gather(on_failure, source="price"):
    return f"{source} all gather=p.each on_failure={on_failure}"


def errors(flow, socket=""):
    return failed_calls.failures(flow._control, failed_calls.Choice(socket=socket))


def listed(flow):
    return sorted((call.socket, call.failure.type) for call in errors(flow))


def remove(flow, socket=""):
    removed_failures.remove(flow._control, errors(flow, socket))
    flow.resume()


def progress(flow, run):
    return RunProgress(flow._control, run.id).check()


def collect(flow):
    """Delete what retention deletes, and return the records that are left."""
    flow.advance(120)
    ages = [Age(kind=kind, seconds=60) for kind in ("calls", "events")]
    expected = retention.survey(flow._control, ages)[0]
    assert retention.collect(flow._control, ages)[0] == expected
    return [(call.socket, call.status) for call in calls.page(flow._control, CallFilter())[0]]


def test_a_run_stays_partial_when_its_failure_is_deleted(start):
    with start(SOCKETS, ["each price", gather("omit")]) as flow:
        run = flow.send("p.each", [1, 2, 3])
        remove(flow)
        assert run.trace().partial
        assert (flow.results("p.all"), listed(flow)) == ([[10, 30]], [])


def test_a_value_that_is_cancelled_in_a_join_makes_its_run_partial(start):
    with start(BY_ID | {"all": "same"}, ["each join argument=a", gather("omit", "join")]) as flow:
        run = flow.send("p.each", [{"id": 1}])
        (value,), _ = calls.page(flow._control, CallFilter(status=(CallStatus.WAITING,)))
        cancellations.request(flow._control, value.id)
        flow.resume()
        assert flow.results("p.all") == [[]]
        assert "is partial" in progress(flow, run).sentence


@pytest.mark.parametrize("on_failure", ["wait", "fail"])
def test_a_gather_fails_once_when_an_awaited_failure_is_deleted(start, on_failure):
    plugs = ["each price", gather(on_failure), "all report on=error"]
    with start(SOCKETS | {"report": "same"}, plugs) as flow:
        flow.send("p.each", [1, 2, 3])
        remove(flow, "p.price")
        assert listed(flow) == [("p.all", "incomplete")]
        assert (flow.results("p.all"), len(flow.results("p.report"))) == ([], 1)


def test_a_gather_that_has_failed_does_not_fail_again(start):
    with start(SOCKETS, ["each price", gather("fail")]) as flow:
        flow.send("p.each", [2])
        remove(flow)
        assert listed(flow) == []


@pytest.mark.parametrize("source", ["price", "prices"])
@pytest.mark.slow
def test_a_join_is_skipped_when_an_awaited_failure_is_deleted(start, source):
    sockets = {"fork": "same", "price": "price", "prices": {"stream": True}, "join": "pair"}
    plugs = [f"fork {source}", f"{source} join argument=a", "fork join argument=b"]
    with start(sockets, plugs) as flow:
        run = flow.send("p.fork", 2 if source == "price" else [1, 2])
        assert waiting(flow)
        remove(flow)
        assert (waiting(flow), listed(flow)) == ([], [])
        assert "is over: 1 call cancelled" in progress(flow, run).sentence


def test_only_the_outer_gather_fails_when_the_failure_of_a_gather_is_deleted(start):
    plugs = ["each inner", "inner total gather=p.inner on_failure=wait", gather("wait", "total")]
    with start(SOCKETS | {"inner": "each", "total": "total"}, plugs) as flow:
        flow.send("p.each", [[1], [1, 2]])
        remove(flow)
        assert listed(flow) == [("p.all", "incomplete")]


def test_a_gather_fails_when_the_failure_of_its_stream_is_deleted(start):
    sockets = {"each": {"task": "prices", "stream": True}, "all": "same"}
    with start(sockets, [gather("wait", "each")]) as flow:
        flow.send("p.each", [1, 2])
        remove(flow)
        assert listed(flow) == [("p.all", "incomplete")]


def test_an_awaited_failure_without_its_letter_stays_until_its_run_is_cancelled(start):
    with start(SOCKETS, ["each price", gather("wait")]) as flow:
        run, control = flow.send("p.each", [1, 2, 3]), flow._control
        control.store.traffic.parked.clear(dead_queue("n.p.price"))
        for act in (retrying.retry, removed_failures.remove):
            with pytest.raises(Refused, match="whose dead letter is gone"):
                act(control, errors(flow))
        chosen, (note,) = retry_checks.retriable(control, errors(flow))
        assert not chosen
        assert "dead letters are gone" in note
        cancellations.request_run(control, run.id)
        remove(flow)
        assert (waiting(flow), listed(flow)) == ([], [])


@pytest.mark.parametrize("plugs", [[], ["join report on=error"]])
@pytest.mark.slow
def test_an_edited_value_keeps_its_argument_in_a_join_by_a_field(start, plugs):
    with start(BY_ID | {"report": "same"}, ["each join argument=a", *plugs]) as flow:
        flow.send("p.each", [{"id": 1}])
        flow.advance(10)
        retrying.retry(flow._control, errors(flow), Payload(b'{"id":3}'), named=True)
        flow.send("p.join", {"id": 3, "b": 1}, argument="b")
        assert flow.results("p.join") == [[{"id": 3}, {"id": 3, "b": 1}]]


def test_an_edited_value_returns_to_the_join_of_its_fork(start):
    sockets = FORKED | {"join": {"task": "pair", "join": {"timeout": "5s"}}}
    with start(sockets, [*FORK, gather("wait", "join")]) as flow:
        flow.send("p.each", [1])
        flow.advance(18)
        retrying.retry(flow._control, errors(flow), Payload(b"7"), named=True)
        flow.advance(3)
        assert flow.results("p.all") == [[[7, 1]]]


def test_a_run_is_not_done_while_a_gather_without_values_waits(start, monkeypatch):
    sockets = FORKED | {"join": {"task": "pair", "join": {"timeout": "5s"}}}
    with start(sockets, [*FORK, gather("wait", "join")]) as flow:
        run = flow.send("p.each", [1])
        flow.advance(60)
        assert not progress(flow, run).done
        repair(flow, monkeypatch)
        assert progress(flow, run).done


@pytest.mark.parametrize(("on_failure", "is_done"), [("wait", False), ("omit", True)])
def test_a_run_whose_only_value_failed(start, on_failure, is_done):
    with start(SOCKETS, ["each price", gather(on_failure)]) as flow:
        run = flow.send("p.each", [2])
        assert progress(flow, run).done is is_done
        cancellations.request_run(flow._control, run.id)
        assert progress(flow, run).done


def test_a_failed_gather_keeps_its_values_beyond_the_retention_time(start, monkeypatch):
    with start({"each": "each", "all": "total"}, [gather("wait", "each")]) as flow:
        flow.send("p.each", [1, 2, 3])
        joined = [("p.all", "joined")] * 2
        assert sorted(collect(flow)) == [("p.all", "failed"), *joined, ("p.each", "finished")]
        repair(flow, monkeypatch)
        assert flow.results("p.all") == [60]
        assert collect(flow) == []


def test_a_failed_join_keeps_its_values_beyond_the_retention_time(start, monkeypatch):
    with start({"join": {"task": "priced_pair", "join": "zip"}}, []) as flow:
        flow.send("p.join", 2, argument="a")
        flow.send("p.join", 5, argument="b")
        collect(flow)
        repair(flow, monkeypatch)
        assert (flow.results("p.join"), waiting(flow)) == ([[20, 5]], [])


def test_a_retry_is_still_late_after_the_retention_time(start, monkeypatch):
    with start(SOCKETS, ["each price", gather("omit")]) as flow:
        flow.send("p.each", [2])
        collect(flow)
        repair(flow, monkeypatch)
        assert calls.page(flow._control, CallFilter(socket="p.all"))[0][0].is_omitted
        assert collect(flow) == []
        assert not flow._control.store.dump()["event"]


def test_a_failure_is_kept_as_long_as_its_dead_letter(start):
    plugs = ["each total gather=p.each on_failure=wait", "total all on=error"]
    with start(SOCKETS | {"total": "total"}, plugs) as flow:
        flow.send("p.each", [1, 2])
        flow.send("p.price", 2)
        assert collect(flow) == [("p.price", CallStatus.FAILED)]
        flow._control.store.traffic.parked.clear(dead_queue("n.p.price"))
        assert collect(flow) == []


def test_the_key_of_a_run_lasts_as_long_as_its_dead_letter(start, monkeypatch):
    with start(SOCKETS, ["each price"]) as flow:
        keyed = SendOptions(key="order-1")
        flow._send(flow._socket("p.each"), payload([2]), keyed)
        collect(flow)
        flow._send(flow._socket("p.each"), payload([2]), keyed)
        repair(flow, monkeypatch)
        assert flow.results("p.price") == [20]


def test_a_retry_is_kept_as_long_as_its_failure(start, monkeypatch):
    sockets = SOCKETS | {"other": "price"}
    with start(sockets, ["each price", "each other", "price all on=error"]) as flow:
        flow.send("p.each", [2])
        monkeypatch.setenv("REPAIRED", "1")
        retrying.retry(flow._control, errors(flow, "p.price"))
        flow.resume()
        collect(flow)
        assert listed(flow) == [("p.other", "AssertionError")]


@pytest.mark.parametrize("plugs", [[], ["order all on=error"]])
@pytest.mark.slow
def test_a_tagged_failure_is_cancelled_alone(start, monkeypatch, plugs):
    sockets = SOCKETS | {"same": {"task": "same", "tags": {"order": "id"}}, "order": "price_of"}
    with start(sockets, ["each same", "same order", *plugs]) as flow:
        flow.send("p.each", [{"id": 1}, {"id": 2}])
        (gone,) = tagged_cancellations.cancel(flow._control, ("order=1",), only_tagged=True)
        assert gone.calls == 1
        repair(flow, monkeypatch)
        assert flow.results("p.order") == [22]


@pytest.mark.slow
def test_the_queued_retry_of_a_tagged_failure_is_cancelled(start, monkeypatch):
    sockets = SOCKETS | {"same": {"task": "same", "tags": {"order": "id"}}, "order": "price_of"}
    with start(sockets, ["each same", "same order", "order all on=error"]) as flow:
        flow.send("p.each", [{"id": 1}, {"id": 2}])
        retrying.retry(flow._control, errors(flow, "p.order"))
        tagged_cancellations.cancel(flow._control, ("order=1",), only_tagged=True)
        monkeypatch.setenv("REPAIRED", "1")
        flow.resume()
        assert flow.results("p.order") == [22]


def test_a_waiting_gather_is_not_called_a_join(start):
    with start(SOCKETS, ["each price", gather("wait")]) as flow:
        flow.send("p.each", [1, 2])
        flow.advance("10m")
        control = flow._control
        values, _ = calls.page(control, CallFilter(status=(CallStatus.WAITING,)))
        assert list(waits.explain(control, values).values()) == [
            "waits for the other values of its gather"
        ]
        findings = checks.run(checks.observe(control))
        (text,) = [finding.text for finding in findings if finding.check == "joins"]
        assert text.startswith("1 incomplete gather at ")


@pytest.mark.parametrize("is_retried", [True, False])
@pytest.mark.slow
def test_no_copy_of_a_dead_letter_stays_after_an_edited_retry_or_a_removal(start, is_retried):
    with start({"price": "price"}, []) as flow:
        flow.send("p.price", 2)
        control = flow._control
        dead = dead_queue(control.store.flows.sockets()[0].queue)
        (letter,) = queues.all_messages(control, dead)
        stores.enqueue(control, [Outgoing(queue=dead, message=letter)])  # as after a crash
        assert len(queues.all_messages(control, dead)) == 1
        if is_retried:
            retrying.retry(control, errors(flow), Payload(b"7"), named=True)
            flow.resume()
        else:
            remove(flow)
        assert flow.results("p.price") == ([70] if is_retried else [])
        assert queues.all_messages(control, dead) == []
