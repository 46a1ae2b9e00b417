"""Tables of the calls that wait for a decision.

A value of None is hidden: the account may not read payloads.
"""

import json
import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from operator import attrgetter
from typing import Any

import msgspec
from msgspec import structs

from flowctl.base.text.formatting import NOTHING, age, duration, one_line, plural, printable
from flowctl.model.calls.approvals import Approval
from flowctl.model.calls.tags import tags_text
from flowctl.model.calls.values import Value
from flowctl.output.render.basics.lines import Line, line, wrap_words
from flowctl.output.render.basics.message_bodies import with_descriptions
from flowctl.output.render.basics.table import Field, Sheet, Table, build
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.call_tables import body_text, body_value, is_text
from flowctl.output.render.networks.flow_tables import properties

_HIDDEN = "(hidden)"
_MOST_SHOWN = 100_000
"""Characters of a value."""
_MOST_IN_LINE = 500
"""Characters of a value in the table."""
_DEEPEST = 4
"""Objects below this level are shown as JSON in the table."""
_WORD = re.compile(r"[\w.@/-]+")
_Path = tuple[str, ...]
_EXCERPTS = ((20_000, 5000), (2000, 5000), (200, 5000), (200, 200), (80, 20), (40, 3))
"""The characters of each text and the items of each list that are tried, until a value fits."""


def _id(value: Any, _now: datetime) -> str:
    return str(value)[:12]


def _left(value: Any, now: datetime) -> str:
    return f"in {duration(max(0, round((value - now).total_seconds())))}" if value else NOTHING


_FIELDS = (
    Field("id", show=_id),
    Field("socket"),
    Field("since", show=age, title="WAITING"),
    Field("expires_at", show=_left, title="EXPIRES"),
    Field("tags", show=lambda tags, _now: printable(one_line(tags_text(tags), 40)) or NOTHING),
    Field("run_id", show=_id, title="RUN", wide=True),
    Field("network", wide=True),
)


def approvals(
    pending: Sequence[Approval],
    now: datetime,
    *,
    refusals: Mapping[str, str] = {},
) -> Table:
    """Return the table of approvals; its documents have the whole values.

    `refusals` has the reasons why the user cannot decide, by network.
    """
    notes = [f"you cannot decide in {network}: {why}" for network, why in refusals.items()]
    has_tags = any(approval.tags for approval in pending)
    fields = [
        structs.replace(field, wide=not has_tags) if field.key == "tags" else field
        for field in _FIELDS
    ]

    summaries = summarize({approval.id: approval.value for approval in pending})
    fields.append(
        Field(
            "value",
            lambda approval: approval.value and body_value(approval.value),
            text=lambda approval: summaries[approval.id],
            fills=True,
        )
    )

    return build("approvals", fields, pending, now, name=attrgetter("id"), footer="\n".join(notes))


def summarize(values: Mapping[str, Value | None]) -> dict[str, str]:
    """Return each value in one line, by call; the fields in which the values differ come first."""
    by_call = {call_id: _named_fields(value) for call_id, value in values.items()}
    variants: dict[str, set[str]] = defaultdict(set)
    for fields in by_call.values():
        for name, text in fields.items():
            variants[name].add(text)
    summaries = {}
    for call_id, fields in by_call.items():
        names = sorted(fields, key=lambda name: -len(variants[name]))
        text = " ".join(f"{name}={fields[name]}" if name else fields[name] for name in names)
        summaries[call_id] = _all_visible(one_line(text, _MOST_IN_LINE))
    return summaries


def _named_fields(value: Value | None) -> dict[str, str]:
    """Return the text of each field of an object; any other value is one field without a name.

    >>> _named_fields(Value(b'{"id": 7, "to": {"id": 1, "city": "St. Gallen"}, "items": ["tea"]}'))
    {'id': '7', 'to.id': '1', 'city': '"St. Gallen"', 'items': '["tea"]'}
    """
    if value is None:
        return {"": _HIDDEN}
    document = body_value(with_descriptions(value))
    if not (isinstance(document, dict) and document):
        return {"": body_text(value, _MOST_IN_LINE)}
    leaves = dict(_leaves(document, ()))
    uses = Counter(path[-1] for path in leaves)
    return {
        ".".join(map(_as_word, path if uses[path[-1]] > 1 else path[-1:])): _as_word(leaf)
        for path, leaf in leaves.items()
    }


def _leaves(document: dict[str, Any], path: _Path) -> Iterator[tuple[_Path, Any]]:
    for name, part in document.items():
        if isinstance(part, dict) and part and len(path) < _DEEPEST:
            yield from _leaves(part, (*path, name))
        else:
            yield (*path, name), part


def _as_word(part: Any) -> str:
    """Return a JSON value; a text that is a single word has no quotes."""
    if isinstance(part, str) and _WORD.fullmatch(part):
        return part
    return json.dumps(part, ensure_ascii=False, separators=(",", ":"))


def preview_lines(approval: Approval, refusal: str, width: int, height: int) -> list[Line]:
    """Return the run of an approval, whether the user may decide, and as much value as fits."""
    right = (
        (f"you cannot decide: {refusal}", Tone.WARN) if refusal else ("you may decide", Tone.GOOD)
    )
    tags = printable(tags_text(approval.tags)) or f"run {approval.run_id[:12]}"
    head = wrap_words(
        line((approval.socket, Tone.NAME), "  ", right, (f"  {tags}", Tone.NOTE)), width
    )
    head = head[:2]

    room = height - len(head)
    full_text = value_text(approval.value)
    beginning = full_text[: 4 * width * height]  # wrapping is slow, and indentation may be dropped
    texts = beginning.expandtabs(4).split("\n")
    rows = [row for text in texts for row in wrap_words(line(text), width)]

    if len(rows) > room:
        rows = wrap_words(line(" ".join(text.strip() for text in texts)), width)
    if len(rows) > room or beginning != full_text:
        rows = [*rows[: room - 1], line(("… the value continues; open it to read all", Tone.WARN))]

    return [*head, *rows]


def approval_sheet(approval: Approval, now: datetime) -> Sheet:
    """Return everything about one approval."""
    (document,) = approvals([approval], now).items
    text = value_text(approval.value)
    return Sheet(
        "approval",
        approval.id,
        properties(_FIELDS, approval, now),
        document,
        texts=(("Value", text),),
    )


def value_text(value: Value | None) -> str:
    """Return a value for the person who decides: omissions are named, no character is invisible."""
    if value is None:
        return _HIDDEN
    value = with_descriptions(value)
    document = body_value(value)
    if isinstance(document, str):
        text = document if is_text(value) else body_text(value)
    else:
        text = msgspec.json.format(value.body).decode()
        for characters, items in _EXCERPTS:
            if len(text) > _MOST_SHOWN:
                text = json.dumps(
                    _excerpt(document, characters, items), indent=2, ensure_ascii=False
                )
    return _all_visible(_shortened(text, _MOST_SHOWN))


def _excerpt(part: Any, characters: int, items: int) -> Any:
    """Return a JSON value with shortened texts and lists; objects keep all their fields."""
    if isinstance(part, str):
        return _shortened(part, characters)
    if isinstance(part, dict):
        return {name: _excerpt(field, characters, items) for name, field in part.items()}
    if not isinstance(part, list):
        return part
    shown = [_excerpt(item, characters, items) for item in part[:items]]
    if len(part) > items:
        shown.append(f"… [{plural(len(part) - items, 'item')} not shown]")
    return shown


def _shortened(text: str, most: int) -> str:
    if len(text) <= most:
        return text
    return f"{text[:most]}… [{plural(len(text) - most, 'character')} not shown]"


def _all_visible(text: str) -> str:
    return text if text.isprintable() else "".join(map(_visible, text))


def _visible(character: str) -> str:
    """Return a character, or its escape if it has no shape or changes the writing direction."""
    if character.isprintable() or character in "\n\t" or unicodedata.category(character) == "Zs":
        return character
    return json.dumps(character)[1:-1]
