"""Gathers and joins give the result of docs/reference/flows.md, in any order of delivery."""

from contextlib import contextmanager

import pytest
import yaml

from flowctl import LocalFlow
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls
from flowctl.services.repairs import failed_calls, replays, retrying
from tests.unit.client.local_recipes import waiting, write

CODE = """
import os
def same(x): return x
def each(xs): yield from xs
def price(x):
    assert x != 2 or os.environ.get("REPAIRED")
    return 10 * x
def prices(xs): yield from map(price, xs)
def sort(n, routes):
    routes["p.odd" if n % 2 else "p.even"] = True
    return n
def only_odd(n):
    if n % 2: yield n
def pair(a, b): return [a, b]
def optional(a, b=None): return [a, b]
def all_optional(a=None, b=None): return {"a": a, "b": b}
def any_named(**values): return values
def fallback(failure): return -failure["input"]
"""
SEEDS = [None, 1, 2]


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.delenv("REPAIRED", raising=False)

    @contextmanager
    def started(sockets, plugs, seed=1):
        with LocalFlow(seed=seed) as flow:
            flow.load(write(tmp_path, CODE, sockets, plugs, concurrency=3))
            yield flow

    return started


def repair(flow, monkeypatch):
    monkeypatch.setenv("REPAIRED", "1")
    control = flow._control
    retrying.retry(control, failed_calls.failures(control, failed_calls.Choice()))
    flow.resume()


def failure_types(flow):
    found = calls.page(flow._control, CallFilter(limit=1000))[0]
    return sorted({call.failure.type for call in found if call.failure} - {"skipped"})


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("stream", [False, True])
def test_a_gather_gets_the_values_of_routes_that_meet_again(start, seed, stream):
    sockets = {"each": {"stream": stream}, "sort": "sort"}
    sockets |= dict.fromkeys(("odd", "even", "merge", "all"), "same")
    plugs = ["each sort", "sort odd", "sort even", "odd merge", "even merge"]
    with start(sockets, [*plugs, "merge all gather=p.each"], seed) as flow:
        flow.send("p.each", [1, 2, 3, 4])
        assert flow.results("p.all") == [[1, 2, 3, 4]]
        assert waiting(flow) == []


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.slow
def test_a_position_contributes_all_values_of_its_branches_and_generators(start, seed):
    sockets = {"each": "each", "inner": "each", "merge": "same", "all": "same"}
    plugs = ["each inner", "each merge", "inner merge", "merge all gather=p.each"]
    with start(sockets, plugs, seed) as flow:
        flow.send("p.each", [[1, 3], [], [4]])
        assert flow.results("p.all") == [[1, 3, [1, 3], [], 4, [4]]]
        assert waiting(flow) == []


@pytest.mark.parametrize("stream", [False, True])
def test_nested_gathers_keep_empty_lists(start, stream):
    sockets = {"each": "each", "inner": {"task": "each", "stream": stream}}
    sockets |= {"only_odd": "only_odd", "row": "same", "all": "same"}
    plugs = ["each inner", "inner only_odd", "only_odd row gather=p.inner", "row all gather=p.each"]
    with start(sockets, plugs) as flow:
        flow.send("p.each", [[1, 2, 3], [], [4]])
        assert flow.results("p.all") == [[[1, 3], [], []]]
        assert waiting(flow) == []


@pytest.mark.parametrize(
    ("on_failure", "before", "after", "failures"),
    [
        ("wait", [], [[10, 20, 30]], []),
        ("fail", [], [[10, 20, 30]], ["superseded"]),
        ("omit", [[10, 30]], [[10, 30]], ["omitted"]),
    ],
)
@pytest.mark.slow
def test_on_failure_decides_about_a_failed_value(
    start, monkeypatch, on_failure, before, after, failures
):
    sockets = {"each": "each", "price": "price", "step": "same", "store": "same", "all": "same"}
    plugs = ["each price", "price step", "step store"]
    with start(sockets, [*plugs, f"step all gather=p.each on_failure={on_failure}"]) as flow:
        flow.send("p.each", [1, 2, 3])
        assert flow.results("p.all") == before
        assert ("incomplete" in failure_types(flow)) == (on_failure == "fail")
        repair(flow, monkeypatch)
        assert flow.results("p.all") == after
        assert sorted(flow.results("p.store")) == [10, 20, 30]
        assert (failure_types(flow), waiting(flow)) == (failures, [])


def test_a_gather_fails_once_for_several_failed_values(start):
    sockets = {"each": "each", "price": "price", "all": "same", "alarm": "same"}
    plugs = ["each price", "price all gather=p.each on_failure=fail", "all alarm on=error"]
    with start(sockets, plugs) as flow:
        run = flow.send("p.each", [2, 1, 2])
        assert [failure["type"] for failure in flow.results("p.alarm")] == ["incomplete"]
        state = flow._control.store.traffic.runs.state(run.id)
        assert (state.failed, len(state.awaited)) == (3, 2)
        assert [(calls.status, calls.count) for calls in state.waits] == [("join", 1)]
        flow.failures()


def test_a_substitute_from_an_error_plug_takes_the_position(start, monkeypatch):
    sockets = {"each": "each", "price": "price", "fallback": "fallback"}
    sockets |= {"merge": "same", "all": "same"}
    plugs = ["each price", "price merge", "price fallback on=error", "fallback merge"]
    with start(sockets, [*plugs, "merge all gather=p.each on_failure=wait"]) as flow:
        flow.send("p.each", [1, 2, 3])
        repair(flow, monkeypatch)
        assert flow.results("p.all") == [[10, -2, 30]]
        assert waiting(flow) == []


def test_a_replayed_value_starts_no_second_gather(start):
    sockets = {"each": "each", "price": "price", "all": "same"}
    with start(sockets, ["each price", "price all gather=p.each"]) as flow:
        flow.send("p.each", [1, 3])
        first = calls.page(flow._control, CallFilter(socket="p.price"))[0][0]
        replays.replay(flow._control, first.id)
        flow.resume()
        assert flow.results("p.all") == [[10, 30]]
        assert (failure_types(flow), waiting(flow)) == (["omitted"], [])


FORK = ["take price", "take right", "price pair argument=a", "right pair argument=b"]


@pytest.mark.slow
@pytest.mark.parametrize("join", [{}, {"join": {"by": "run"}}, {"wait": "all"}])
@pytest.mark.parametrize("take", ["same", "each"])
def test_a_join_pairs_the_values_of_one_fork_also_after_a_failure(start, monkeypatch, join, take):
    sockets = {"take": take, "price": "price", "right": "same", "pair": join}
    plugs = [text.partition(" argument")[0] for text in FORK] if "wait" in join else FORK
    with start(sockets, plugs) as flow:
        for value in [[1, 2, 3]] if take == "each" else [1, 2, 3]:
            flow.send("p.take", value)
        assert sorted(flow.results("p.pair")) == [[10, 1], [30, 3]]
        repair(flow, monkeypatch)
        assert sorted(flow.results("p.pair")) == [[10, 1], [20, 2], [30, 3]]
        assert waiting(flow) == []


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.slow
def test_a_join_without_a_partner_is_skipped_for_its_gather(start, stream):
    sockets = {"take": {"task": "each", "stream": stream}, "price": "price"}
    sockets |= {"right": "only_odd", "pair": "pair", "all": "same"}
    with start(sockets, [*FORK, "pair all gather=p.take on_failure=omit"]) as flow:
        flow.send("p.take", [1, 4, 3])
        assert (failure_types(flow), waiting(flow)) == ([], [])
        flow.send("p.take", [2, 5])
        assert flow.results("p.all") == [[[10, 1], [30, 3]], [[50, 5]]]
        assert waiting(flow) == []
        flow.failures()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.slow
def test_a_single_value_is_paired_with_each_position(start, seed):
    sockets = {"take": "same", "each": "each", "pair": "pair", "all": "same"}
    plugs = ["take each", "take pair argument=a", "each pair argument=b", "pair all gather=p.each"]
    with start(sockets, plugs, seed) as flow:
        flow.send("p.take", [1, 2])
        assert flow.results("p.all") == [[[[1, 2], 1], [[1, 2], 2]]]
        assert waiting(flow) == []


def test_a_join_waits_for_an_optional_argument_of_its_fork(start):
    sockets = {"take": "same", "price": "price", "right": "only_odd", "pair": "optional"}
    plugs = [*FORK[:3], "right pair argument=b delay=1h"]
    with start(sockets, plugs) as flow:
        flow.send("p.take", 1)
        flow.send("p.take", 4)
        flow.advance("1h")
        assert flow.results("p.pair") == [[40, None], [10, 1]]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.slow
def test_a_gathered_list_fills_an_argument(start, seed):
    sockets = {"take": "same", "each": "each", "price": "price", "pair": "pair"}
    plugs = ["take each", "each price", "take pair argument=a"]
    with start(sockets, [*plugs, "price pair argument=b gather=p.each"], seed) as flow:
        flow.send("p.take", [1, 3])
        flow.send("p.take", [])
        assert flow.results("p.pair") == [[[1, 3], [10, 30]], [[], []]]
        assert waiting(flow) == []


def test_debounce_applies_beside_a_gather_and_ends_a_join(start):
    sockets = {"take": "each", "all": "same", "price": {"debounce": {"wait": "5s"}}}
    sockets |= {"right": "same", "pair": "pair"}
    with start(sockets, [*FORK, "take all gather=p.take"]) as flow:
        flow.send("p.take", [1, 3, 4])
        flow.advance("6s")
        assert len(flow.results("p.pair")) == 1
        assert waiting(flow) == []


def test_a_cancelled_value_of_a_join_by_a_field_is_omitted(start):
    sockets = {"each": "each", "pair": {"join": {"by": "."}}, "all": "same"}
    with start(sockets, ["each pair argument=a", "pair all gather=p.each on_failure=omit"]) as flow:
        flow.send("p.each", [1, 2])
        flow.send("p.pair", 1, argument="b")
        (left,) = calls.page(flow._control, CallFilter(status=("waiting",), socket="p.pair"))[0]
        flow._control.store.traffic.cancels.cancel(left.id)
        flow.resume()
        assert flow.results("p.all") == [[[1, 1]]]


TIMED_JOIN = {
    "each": "each",
    "fork": "same",
    "inner": {"task": "each", "stream": True},
    "price": "price",
    "pair": {"join": {"timeout": "10m"}},
    "all": "same",
}


def test_a_join_that_timed_out_does_not_hold_back_its_gather(start):
    plugs = ["each fork", "fork inner", "inner pair argument=a", "fork pair argument=b delay=1h"]
    with start(TIMED_JOIN, [*plugs, "pair all gather=p.each on_failure=omit"]) as flow:
        flow.send("p.each", [[1]])
        flow.advance("2h")
        assert flow.results("p.all") == [[]]
        assert failure_types(flow) == ["join_timeout", "omitted"]
        assert len(flow.failures()) == 2
        assert calls.page(flow._control, CallFilter(status=(CallStatus.WAITING,)))[0] == []


def test_values_that_timed_out_are_joined_after_their_retry(start, monkeypatch):
    plugs = ["fork inner", "inner price", "price pair argument=a", "fork pair argument=b"]
    with start(TIMED_JOIN, plugs) as flow:
        flow.send("p.fork", [1, 2])
        flow.advance("2h")
        assert flow.results("p.pair") == []
        repair(flow, monkeypatch)
        assert sorted(flow.results("p.pair")) == [[10, [1, 2]], [20, [1, 2]]]
        assert waiting(flow) == []


def test_an_untracked_gather_gets_its_list_again_in_a_retry(tmp_path, monkeypatch):
    monkeypatch.delenv("REPAIRED", raising=False)
    code = CODE + "def total(xs): return price(sum(xs))"
    processors = {
        "p": {"source": {"code": CODE}, "sockets": {"each": "each", "all": "same"}},
        "q": {"source": {"code": code}, "track": "none", "sockets": {"total": "total"}},
    }
    plugs = [{"from": "p.each", "to": "q.total", "gather": "p.each"}, "q.total -> p.all"]
    recipe = {"network": "n", "processors": processors, "plugs": plugs}
    (tmp_path / "n.yaml").write_text(yaml.safe_dump(recipe))
    with LocalFlow() as flow:
        flow.load(tmp_path / "n.yaml")
        flow.send("p.each", [1, 1])
        repair(flow, monkeypatch)
        assert flow.results("p.all") == [20]


def test_retried_calls_wait_for_room_in_a_full_queue(start, monkeypatch):
    short = {"from": "p.each", "to": "p.price", "queue": {"max_length": 1}}
    with start({"each": "each", "price": "price"}, [short]) as flow:
        flow.send("p.each", [2, 2, 2])
        flow.advance("1m")
        repair(flow, monkeypatch)
        flow.advance("1m")
        assert flow.results("p.price") == [20, 20, 20]
        assert failure_types(flow) == []


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.slow
def test_lists_that_divide_behind_their_generator_are_joined(start, seed):
    sockets = {"each": "each", "fork": "same", "only_odd": "only_odd", "pair": "pair"}
    plugs = ["each fork", "fork only_odd", "only_odd pair argument=a gather=p.each"]
    with start(sockets, [*plugs, "fork pair argument=b gather=p.each"], seed) as flow:
        flow.send("p.each", [2, 3])
        assert flow.results("p.pair") == [[[3], [2, 3]]]
        assert waiting(flow) == []


def test_a_value_beside_a_generator_is_joined_once(start):
    plugs = ["fork each", "each pair argument=b", "fork pair argument=a", "fork pair argument=b"]
    with start({"fork": "same", "each": "each", "pair": "pair"}, plugs) as flow:
        flow.send("p.fork", [1, 2])
        assert sorted((b for _, b in flow.results("p.pair")), key=str) == [1, 2, [1, 2]]


def test_a_stream_whose_failure_was_reported_continues_in_its_retry(start, monkeypatch):
    sockets = {"prices": {"stream": True}, "all": "same", "alarm": "same"}
    with start(sockets, ["prices all", "prices alarm on=error"]) as flow:
        flow.send("p.prices", [1, 2, 3])
        repair(flow, monkeypatch)
        assert sorted(flow.results("p.all")) == [10, 20, 30]


@pytest.mark.parametrize("task", ["all_optional", "any_named"])
@pytest.mark.slow
def test_a_join_without_required_arguments_runs_once(start, task):
    plugs = ["fork price", "price pair argument=a", "fork pair argument=b"]
    with start({"fork": "same", "price": "price", "pair": task}, plugs) as flow:
        flow.send("p.fork", 1)
        assert flow.results("p.pair") == [{"a": 10, "b": 1}]


def test_a_gather_fails_with_the_gather_inside_it(start, monkeypatch):
    sockets = {"each": "each", "inner": "each", "price": "price"}
    sockets |= dict.fromkeys(("row", "all", "alarm"), "same")
    plugs = ["each inner", "inner price", "price row gather=p.inner on_failure=fail"]
    plugs += ["row all gather=p.each on_failure=fail", "all alarm on=error"]
    with start(sockets, plugs) as flow:
        flow.send("p.each", [[1, 2], [3]])
        assert [report["type"] for report in flow.results("p.alarm")] == ["incomplete"]
        repair(flow, monkeypatch)
        assert flow.results("p.all") == [[[10, 20], [30]]]
        assert failure_types(flow) == ["superseded"]


def test_a_retry_sends_dead_letters_that_were_hidden_for_a_moment(start, monkeypatch):
    with start({"each": "each", "price": "price"}, ["each price"]) as flow:
        flow.send("p.each", [2, 2])
        broker = flow._control.broker
        move = broker.move
        monkeypatch.setattr(
            broker, "move", lambda *queues, ids, limit: move(*queues, ids=ids, limit=1)
        )
        repair(flow, monkeypatch)
        assert flow.results("p.price") == [20, 20]


def test_a_retried_stream_does_not_run_its_gather_again(start, monkeypatch):
    sockets = {"prices": {"stream": True}, "all": "same", "alarm": "same"}
    plugs = ["prices all gather=p.prices on_failure=omit", "prices alarm on=error"]
    with start(sockets, plugs) as flow:
        flow.send("p.prices", [2, 3])
        repair(flow, monkeypatch)
        assert flow.results("p.all") == [[]]
