"""A stream that chooses plugs sends what a plain generator sends, or fails."""

import pytest

from flowctl import LocalFlow
from tests.unit.client.local_recipes import failure_types, waiting, write

CODE = """
from flowctl import Route
def same(x): return x
def pair(a, b): return [a, b]
def left(xs, routes):
    routes["p.l"] = True
    yield from xs
def nowhere(xs, routes): yield from xs
def switching(xs, routes):
    routes["p.l"] = True
    yield xs[0]
    routes["p.r"] = True
    yield from xs[1:]
def returning(xs):
    yield from xs
    return Route(None, plugs=["p.l"])
def parity(xs):
    for x in xs: yield Route(x, plugs=["p.l" if x % 2 else "p.r"])
def logging(xs):
    yield Route("begin", plugs=["p.log"])
    yield from xs
"""
BRANCHES = ["g l", "g r", "g log"]
JOIN = [*BRANCHES, "l j argument=a", "r j argument=b"]
both = pytest.mark.parametrize("stream", [False, True])


@pytest.fixture
def send(tmp_path):
    with LocalFlow() as flow:

        def sent(task, stream, plugs, values, **join):
            sockets = dict.fromkeys(("l", "r", "log"), "same")
            sockets["g"] = {"task": task, "stream": stream}
            sockets["j"] = {"task": "pair", **join}
            flow.load(write(tmp_path, CODE, sockets, plugs))
            flow.send("p.g", values)
            return flow

        yield sent


@both
@pytest.mark.parametrize(("task", "left"), [("left", [1, 2]), ("nowhere", [])])
@pytest.mark.slow
def test_values_follow_the_routes(send, stream, task, left):
    flow = send(task, stream, BRANCHES, [1, 2])
    assert (flow.results("p.l"), flow.results("p.r")) == (left, [])


@pytest.mark.parametrize(
    ("task", "values"), [("switching", [1, 2]), ("switching", [1]), ("returning", [1])]
)
@pytest.mark.slow
def test_a_stream_fails_if_its_routes_change(send, task, values):
    flow = send(task, True, BRANCHES, values)
    assert failure_types(flow) == ["output"]
    assert flow.results("p.l") == [1]


def test_the_chosen_plugs_of_a_generator_are_one_fork(send):
    flow = send("parity", False, JOIN, [1, 3, 2, 4])
    assert (flow.results("p.j"), waiting(flow)) == ([[1, 2], [3, 4]], [])


def test_the_chosen_plugs_of_a_stream_are_paired_in_the_order_of_the_yields(send):
    flow = send("parity", True, JOIN, [1, 3, 2, 4])
    assert (flow.results("p.j"), waiting(flow)) == ([[1, 2], [3, 4]], [])


def test_a_value_of_a_stream_without_a_partner_fails(send):
    flow = send("parity", True, JOIN, [1, 2, 3])
    assert failure_types(flow) == ["incomplete"]
    assert (flow.results("p.j"), waiting(flow)) == ([[1, 2]], [])


@both
@pytest.mark.parametrize("task", ["parity", "left"])
@pytest.mark.slow
def test_a_branch_that_is_never_chosen_skips_the_join(send, stream, task):
    flow = send(task, stream, JOIN, [1, 3])
    flow.send("p.g", [5] if task == "left" else [2])
    assert (flow.results("p.j"), failure_types(flow), waiting(flow)) == ([], [], [])


@both
@pytest.mark.slow
def test_zip_pairs_the_values_for_chosen_plugs(send, stream):
    assert send("parity", stream, JOIN, [1, 3, 2, 4], join="zip").results("p.j") == [[1, 2], [3, 4]]


@both
@pytest.mark.slow
def test_the_lists_of_chosen_plugs_are_joined(send, stream):
    plugs = [*BRANCHES, "l j argument=a gather=p.g", "r j argument=b gather=p.g"]
    assert send("parity", stream, plugs, [1, 2, 3]).results("p.j") == [[[1, 3], [2]]]


@both
def test_a_value_for_another_plug_does_not_concern_a_join(send, stream):
    flow = send("logging", stream, JOIN, [1, 2])
    assert (flow.results("p.j"), waiting(flow)) == ([[1, 1], [2, 2]], [])
