"""The table of failures, a row for each socket and exception; their explanations and tracebacks."""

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
        found = explained(group)
        return conditions_text(found.causes[0].conditions) if found and found.causes else None

    fields = (*_FAILURES, Field("cause", cause, title="IN COMMON"), Field("network", wide=True))
    return build("failures", fields, groups, now)


def explanations(found: Sequence[Explanation], now: datetime) -> Table:
    """Return explanations as a listing for programs."""
    fields = attributes(" ".join(Explanation.__struct_fields__))
    return build(
        "explanations", fields, found, now, name=lambda one: address_of(one.network, one.socket)
    )


def explanation_text(found: Explanation) -> str:
    """Return an error with its numbers of calls, its causes and the notes."""
    counts = f"{count_text(found.failed, 'failed')}, {count_text(found.successful, 'successful')}"
    error = one_line(f"{found.type}: {found.error}".removesuffix(": "), 100)
    rows = [counts, *(row.text for row in cause_lines(found))]
    return (
        "\n  ".join([printable(f"{address_of(found.network, found.socket)}  {error}"), *rows])
        + "\n"
    )


def cause_lines(found: Explanation) -> list[Line]:
    """Return the causes of an error, or why it has none, and the notes."""
    rows = [] if found.causes else [line(found.summary)]
    for cause in found.causes:
        rows.append(line((cause.sentence, Tone.STRONG)))
        rows += [line(f"  nearly the same calls {conditions_text([one])}") for one in cause.alike]
    return [*rows, *(line((f"note: {note}", Tone.DIM)) for note in found.notes)]


def traceback_lines(failure: Failure) -> list[Line]:
    """Return a traceback in which the code and the exception stand out."""
    rows = failure.traceback.rstrip("\n").splitlines()
    return [line((printable(row), _tone(row))) for row in rows]


def _tone(row: str) -> Tone:
    if row.startswith(("Traceback", "  File", "During handling", "The above")):
        return Tone.DIM
    return Tone.PLAIN if row.startswith(" ") else Tone.BAD
