"""`Failure`, `catch`, `always`, `keep` and `options`, as users write them."""

import pytest

from flowctl import CallFailed, Failure, LocalFlow, parallel
from tests.unit.client import handling_app as tasks
from tests.unit.client.handling_app import explain, finish, half, note, review


@pytest.fixture
def flow():
    with LocalFlow() as opened:
        yield opened
        opened.failures()


def test_the_result_of_a_catch_replaces_the_failure(flow):
    assert half.s(4).catch(explain).call() == 2
    assert half.s(3).catch(explain, "in ").call() == "in half: ValueError"
    assert (half | half).catch(explain).map([4, 2]).call() == [1, "half: ValueError"]


def test_always_leaves_the_outcome_unchanged(flow):
    assert half.s(4).always(finish).call() == 2
    with pytest.raises(CallFailed, match="3 is odd"):
        half.s(3).always(finish).call()
    assert flow.results(finish) == ["done", "ValueError"]


@pytest.mark.parametrize("handler", [tasks.undo, tasks.undo_async], ids=repr)
def test_a_handler_that_raises_its_failure_finishes_and_passes_it_on(flow, handler):
    assert half.s(3).catch(handler).catch(explain).call() == "half: ValueError"
    assert flow.results(note) == ["undone"]


def test_a_failure_raised_by_another_task_fails_its_call(flow):
    with pytest.raises(CallFailed) as raised:
        tasks.undo.call(Failure("declined", "no money"))
    assert raised.value.kind == "declined"
    assert flow.results(note) == []


def test_a_list_keeps_failures_beside_results(flow):
    result, failure = tasks.halve_all.call([4, 3])
    assert result == 2
    assert (failure.type, failure.message, failure.task) == ("ValueError", "3 is odd", "half")
    assert failure.input == {"number": 3}
    assert "raise ValueError" in failure.traceback
    text, failure = parallel(note.s("a"), half.s(3), errors="keep").call()
    assert (text, failure.task) == ("a", "half")


def test_a_deadline_fails_its_part(flow):
    assert review.options(deadline="1h").catch(explain).call(1) == ": deadline"
    assert half.options(delay="5m").s(4).options(deadline="10m").call() == 2
    assert half.options(delay="15m").s(4).options(deadline="10m").catch(finish).call() == "deadline"
