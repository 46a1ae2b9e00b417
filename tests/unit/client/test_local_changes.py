"""What a change of the recipe does to the gathers and joins of runs that have begun."""

import pytest

from flowctl import LocalFlow
from flowctl.errors import Refused
from flowctl.services.networks import recipes, waiting_work
from flowctl.services.repairs import failed_calls, retrying
from tests.unit.client.local_recipes import failure_types, read, waiting, write

CODE = """
import os
def same(x): return x
def each(xs): yield from xs
def price(x):
    assert x not in (2, 5) or os.environ.get("REPAIRED")
    return 10 * x
def pair(a, b): return [a, b]
"""
SOCKETS = dict.fromkeys(("s", "m", "other", "all", "all2", "outer"), "same")
SOCKETS |= {"each": "each", "inner": "each", "price": "price", "j": "pair"}
WAIT = "gather=p.each on_failure=wait"
JOIN = ["s price", "s other", "price j argument=a", "other j argument=b"]


class Run:
    """A run in which `price` has failed."""

    def __init__(self, flow, folder, monkeypatch):
        self.flow, self._folder, self._monkeypatch = flow, folder, monkeypatch

    def begin(self, plugs, value, socket="p.each", **sockets):
        self.flow.load(write(self._folder, CODE, SOCKETS | sockets, plugs))
        self.handle = self.flow.send(socket, value)
        self.flow.failures()

    def apply(self, plugs, *, force=False, **sockets):
        control = self.flow._control
        planned = recipes.plan(control, read(write(self._folder, CODE, SOCKETS | sockets, plugs)))
        recipes.apply(control, waiting_work.forced(control, planned) if force else planned)
        # A local flow keeps its assignments; a worker receives the new one.
        queue = self.flow._queue
        runner = queue._runners["n.p.each"]
        (runner.assignment,) = control.store.fleet.assignments_of([runner.assignment.deployment])
        runner.triage.assign(runner.assignment)
        queue.serve([runner])

    def retry(self):
        self._monkeypatch.setenv("REPAIRED", "1")
        control = self.flow._control
        retrying.retry(control, failed_calls.failures(control, failed_calls.Choice()))
        self.flow.resume()


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.delenv("REPAIRED", raising=False)
    with LocalFlow() as flow:
        yield Run(flow, tmp_path, monkeypatch)


def test_gathered_values_follow_their_plug_to_another_target(run):
    run.begin(["each price", f"price all {WAIT} name=g"], [1, 2, 3])
    run.apply(["each price", f"price all2 {WAIT} name=g"])
    run.retry()
    assert (run.flow.results("p.all"), run.flow.results("p.all2")) == ([], [[10, 20, 30]])
    assert waiting(run.flow) == []


@pytest.mark.parametrize("rule", ["wait", "fail"])
@pytest.mark.slow
def test_a_gather_fails_if_a_value_has_lost_its_way(run, rule):
    gather = f"m all gather=p.each on_failure={rule}"
    run.begin(["each price", "price m", gather], [1, 2, 3])
    run.apply(["each price", "each m", gather])
    run.retry()
    assert run.flow.results("p.all") == []
    assert "incomplete" in failure_types(run.flow)
    assert waiting(run.flow) == []


def test_a_join_fails_if_an_argument_got_its_plug_after_the_fork(run):
    waits = {"task": "same", "wait": "all"}
    run.begin(["s price", "s other", "price j", "other j"], 2, "p.s", j=waits)
    run.apply(["s price", "s other", "s m", "price j", "other j", "m j"], j=waits)
    run.retry()
    assert failure_types(run.flow) == ["incomplete"]


def test_a_gather_omits_a_value_that_has_lost_its_way(run):
    run.begin(["each price", "price m", f"m all {WAIT}"], [1, 2, 3])
    run.apply(["each price", "each m", "m all gather=p.each on_failure=omit"])
    run.retry()
    assert run.flow.results("p.all") == [[10, 30]]
    assert run.handle.trace().partial
    assert waiting(run.flow) == []


def test_a_lost_value_holds_back_the_outer_gather(run):
    rest = [
        "each inner",
        "inner price",
        "m all gather=p.inner on_failure=wait",
        f"all outer {WAIT}",
    ]
    run.begin([*rest, "price m"], [[1, 2], [3]])
    run.apply([*rest, "inner m"])
    run.retry()
    assert (run.flow.results("p.all"), run.flow.results("p.outer")) == ([[30]], [])
    assert failure_types(run.flow) == ["incomplete"]


def test_a_value_that_loses_its_way_before_a_join_is_lost_for_the_gather_behind_it(run):
    rest = ["each s", "s price", "s other", "other j argument=b", "m j argument=a", f"j all {WAIT}"]
    run.begin([*rest, "price m"], [1, 2])
    run.apply([*rest, "s m"])
    run.retry()
    assert run.flow.results("p.all") == []
    assert failure_types(run.flow) == ["incomplete"]


def test_a_value_takes_a_step_that_was_added(run):
    run.begin(["each price", "price m", f"m all {WAIT}"], [1, 2, 3])
    run.apply(["each price", "price other", "other m", f"m all {WAIT}"])
    run.retry()
    assert run.flow.results("p.all") == [[10, 20, 30]]


def test_an_added_gather_collects_values_that_took_a_single_way(run):
    run.begin(["each price"], [2, 5])
    run.apply(["each price", f"price all {WAIT}"])
    run.retry()
    assert run.flow.results("p.all") == [[20, 50]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plugs", "value", "stream"),
    [
        (["each inner", "inner price", "price m"], [[2, 5]], False),
        (["each inner", "inner price", "price m"], [[2, 5]], True),
        (["each price", "each other", "other m", "price m"], [2], False),
        (["each s", "s price", "s other", "other m", "price m"], [2], False),
    ],
)
def test_an_added_gather_refuses_values_that_were_divided(run, plugs, value, stream):
    inner = {"task": "each", "stream": stream}
    run.begin(plugs, value, inner=inner)
    run.apply([*plugs, f"m all {WAIT}"], inner=inner)
    run.retry()
    assert run.flow.results("p.all") == []
    assert failure_types(run.flow) == ["malformed"]


def test_a_gather_with_values_is_not_removed_unasked(run):
    run.begin(["each price", f"price all {WAIT}"], [1, 2])
    with pytest.raises(Refused, match="stops gathering while it holds 1 incomplete list"):
        run.apply(["each price"])


def test_the_value_of_a_fork_is_paired_after_a_change_to_zip(run):
    run.begin(JOIN, 2, "p.s")
    with pytest.raises(Refused, match=r"the join of p\.j gets another rule while it holds 1 value"):
        run.apply(JOIN, j={"task": "pair", "join": "zip"})
    run.apply(JOIN, force=True, j={"task": "pair", "join": "zip"})
    run.retry()
    run.flow.send("p.s", 3)
    assert (run.flow.results("p.j"), waiting(run.flow)) == ([[20, 2], [30, 3]], [])


def test_waiting_values_stay_with_their_run_after_a_change_to_the_default_rule(run):
    plugs = ["each s", *JOIN]
    run.begin(plugs, 2, "p.s", j={"task": "pair", "join": "fork_or_zip"})
    run.flow.send("p.other", 7)
    run.apply(plugs)
    assert [row["key"] != "" for row in run.flow._control.store.dump()["slot"]] == [True, True]

    run.retry()
    run.flow.send("p.price", 3)
    assert run.flow.results("p.j") == [[20, 2]]


@pytest.mark.parametrize("join", ["latest", {"by": "id"}])
@pytest.mark.slow
def test_a_join_with_values_gets_another_timeout_but_not_another_rule(run, join):
    run.begin(JOIN, 2, "p.s")
    run.apply(JOIN, j={"task": "pair", "join": {"timeout": "1h"}})
    with pytest.raises(Refused, match="another rule"):
        run.apply(JOIN, j={"task": "pair", "join": join})


def test_values_of_a_replaced_plug_count_as_joined_when_they_are_used(run):
    run.begin(["each price", f"price all {WAIT}"], [1, 2, 3])
    run.apply(["each price", "price m", f"m all {WAIT}"])
    run.retry()
    assert (run.flow.results("p.all"), failure_types(run.flow)) == ([[10, 20, 30]], [])
