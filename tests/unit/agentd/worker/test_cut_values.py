"""No part of a secret is shown where long output and long errors are cut."""

import json
import re
from typing import Any

import pytest

from agentd.execution.frames import Frame, Kind
from agentd.runtime.console import Capture
from agentd.runtime.failures import failure_of
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.masking import Mask
from agentd.worker.executors.outcomes import from_crash, handle_frame
from flowctl.base.clock import SystemClock
from tests.support.flows import item, route

KEY = "sk_live_51H8"
CLOCK = SystemClock()
DONE = {"content_type": "application/json", "duration": 0.25, "generator": False, "routes": None}


class Wire:
    """Passes the frames of an executor to a call."""

    def __init__(self) -> None:
        self.call: ActiveCall = item(route())
        self.call.mask = Mask([KEY])

    def send(self, kind: int, head: str, body: bytes = b"") -> None:
        assert handle_frame(self.call, Frame(Kind(kind), json.loads(head), body), CLOCK) is None


@pytest.mark.parametrize("shift", range(len(KEY)))
def test_output_is_masked_where_the_executor_cuts_it(shift: int) -> None:
    wire: Any = Wire()
    capture = Capture(wire, "1", limit=1000)
    capture.write("stdout", "x" * shift + KEY * 1000 + "x" * shift)
    capture.finish()
    outcome = handle_frame(wire.call, Frame(Kind.DONE, DONE, b"null"), CLOCK)
    assert outcome is not None
    shown = r"x*(\*\*\*)+\n\[[\d,]+ characters omitted\]\n(\*\*\*)+x*"
    assert re.fullmatch(shown, outcome.printed), outcome.printed


def test_output_is_masked_where_a_crash_cuts_it() -> None:
    wire: Any = Wire()
    capture = Capture(wire, "1", limit=1000)
    capture.write("stdout", f"key {KEY[:5]}")
    capture.flush()
    assert from_crash(wire.call, 1, CLOCK).printed == "key ***"


@pytest.mark.parametrize("shift", range(len(KEY)))
def test_errors_are_masked_where_the_executor_cuts_them(shift: int) -> None:
    head = failure_of(ValueError("x" * shift + KEY * 10_000 + "x" * shift))
    outcome = handle_frame(Wire().call, Frame(Kind.FAILED, head, b""), CLOCK)
    assert outcome is not None
    assert outcome.failure is not None
    shown = r"x*(\*\*\*)+\n\.\.\.\n(\*\*\*)+x*"
    assert re.fullmatch(shown, outcome.failure.message)
    assert re.fullmatch(f"ValueError: {shown}\n", outcome.failure.traceback)
