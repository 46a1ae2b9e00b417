"""The table of failures, a row for each socket and exception; their explanations and tracebacks.

An *explanation* compares failed calls with the successful ones of their socket. Its *causes* are
conditions that hold far more often for the failed ones (`model/calls/causes.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from typing import Any

from flowctl.model.addresses import address_of
from flowctl.model.calls.causes import Explanation
from flowctl.model.calls.messages import Failure
from flowctl.model.summaries import FailureGroup
from flowctl.planning.causes.sentences import conditions_text, count_text
from flowctl.render.basics.lines import Line, line
from flowctl.render.basics.table import Field, Table, attributes, build, number
from flowctl.render.basics.tones import Tone
from flowctl.text.formatting import age, one_line, printable


def _short(value: Any, _now: datetime) -> str:
    return printable(one_line(str(value), 100))


_FAILURES = (
    *attributes("socket type"),
    Field("calls", show=number, right=True),
    Field("letters", show=number, right=True, title="DEAD LETTERS"),
    Field("last", show=age),
    Field("error", show=_short, title="LATEST ERROR"),
)


def failures(
    groups: Iterable[FailureGroup],
    now: datetime,
    explained: Callable[[FailureGroup], Explanation | None] = lambda _group: None,
) -> Table:
    """Return the table of failures, with the first cause of those that are explained."""

    def cause(group: FailureGroup) -> str | None:
        explanation = explained(group)
        if explanation and explanation.causes:
            return conditions_text(explanation.causes[0].conditions)
        return None

    fields = (*_FAILURES, Field("cause", cause, title="IN COMMON"), Field("network", wide=True))
    return build("failures", fields, groups, now)


def explanations(explained: Sequence[Explanation], now: datetime) -> Table:
    """Return explanations as a listing for programs."""
    fields = attributes(" ".join(Explanation.__struct_fields__))
    return build(
        "explanations",
        fields,
        explained,
        now,
        name=lambda explanation: address_of(explanation.network, explanation.socket),
    )


def explanation_text(explanation: Explanation) -> str:
    """Return an error with its numbers of calls, its causes and the notes."""
    counts = (
        f"{count_text(explanation.failed, 'failed')}, "
        f"{count_text(explanation.successful, 'successful')}"
    )
    error = one_line(f"{explanation.type}: {explanation.error}".removesuffix(": "), 100)
    rows = [counts, *(row.text for row in cause_lines(explanation))]
    return (
        "\n  ".join(
            [printable(f"{address_of(explanation.network, explanation.socket)}  {error}"), *rows]
        )
        + "\n"
    )


def cause_lines(explanation: Explanation) -> list[Line]:
    """Return the causes of an error, or why it has none, and the notes."""
    rows = [] if explanation.causes else [line(explanation.summary)]
    for cause in explanation.causes:
        rows.append(line((cause.sentence, Tone.STRONG)))
        rows += [
            line(f"  nearly the same calls {conditions_text([condition])}")
            for condition in cause.alike
        ]
    return [*rows, *(line((f"note: {note}", Tone.DIM)) for note in explanation.notes)]


def traceback_lines(failure: Failure) -> list[Line]:
    """Return a traceback in which the code and the exception stand out."""
    rows = failure.traceback.rstrip("\n").splitlines()
    return [line((printable(row), _tone(row))) for row in rows]


def _tone(row: str) -> Tone:
    if row.startswith(("Traceback", "  File", "During handling", "The above")):
        return Tone.DIM
    return Tone.PLAIN if row.startswith(" ") else Tone.BAD
