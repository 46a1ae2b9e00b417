"""The table of failures, a row for each socket and exception, and tracebacks."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import Any

from flowctl.model.calls.messages import Failure
from flowctl.render.basics.lines import Line, line
from flowctl.render.basics.table import Field, attributes, build, number
from flowctl.render.basics.tones import Tone
from flowctl.text.formatting import age, one_line, printable


def _short(value: Any, _now: datetime) -> str:
    return printable(one_line(str(value), 100))


FAILURES = (
    *attributes("socket type"),
    Field("calls", show=number, right=True),
    Field("letters", show=number, right=True, title="DEAD LETTERS"),
    Field("last", show=age),
    Field("error", show=_short, title="LATEST ERROR"),
    Field("network", wide=True),
)
failures = partial(build, "failures", FAILURES)


def traceback_lines(failure: Failure) -> list[Line]:
    """Return a traceback in which the code and the exception stand out."""
    rows = failure.traceback.rstrip("\n").splitlines()
    return [line((printable(row), _tone(row))) for row in rows]


def _tone(row: str) -> Tone:
    if row.startswith(("Traceback", "  File", "During handling", "The above")):
        return Tone.DIM
    return Tone.PLAIN if row.startswith(" ") else Tone.BAD
