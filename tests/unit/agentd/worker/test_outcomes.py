"""From what an executor says to the outcome of its call."""

import json
import signal

import msgspec
import pytest

from agentd.execution.frames import Frame, Kind
from agentd.worker.call.input_masks import has_secrets, mask_of
from agentd.worker.call.masking import Mask
from agentd.worker.executors.outcomes import (
    from_cancellation,
    from_crash,
    from_timeout,
    handle_frame,
)
from flowctl.base.clock import SystemClock
from flowctl.model.calls.values import Value
from flowctl.portable.formats.masked_originals import with_originals
from flowctl.portable.formats.unset_marks import without_marks
from tests.support.flows import item, route

CLOCK = SystemClock()
DONE = {"content_type": "application/json", "duration": 0.25, "generator": False, "routes": None}


def test_a_return_value_ends_the_call() -> None:
    found = handle_frame(item(route()), Frame(Kind.DONE, DONE, b"[1]"), CLOCK)
    assert found is not None
    assert (found.result.body, found.duration, found.outputs, found.failure) == (
        b"[1]",
        0.25,
        None,
        None,
    )


def test_generator_outputs_are_kept_in_order() -> None:
    made = item(route())
    for body in (b"1", b"2"):
        head = {"plug": None, "content_type": "application/json"}
        assert handle_frame(made, Frame(Kind.YIELD, head, body), CLOCK) is None
    found = handle_frame(made, Frame(Kind.DONE, DONE | {"generator": True}, b"null"), CLOCK)
    assert found is not None
    assert found.scatter
    assert [o.body for o in found.outputs or []] == [b"1", b"2"]


def test_a_generator_without_outputs_scatters_nothing() -> None:
    found = handle_frame(
        item(route()), Frame(Kind.DONE, DONE | {"generator": True}, b"null"), CLOCK
    )
    assert found is not None
    assert found.outputs == []


def test_an_exception_is_a_failure_with_its_traceback() -> None:
    head = {"type": "KeyError", "message": "a\x00b", "traceback": "File ...", "duration": 0.5}
    found = handle_frame(item(route()), Frame(Kind.FAILED, head, b""), CLOCK)
    assert found is not None
    assert found.failure is not None
    assert (found.failure.type, found.failure.message) == ("KeyError", "a\ufffdb")


def test_printed_output_is_recorded_and_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    made = item(route())
    with caplog.at_level("INFO", "call"):
        for text in (b"one\ntw", b"o\r3", b"\x00"):
            assert handle_frame(made, Frame(Kind.OUTPUT, {"stream": "stdout"}, text), CLOCK) is None
        assert caplog.messages == ["one"]
        found = handle_frame(made, Frame(Kind.DONE, DONE, b"null"), CLOCK)
    assert caplog.messages == ["one", "3\ufffd"]
    assert found is not None
    assert found.printed == "one\n3\ufffd"


@pytest.mark.parametrize(
    ("status", "words"),
    [(-signal.SIGSEGV, "SIGSEGV"), (-signal.SIGKILL, "out of memory"), (3, "exited with 3")],
)
def test_crash_reports_how_the_executor_exited(status: int, words: str) -> None:
    found = from_crash(item(route()), status, CLOCK)
    assert found.failure is not None
    assert found.failure.type == "killed"
    assert words in found.failure.message


def test_timed_out_and_cancelled_calls_have_distinct_failure_kinds() -> None:
    late, ended = from_timeout(item(route()), 2.5, CLOCK), from_cancellation(item(route()), CLOCK)
    assert late.failure is not None
    assert ended.failure is not None
    assert (late.failure.type, ended.failure.type) == ("timeout", "cancelled")
    assert "2.5 s" in late.failure.message


def test_the_type_of_a_raised_failure_is_masked_but_not_that_of_a_class() -> None:
    call = item(route())
    call.mask = Mask(["hunter2", "Error"])
    heads = [{"type": "refused hunter2", "details": "null"}, {"type": "KeyError"}]
    outcomes = [handle_frame(call, Frame(Kind.FAILED, head, b""), CLOCK) for head in heads]
    assert [outcome.failure.type for outcome in outcomes] == ["refused ***", "KeyError"]


def test_a_handler_elsewhere_masks_the_secrets_of_the_failure_that_it_gets() -> None:
    failed = item(route())
    failed.mask = Mask(["hunter2", "unrelated"])
    head = {"type": "refused hunter2", "message": "", "details": '["hunter2"]'}
    failure = handle_frame(failed, Frame(Kind.FAILED, head, b""), CLOCK).failure

    handler = item(route())
    handler.input = Value(msgspec.json.encode(failure))
    received = json.loads(with_originals(handler.input.body))
    assert (received["type"], received["details"]) == ("refused hunter2", ["hunter2"])
    assert has_secrets(handler)
    assert mask_of(handler, Mask()).hide("hunter2 unrelated") == "*** unrelated"

    shown = without_marks(handler.input.body)
    assert shown == msgspec.json.encode(failure.without_original())
    assert b"hunter2" not in handler.input.body
