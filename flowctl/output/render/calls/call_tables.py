"""Tables and sheets of calls, runs, events and messages."""

import base64
import json
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from typing import Any

from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.base.text.formatting import (
    NOTHING,
    age,
    clock_time,
    duration,
    first_of,
    one_line,
    plain,
    printable,
    size,
)
from flowctl.base.text.terminal_text import final_text
from flowctl.model.calls.call_events import reported_progress
from flowctl.model.calls.calls import Call, Result, count_caught, own_failures
from flowctl.model.calls.canvas import BOUND, FAILURE
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import RESULT_PLUG, Message
from flowctl.model.calls.tags import Tag, cuts_of_tags, run_tags_text, split_due
from flowctl.model.calls.values import HIDDEN, JSON, Value, masked_value, plain_value
from flowctl.model.states import ACTIVE
from flowctl.model.summaries import CallRecords, RunRow
from flowctl.output.render.basics.message_bodies import with_descriptions
from flowctl.output.render.basics.table import Field, Sheet, Table, attributes, build, builtin
from flowctl.output.render.calls.reported_progress import progress_text
from flowctl.output.render.networks.flow_tables import properties
from flowctl.portable.formats.json_values import refuse_half_characters
from flowctl.portable.formats.references import full_size
from flowctl.portable.formats.unset_marks import without_marks
from flowctl.portable.formats.written_numbers import is_rounded
lazy from flowctl.base.text.marked_secrets import masked_text
lazy from flowctl.model.calls.secret_fields import without_secret_fields

_PREVIEW_CHARACTERS = 48
_JSON_TYPES = frozenset({JSON, ARGUMENTS, BOUND, FAILURE})
"""Content types whose bodies are JSON; some are specific to flowctl, such as named arguments."""


def _due_text(value: Any, now: datetime) -> str:
    return f"in {duration(max(0.0, (value - now).total_seconds()))}" if value else NOTHING


def _size_text(value: Any, _now: datetime) -> str:
    return size(value) if value else NOTHING


def _size_of_body(message: Message) -> int:
    """Return the bytes of a body; 0 for a hidden one, of which only a substitute is read."""
    return 0 if message.content_type == HIDDEN else full_size(plain_value(message).body)


def _short_id(value: Any, _now: datetime) -> str:
    return str(value)[:12] or NOTHING


def _short_text(value: Any, _now: datetime) -> str:
    return printable(one_line(masked_text(str(value or "")), 60)) or NOTHING


def _time_text(value: Any, _now: datetime) -> str:
    return clock_time(value)


def failure_text(call: Call) -> str:
    """Return the exception of a call in one line; empty if it did not fail."""
    text = _exception_text(call)
    return f"caught: {text}" if text and call.is_caught else text


def _exception_text(call: Call) -> str:
    # The task returned a composition, and has failed only because a step has failed.
    if call.fails_with_step:
        return f"with its step {call.failed_step[:12]}" if call.failed_step else "with a step"
    return f"{call.failure.type}: {call.failure.message}" if call.failure else ""


RAN_BY = Field("version", show=lambda value, _: f"@{value}" if value else NOTHING, right=True)
CALLS = (
    Field("id", show=_short_id),
    *attributes("socket status"),
    Field("attempt", right=True),
    Field("started_at", show=age, title="STARTED"),
    Field("duration", show=lambda value, _: duration(value), right=True),
    Field("outputs", right=True),
    Field("received_at", show=age, title="RECEIVED", wide=True),
    Field("finished_at", show=age, title="FINISHED", wide=True),
    Field("size", show=_size_text, right=True),
    Field("run_id", show=_short_id, title="RUN"),
    RAN_BY,
    Field("parent", show=_short_id, wide=True),
    *attributes("plug worker network", wide=True),
    Field("replays", show=_short_id, wide=True),
    Field("failure", failure_text, _short_text),
)


def calls(
    values: Iterable[Call],
    now: datetime,
    *,
    results: Mapping[str, Result] | None = None,
    footer: str = "",
    total: int = 0,
) -> Table:
    """Return the table of calls; with `results` (by call ID) also their return values."""
    result_fields = [] if results is None else [_result_field(results)]
    return build(
        "calls",
        (*CALLS, *result_fields),
        values,
        now,
        name=lambda call: str(call.id),
        footer=footer,
        total=total,
    )


def _result_field(results: Mapping[str, Result]) -> Field:
    def value(call: Call) -> Any:
        result = results.get(call.id)
        return None if result is None else body_value(result)

    def text(call: Call) -> str:
        result = results.get(call.id)
        shown = None if result is None else body_value(masked_value(result))
        return one_line(plain(shown), _PREVIEW_CHARACTERS)

    return Field("result", value, text=text)


EVENTS = (
    Field("id", wide=True, right=True),
    Field("at", show=_time_text),
    *attributes("kind object action"),
    Field("note", show=_short_text),
    Field("network", wide=True),
    Field("run_id", show=_short_id, wide=True, title="RUN"),
)
events = partial(build, "events", EVENTS, name=lambda event: str(event.id))


RUNS = (
    Field("id", show=_short_id),
    *attributes("network socket status"),
    *attributes("calls failed open", right=True),
    Field("partial", show=lambda value, _now: "partial" if value else NOTHING, title="NOTE"),
    Field("began_at", show=age, title="STARTED"),
    Field(
        "seconds",
        show=lambda value, _: duration(value),
        right=True,
        title="DURATION",
    ),
    *attributes("finished running caught", right=True, wide=True),
    Field("waits", show=_short_text, wide=True),
)


def summarize_run(run_calls: Sequence[Call]) -> RunRow:
    """Return the row of the run that these calls make up."""
    of_run = (
        call for call in run_calls if call.run_id == run_calls[0].run_id
    )  # a trace has others, too
    # The earliest call without a parent, or else the earliest of all.
    first = min(of_run, key=lambda call: (bool(call.parent), began(call) or call_end(call) or LAST))

    begins = [moment for call in run_calls if (moment := began(call))]
    ends = [moment for call in run_calls if (moment := call_end(call))]
    return RunRow(
        id=first.run_id,
        network=first.network,
        socket=first.socket,
        calls=len(run_calls),
        failed=len(own_failures(run_calls)),
        caught=count_caught(run_calls),
        running=sum(call.status in ACTIVE for call in run_calls),
        began_at=min(begins, default=None),
        seconds=seconds_between(min(begins), max(ends)) if begins and ends else None,
        partial=any(call.is_omitted for call in run_calls),
    )


def omissions(run_calls: Iterable[Call]) -> list[str]:
    """Return the different reasons why a run is partial, each with its socket."""
    reasons = (
        f"{call.socket}: {printable(one_line(call.failure.message, 120))}"
        for call in run_calls
        if call.failure and call.is_omitted
    )
    return list(dict.fromkeys(reasons))


LAST = datetime.max.replace(tzinfo=UTC)
"""Sort key for calls without a recorded time."""


def began(call: Call) -> datetime | None:
    """Return the earliest moment on record of a call."""
    return call.sent_at or call.received_at or call.started_at


def seconds_between(begin: datetime, end: datetime) -> float:
    """Return a duration; it is 0 if the clocks of two hosts have put the end before the begin."""
    return max(0.0, (end - begin).total_seconds())


def call_end(call: Call) -> datetime | None:
    """Return the latest moment on record of a call."""
    return call.finished_at or call.started_at


def is_text(value: Value) -> bool:
    """Return whether a body is JSON or text, by its content type."""
    return value.content_type in _JSON_TYPES or value.content_type.startswith("text/")


def body_text(value: Value, limit: int = _PREVIEW_CHARACTERS) -> str:
    """Return the beginning of a body as one line of text."""
    value = without_secret_fields(with_descriptions(value))
    body = value.body
    content_type = value.content_type
    if not is_text(value):
        return f"<{size(len(body))} of {content_type}>"
    return printable(one_line(body[: limit * 4].decode(errors="replace"), limit))


def body_value(value: Value) -> Any:
    r"""Return a body as a JSON value: the value itself, text, or base64 for bytes.

    JSON that is too deep, or that has half a surrogate pair, stays text: no document could contain
    its value.

    >>> [body_value(Value(body=text, content_type=JSON)) for text in (b'"\\u00e9"', b'"\\ud83d"')]
    ['é', '"\\ud83d"']
    """
    body = value.body
    content_type = value.content_type
    if content_type in _JSON_TYPES:
        try:
            return _json_value(body)
        except ValueError:
            return body.decode(errors="replace")
    if content_type.startswith("text/"):
        return body.decode(errors="replace")
    return base64.b64encode(body).decode()


def exact_body_value(value: Value) -> Any:
    """Return the same as `body_value`, with a `Decimal` where a float would round."""
    document = body_value(value)
    if value.content_type not in _JSON_TYPES or isinstance(document, str):
        return document
    return json.loads(without_marks(value.body), parse_float=_exact_number)


def _exact_number(text: str) -> float | Decimal:
    return Decimal(text) if is_rounded(text) else float(text)


def _json_value(body: bytes) -> Any:
    if decoding.depth(body) > decoding.MAX_DEPTH:
        raise ValueError(decoding.TOO_DEEP)
    value = json.loads(without_marks(body))
    refuse_half_characters(value, body.decode(errors="replace"))
    return value


MESSAGES = (
    Field("id", show=_short_id),
    Field("run_id", show=_short_id, title="RUN"),
    Field("plug"),
    Field("argument", wide=True),
    Field("attempt", right=True),
    Field("sent_at", show=age, title="SENT"),
    Field("delayed_until", show=_due_text, title="DUE"),
    Field("size", _size_of_body, _size_text, right=True),
    Field("reason", show=_short_text),
    Field("origin", wide=True),
    Field("priority", wide=True),
    Field("expires", show=_time_text, wide=True),
)


def messages(values: Sequence[Message], now: datetime, *, is_page: bool = False) -> Table:
    """Return the table of messages that wait in a queue; documents hold the whole body.

    The columns DUE and PLUG appear only with `-o wide` if no message has a value for them. So they
    do with `is_page`, because all pages of a listing must have the same columns.
    """
    is_used = {
        "delayed_until": any(message.delayed_until for message in values),
        "plug": any(message.plug not in ("", RESULT_PLUG) for message in values),
    }
    fields = [
        replace(field, wide=is_page or not is_used[field.key]) if field.key in is_used else field
        for field in MESSAGES
    ]

    table = build("messages", fields, values, now, name=lambda message: str(message.id))
    body = Field("body", body_text)
    return Table(
        kind="messages",
        columns=(*table.columns, body.column),
        rows=tuple(
            (*row, body_text(message)) for row, message in zip(table.rows, values, strict=True)
        ),
        items=tuple(
            item
            | {
                "content_type": message.content_type,
                "body": body_value(message),
            }
            for item, message in zip(table.items, values, strict=True)
        ),
        names=table.names,
    )


ERRORS = (
    Field("id", show=_short_id),
    Field("finished_at", show=age, title="FAILED"),
    Field("socket"),
    Field("attempt", right=True),
    Field("type", lambda call: call.failure.type if call.failure else ""),
    Field("message", lambda call: call.failure.message if call.failure else "", _short_text),
    Field("run_id", show=_short_id, title="RUN"),
    RAN_BY,
    Field("worker", wide=True),
)


def errors(
    failed: Sequence[Call],
    now: datetime,
    replays: Mapping[str, Sequence[str]],
    due: Mapping[str, str] = frozendict(),
    *,
    is_page: bool = False,
) -> Table:
    """Return the table of failed calls, with the runs that replay them; `due` is by run.

    These two columns appear only with `-o wide` if they are empty. So they do with `is_page`,
    because all pages of a listing must have the same columns.
    """
    replayed = Field(
        "replayed_as",
        lambda call: replays.get(call.id, []),
        lambda run_ids, _now: first_of([run_id[:12] for run_id in run_ids]) or NOTHING,
        wide=is_page or not replays,
    )
    due_time = Field("due", lambda call: due.get(call.run_id), due_cell, wide=is_page or not due)
    fields = (*ERRORS[:2], due_time, *ERRORS[2:], replayed)
    return build("errors", fields, failed, now, name=lambda call: str(call.id))


def due_cell(label: str | None, _now: datetime) -> str:
    """Return a period or due time without its offset, and without seconds that are zero.

    >>> due_cell("2026-12-29T02:30:00+01:00", datetime.min), due_cell("2026-12", datetime.min)
    ('2026-12-29 02:30', '2026-12')
    """
    day, _, time = (label or NOTHING).partition("T")
    clock = time[:8] if time[5:6] == ":" and time[6:8] != "00" else time[:5]
    return f"{day} {clock}".rstrip()


def record_document(records: CallRecords) -> dict[str, Any]:
    """Return a call as a document, with its input and result."""
    document: dict[str, Any] = builtin(records.call)
    if records.result:
        document["result"] = exact_body_value(records.result)
    if records.given:
        document["input"] = exact_body_value(records.given)
    document["dropped_sends"] = builtin(records.dropped_sends)
    return document


def tags_property(tags: Sequence[Tag]) -> tuple[tuple[str, str], ...]:
    """Return the due time and the tags of a run as properties of a sheet, if it has any."""
    due, own = split_due(tags)
    return tuple(pair for pair in (("due", due or ""), ("tags", run_tags_text(own))) if pair[1])


def tags_document(tags: Sequence[Tag]) -> dict[str, Any]:
    """Return the same for programs."""
    due, own = split_due(tags)
    return {"tags": builtin(own)} | ({"due": due} if due else {})


def call_sheet(records: CallRecords, now: datetime, *, waits: str = "") -> Sheet:
    """Return everything about one call; `waits` tells where a queued call is, and why it waits."""
    call = records.call
    call_input = records.given
    result = records.result

    texts = []
    if call.failure:
        texts.append(("Failure", call.failure.traceback or failure_text(call)))
    if records.dropped_sends:
        texts.append(("Dropped sends", "\n".join(map(str, records.dropped_sends))))
    if call.output:
        texts.append(("Output", final_text(call.output)))
    if call_input:
        texts.append(("Input", body_text(call_input, 400)))
    if result:
        texts.append(("Result", body_text(result, 400)))

    document = record_document(records)
    if waits:
        document["waits"] = waits
    document |= tags_document(records.tags)
    document["replayed_as"] = [call.id for call in records.again]
    document["progress"] = reported_progress(records.events)
    progress = progress_text(reported_progress(records.events, is_masked=True))

    return Sheet(
        kind="call",
        name=call.id,
        properties=(
            ("id", call.id),
            ("run", call.run_id),
            *(pair for pair in properties(CALLS[1:], call, now) if pair[0] != "run id"),
            *((("progress", progress),) if progress else ()),
            *tags_property(records.tags),
            *((("waits", waits),) if waits else ()),
        ),
        document=document,
        tables=tuple(
            (title, table)
            for title, table in (
                ("Events", replace(events(records.events, now), cuts=records.event_cuts)),
                ("Next calls", replace(calls(records.sent, now), cuts=records.sent_cuts)),
                ("Replayed as", calls(records.again, now)),
            )
            if table.rows
        ),
        texts=tuple(texts),
        cuts=cuts_of_tags([records.tags]),
    )
