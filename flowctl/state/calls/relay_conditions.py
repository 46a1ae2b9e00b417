"""SQL conditions for the records of compositions that listings and counts leave out; see `model/calls/relays.py`."""

from __future__ import annotations

from flowctl.model.calls.messages import RESULT_PLUG, Failure

_MARK = "(step)"
"""Begins the column `error` of a call that fails with a step; not every account may read `failure`."""
FAILS_WITH_STEP = f"(status = 'failed' AND substr(error, 1, {len(_MARK)}) = '{_MARK}')"
"""`Call.fails_with_step`."""
IS_RELAY = (
    f"(plug = '{RESULT_PLUG}' AND replays = ''"
    f" AND (status IN ('finished', 'superseded') OR {FAILS_WITH_STEP}))"
)
"""`Call.is_relay`."""
HAS_OWN_FAILURE = f"(status = 'failed' AND NOT {FAILS_WITH_STEP})"
OWN_STATUS = f"CASE WHEN {FAILS_WITH_STEP} THEN 'finished' ELSE status END"
"""The status by the outcome of the function alone."""


def error_of(failure: Failure) -> str:
    """Return a failure as the column `error` has it, before it is shortened."""
    text = f"{failure.type}: {failure.message}"
    return f"{_MARK} {text}" if failure.is_of_step else text
