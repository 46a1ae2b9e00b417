"""`Failure`, `catch`, `always`, `keep` and `options`, as users write them."""

import copy
import pickle
import warnings
from datetime import UTC, datetime, timedelta

import pytest

from flowctl import CallFailed, Failure, LocalFlow, parallel
from flowctl.authoring.step_uses import is_step_of
from flowctl.model.calls.tags import Tag
from flowctl.portable.converters.conversion import converter
from flowctl.portable.tasks.steps import steps_of
from tests.unit.client import handling_app as tasks
from tests.unit.client.handling_app import explain, finish, half, note, review


@pytest.fixture
def flow():
    with LocalFlow() as opened:
        yield opened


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
@pytest.mark.slow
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


@pytest.mark.parametrize("handler", [tasks.undo_batch, tasks.raise_batch], ids=repr)
@pytest.mark.slow
def test_a_batch_handler_passes_each_failure_on(flow, handler):
    flow.pause()
    handle = half.catch(handler).map([1, 2, 3], on_failure="keep").send()
    flow.resume()
    first, result, last = handle.result()
    assert (first.message, result, last.message) == ("1 is odd", 1, "3 is odd")
    assert first.task == last.task == "half"


def test_a_handler_that_raises_another_failure_fails_at_once(flow):
    (failure,) = half.catch(tasks.give_up).map([3], on_failure="keep").call()
    assert (failure.task, failure.type, failure.message) == ("give_up", "hopeless", "3 is odd")
    assert failure.description["attempt"] == 1
    assert [call.socket for call in flow.failures()] == ["tasks.give_up"]
    assert flow.results(note) == []


@pytest.mark.parametrize("kind", ["declined", "cancelled", "killed", "interrupted"])
@pytest.mark.slow
def test_the_type_of_a_raised_failure_decides_nothing(flow, kind):
    (failure,) = tasks.refuse.map([kind], on_failure="keep").call()
    assert (failure.type, failure.message, failure.details) == (kind, "not today", {"code": 51})
    call = tasks.refuse.handle(failure.call_id).call
    assert (call.status, call.attempt) == ("failed", 1)


@pytest.mark.parametrize("task", [tasks.page, tasks.row, tasks.untyped], ids=repr)
@pytest.mark.slow
def test_a_failure_is_told_from_a_similar_result(flow, task):
    result, failure = task.map([2, 3], on_failure="keep").call()
    assert result == task(2)
    assert failure.task == task.name


def test_tasks_take_and_return_failures(flow):
    failure = Failure("declined", "no money", task="charge", input={"order": 1})
    assert tasks.echo.call(failure) == failure
    assert tasks.echo.call(3) == 3
    assert (tasks.row.map([1, 2, 3], on_failure="keep") | tasks.count_failures).call() == 2


def test_an_error_plug_delivers_a_failure(flow):
    tasks.plugged.send(3)
    assert flow.results(explain) == ["plugged: ValueError"]


def test_a_unit_test_can_make_a_failure():
    failure = Failure("timeout", task="fetch")
    assert explain(failure) == "fetch: timeout"
    assert pickle.loads(pickle.dumps(failure)) == copy.copy(failure) == failure


def test_a_result_cannot_pass_for_a_failure():
    forged = converter(Failure).dump(Failure("declined"))
    with pytest.raises(TypeError, match="reserved"):
        converter(dict | Failure).dump(forged)


def test_a_sent_composition_has_a_delay_tags_and_a_key(flow):
    def send():
        chain = (half | half).catch(explain).s(4)
        return chain.options(delay="1h", tags={"order": 7}).send(key="k")

    handle = send()
    flow.advance("59m")
    assert flow.results(half) == []
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert send().id == handle.id
        flow.advance("2m")
        assert flow.results(half) == [2, 1]
        assert send().result() == 1
    assert flow.results(half) == [2, 1]
    assert flow._control.store.tags.of_run(handle.id, 10) == [Tag("order", "7")]


def test_a_returned_composition_has_options_but_no_tags(flow):
    handle = tasks.halve_later.send(4)
    assert flow.results(half) == []
    assert handle.result() == 1
    with pytest.raises(CallFailed, match="only a composition that a program sends"):
        tasks.tagged.call()
    assert is_step_of(half, lambda: half.options(delay=1).s(2))
    assert is_step_of(explain, lambda: half.s(2).catch(explain))


def test_a_deadline_counts_from_the_end_of_the_delay(flow):
    late = half.options(delay="9m").s(4)
    assert late.options(delay="1h", deadline="10m").call() == 2
    assert late.options(deadline="10m").options(delay="1h").call() == 2
    soon = datetime.now(UTC) + timedelta(hours=3)
    assert late.options(delay="1h", deadline=soon).catch(finish).call() == "deadline"


def test_options_reach_the_steps_to_which_they_apply():
    first = parallel(half.options(delay=2, priority="high").s(2), half.s(4))
    whole = (half.map([]) | first.catch(explain) | note.s("a")).options(delay=5, priority="low")
    options = [(step.delay, step.priority) for step in steps_of(whole.tree)]
    assert options == [(7, "high"), (5, "low"), (0, "low"), (0, "low")]


@pytest.mark.parametrize(
    ("make", "words"),
    [
        (lambda: half.s(1).options(delay=-1), "between 0 s and 100 years"),
        (lambda: half.s(1).options(deadline=float("nan")), "between 0 s and 100 years"),
        (lambda: half.s(1).options(deadline=10**400), "invalid deadline"),
        (lambda: half.s(1).options(deadline=0), "more than 0 s"),
        (lambda: half.s(1).options(deadline="soon"), "invalid deadline"),
        (lambda: half.options(delay=datetime.fromisoformat("2040-01-01")).s(1), "no time zone"),
        (lambda: half.options(delay=datetime.now(UTC)).s(1).options(delay=1), "a datetime, too"),
        (lambda: (half | half).options(priority="urgent"), "invalid priority"),
        (lambda: half.options(expires=5).s(1), "cannot have `expires`; use `deadline`"),
        (lambda: half.options(separate=True).map([1]), "cannot have `separate`"),
        (lambda: half.s(1).options(tags={"a": 1}) | half, "give them last"),
        (lambda: half.options(deadline=5).send(1), r"options\(deadline=...\).s\("),
        (lambda: half.s(1).catch(half), "receives `Failure`, but it is `number: int`"),
        (lambda: half.always(explain), r"receives `Failure \| None`"),
        (lambda: half.s(1).catch(explain, 1), "expected str"),
        (lambda: half.s(1).catch(explain | note), "a handler is one task"),
        (lambda: half.s(1).catch(review), "a handler is one task"),
        (lambda: half.s(1).catch(note.s("a")), "give its arguments after it"),
        (lambda: half.s(1).catch(explain.options(deadline=5)), "cannot have a `deadline`"),
        (lambda: parallel(half.s(1), errors="omit"), "invalid errors"),
        (lambda: Failure(ValueError("a")), "a type and a message"),
        (lambda: Failure("a", details={1, 2}), "must be JSON"),
    ],
)
def test_what_cannot_apply_is_refused(make, words):
    with pytest.raises((TypeError, ValueError), match=words):
        make()
