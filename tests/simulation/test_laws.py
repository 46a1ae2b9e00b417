"""The laws notice a fault that is planted in the engine."""

from datetime import timedelta

import pytest
from msgspec import structs

from agentd.worker.call import partitions
from agentd.worker.commit import streams
from agentd.worker.intake.cancellations import Cancellations
from flowctl.model.calls.held_calls import HeldCall
from flowctl.model.calls.messages import Message
from flowctl.model.calls.plug_messages import with_task_input
from flowctl.planning import composition_ends
from flowctl.portable.tasks import step_options
from flowctl.services.calls import calls
from flowctl.services.records import retention
from flowctl.services.runs import found_runs
from flowctl.state.calls import cancels, debouncing, kept_places, reused_keys, run_rows
from flowctl.state.calls.canvas_rows import CanvasRows
from flowctl.state.calls.part_counts import PartCounter
from flowctl.state.calls.timers import Timers
from tests.simulation import report
from tests.simulation.series import SERIES

pytestmark = pytest.mark.slow


def is_noticed(law, series, seeds):
    """Return whether one of these seeds breaks a law, and no known fault explains that."""
    for seed in seeds:
        for outcome in report.failed([report.simulate(SERIES[series](seed))]):
            if any(violation.law == law for violation in outcome.violations):
                return True
    return False


def failed_assertions(seed):
    """Return the text of the laws around operations that a history breaks."""
    violations = report.simulate(SERIES["histories"](seed)).violations
    return "".join(detail for law, detail in violations if law == "exception (AssertionError)")


def test_a_limit_whose_keys_share_one_partition_is_noticed(monkeypatch):
    def in_one_partition(**fields):
        return HeldCall(**fields | {"limit_partition": ""})

    monkeypatch.setattr(partitions, "HeldCall", in_one_partition)
    assert is_noticed("limit holds back a call that it allows", "flows", (8, 11))


def test_a_run_that_ends_without_its_queued_calls_is_noticed(monkeypatch):
    monkeypatch.setattr(run_rows, "open_calls", lambda _database, _messages: None)
    assert is_noticed("run is reported as ended too early", "flows", range(25))


def test_a_cancellation_that_workers_ignore_is_noticed(monkeypatch):
    monkeypatch.setattr(Cancellations, "covers", lambda _self, _message: False)
    assert is_noticed("step after its cancellation", "disturbances", range(25))


def test_a_cancelled_run_that_skips_its_handlers_is_noticed(monkeypatch):
    monkeypatch.setattr(cancels, "close_for_handlers", lambda _rows, _ids: set())
    assert is_noticed("work is neither complete nor cleaned up", "guards", (931,))


def test_a_handler_that_does_not_wait_for_other_branches_is_noticed(monkeypatch):
    monkeypatch.setattr(CanvasRows, "active_branches", lambda _self, _canvas, _part: 1)
    monkeypatch.setattr(CanvasRows, "has_open_steps", lambda _self, _canvas, _part: False)
    assert is_noticed("step after its clean-up", "guards", (210, 605))


def test_a_cancelled_composition_that_frees_its_place_too_early_is_noticed(monkeypatch):
    needs_place = kept_places._needs_place

    def without_open_steps(rows, canvas):
        with monkeypatch.context() as patch:
            patch.setattr(CanvasRows, "has_open_steps", lambda *_: False)
            return needs_place(rows, canvas)

    monkeypatch.setattr(kept_places, "_needs_place", without_open_steps)
    assert is_noticed("wrong limit: compositions overlap", "combined-disturbances", (12, 20))


def test_a_key_that_is_forgotten_while_its_composition_runs_is_noticed(monkeypatch):
    send = calls.send

    def with_other_key(control, socket, bodies, options):
        if options.key and control.store.traffic.calls.find(sent[:1]):
            options = structs.replace(options, key=f"other-{options.key}")
        sent.extend(ids := send(control, socket, bodies, options))
        return ids

    sent = []
    monkeypatch.setattr(calls, "send", with_other_key)
    assert is_noticed("a used key makes another call", "combined", range(8))


def test_a_debounce_that_supersedes_nothing_is_noticed(monkeypatch):
    monkeypatch.setattr(debouncing, "_supersede_others", lambda _database, _winners: None)
    assert is_noticed("debounced calls run together", "flows", (9,))


def test_a_missing_task_input_is_noticed(monkeypatch):
    def without_input(failure, _given):
        return with_task_input(failure, None)

    monkeypatch.setattr(composition_ends, "with_task_input", without_input)
    assert is_noticed("wrong description of a failed composition", "flows", (11,))


def test_a_resumed_stream_that_counts_only_new_values_is_noticed(monkeypatch):
    step = streams._Taken.step

    def count_new_values(taken, progress):
        found = step(taken, progress)
        return found._replace(sent=taken.stream.sent + sum(map(len, found.yielded.outgoing)))

    monkeypatch.setattr(streams._Taken, "step", count_new_values)
    assert is_noticed("after retry: number of outputs", "flows", (39,))


def test_a_purge_that_leaves_timers_is_noticed(monkeypatch):
    monkeypatch.setattr(Timers, "move", lambda *_, **__: 0)
    assert "has left 1 of 1 messages" in failed_assertions(34)


def test_a_removed_socket_that_find_ignores_is_noticed(monkeypatch):
    obstacle = found_runs.obstacle_of

    def ignore_socket(*arguments):
        reason = obstacle(*arguments)
        return "" if reason in ("its socket was removed", "its task was removed") else reason

    monkeypatch.setattr(found_runs, "obstacle_of", ignore_socket)
    assert "find reports RunLocation" in failed_assertions(14)


def test_tags_that_expire_before_the_first_record_are_noticed(monkeypatch):
    monkeypatch.setattr(retention, "LONGEST_QUEUED", timedelta())
    assert "AssertionError: gc has deleted the tags" in failed_assertions(817)


def test_a_key_that_expires_before_its_call_is_due_is_noticed(monkeypatch):
    entries = reused_keys._entries

    def without_delay(database, network, inputs, _delay):
        return entries(database, network, inputs, 0.0)

    monkeypatch.setattr(reused_keys, "_entries", without_delay)
    monkeypatch.setattr(reused_keys, "_KEPT", timedelta())
    assert "AssertionError: gc has deleted the input" in failed_assertions(971)


def test_a_plug_that_loses_the_trace_is_noticed(monkeypatch):
    child = Message.child

    def without_trace(message, *arguments, **options):
        return structs.replace(child(message, *arguments, **options), traceparent="")

    monkeypatch.setattr(Message, "child", without_trace)
    assert is_noticed("wrong message: trace", "extensions", range(8))


def test_a_part_that_is_never_done_is_noticed(monkeypatch):
    monkeypatch.setattr(PartCounter, "end", lambda *_, **__: None)
    assert is_noticed("wrong progress: parts", "extensions", range(8))


def test_a_step_without_its_delay_is_noticed(monkeypatch):
    monkeypatch.setattr(step_options, "_delayed", lambda part, _delay: part)
    assert is_noticed("wrong time: the delay of a step is too short", "extensions", range(1, 60, 4))
