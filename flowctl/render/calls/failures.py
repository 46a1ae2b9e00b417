"""The table of failures, a row for each socket and exception."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import Any

from flowctl.render.basics.table import Field, attributes, build, number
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
