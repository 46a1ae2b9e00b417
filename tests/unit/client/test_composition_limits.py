"""An endless source or a deep nesting is refused while the composition is built."""

import itertools
from functools import reduce

import pytest

from flowctl import App, Flow, LocalFlow, parallel, pipeline
from flowctl.errors import InvalidInput
from flowctl.model.calls import canvas
from flowctl.portable.tasks import compositions, steps
from flowctl.services.calls import canvases

app = App("limits")


@app.task
def same(value):
    return value


def test_the_limits_are_those_of_a_canvas():
    assert (steps.MOST_STEPS, steps.DEEPEST) == (canvases.MOST_NODES, canvas.DEEPEST)


@pytest.mark.parametrize(
    "build",
    [
        same.map,
        (same | same).map,
        lambda numbers: parallel(same.s(number) for number in numbers),
        lambda numbers: parallel(same.map(range(50)) for _ in numbers),
        lambda numbers: parallel(same.map([]) for _ in numbers),
        lambda numbers: pipeline(same for _ in numbers),
    ],
)
def test_an_endless_source_is_read_only_up_to_the_limit(build, monkeypatch):
    monkeypatch.setattr(steps, "MOST_STEPS", 100)
    numbers = itertools.count()
    with pytest.raises(InvalidInput, match="more than 100 steps"):
        build(numbers)
    assert next(numbers) <= 101


def test_send_many_limits_an_iterator_but_not_a_list(monkeypatch):
    monkeypatch.setattr(compositions, "MOST_OF_ITERATOR", 3)
    with LocalFlow() as flow:
        flow.load(app)
        with pytest.raises(ValueError, match="more than 3 values"):
            same.send_many(itertools.count())
        with pytest.raises(InvalidInput, match="more than 3 values"):
            Flow("limits", state="sqlite:////nowhere/state.db").tasks.same.send_many(
                itertools.count()
            )
        same.send_many(iter(range(3)))
        same.send_many([3, 4, 5, 6])
        assert flow.results(same) == list(range(7))


@pytest.mark.parametrize(
    ("innermost", "wrap"),
    [
        (same.s(1), parallel),
        (same.s(1), lambda inner: parallel(inner) | same),
        (same, parallel),
        (same, lambda inner: parallel(inner) | same),
    ],
)
def test_a_deep_nesting_is_refused(innermost, wrap):
    with pytest.raises(InvalidInput, match="nested more than 200 levels"):
        reduce(lambda inner, _: wrap(inner), range(3000), innermost)


@pytest.mark.slow
def test_the_deepest_nesting_runs_and_a_long_chain_is_not_nested():
    deepest = reduce(lambda inner, _: parallel(inner), range(200), same)
    with LocalFlow():
        assert deepest.call(1) == reduce(lambda inner, _: [inner], range(200), 1)
    assert pipeline([same] * 3000).s(1).tree.size == 3000
