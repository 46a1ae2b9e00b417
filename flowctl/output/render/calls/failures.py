"""The table of failures, a row for each task and exception; their explanations and tracebacks.

An `Explanation` compares failed calls with the successful ones of their socket. It names conditions
that hold far more often for the failed ones (`model/calls/causes.py`).
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any

from flowctl.base.text.formatting import NOTHING, age, one_line, printable
from flowctl.model.addresses import address_of
from flowctl.model.calls.causes import Explanation
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.runs import replayed_text
from flowctl.model.calls.tags import Tag, tags_text
from flowctl.model.summaries import FailureGroup
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.table import Field, Table, attributes, build, number
from flowctl.output.render.basics.tones import Tone
from flowctl.planning.causes.sentences import conditions_text, count_text


def _short(value: Any, _now: datetime) -> str:
    return printable(one_line(str(value), 100))


def failures(
    groups: Iterable[FailureGroup],
    now: datetime,
    explained: Callable[[FailureGroup], Explanation | None] = lambda _group: None,
    tags: Mapping[str, Sequence[Tag]] = frozendict(),
    replays: Mapping[str, Sequence[str]] = frozendict(),
) -> Table:
    """Return the table of failures, with the first cause of those that are explained.

    `tags` are those of the runs of the latest failures, and `replays` are by these calls.
    """

    def cause(group: FailureGroup) -> str | None:
        explanation = explained(group)
        if explanation and explanation.causes:
            return conditions_text(explanation.causes[0].conditions)
        return None

    def run(group: FailureGroup) -> str:
        if group.latest is None:
            return NOTHING
        run_id = group.latest.run_id
        return one_line(tags_text(tags.get(run_id, ())), 40) or run_id[:12]

    def error(group: FailureGroup) -> str:
        replayed = replayed_text(replays.get(group.latest.id, ())) if group.latest else ""
        return _short(f"{replayed}, {group.error}" if replayed else group.error, now)

    def messages(group: FailureGroup) -> str:
        return f"{group.messages:,} different" if group.messages > 1 else NOTHING

    groups = list(groups)
    fields = (
        Field("socket", title="TASK"),
        Field("type"),
        Field("calls", right=True, text=lambda group: number(group.calls or group.letters, now)),
        Field("last", show=age),
        Field("messages", text=messages, wide=all(group.messages == 1 for group in groups)),
        Field("error", text=error, title="LATEST ERROR"),
        Field("run_id", lambda group: group.latest and group.latest.run_id, title="RUN", text=run),
        Field("cause", cause, title="IN COMMON"),
        Field("letters", show=number, right=True, wide=True, title="DEAD LETTERS OF TASK"),
        Field("network", wide=True),
    )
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


def within_project(row: Line) -> Line:
    """Return a line of a traceback without the folder in which a host keeps the project."""
    text = re.sub(r'(?<=File ")[^"]*/[0-9a-f]{40}-project/', "", row.text)
    return row if text == row.text else line((text, Tone.DIM))


def traceback_lines(failure: Failure) -> list[Line]:
    """Return a traceback in which the code and the exception stand out."""
    rows = failure.traceback.rstrip("\n").splitlines()
    return [line((printable(row), _tone(row))) for row in rows]


def _tone(row: str) -> Tone:
    if row.startswith(("Traceback", "  File", "During handling", "The above")):
        return Tone.DIM
    return Tone.PLAIN if row.startswith(" ") else Tone.BAD
