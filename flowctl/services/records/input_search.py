"""Searches the recent calls for a text in their inputs.

No index covers inputs, so the search reads the newest calls until it reaches one of its limits.
"""

import json
from datetime import datetime

from msgspec.structs import replace

from flowctl.base.clock import SystemClock
from flowctl.base.text.formatting import duration, plural
from flowctl.errors import Denied, InvalidInput
from flowctl.model.calls.call_queries import CallFilter
from flowctl.services.control import Control

MOST_SEARCHED = 100_000
"""Calls that one search reads."""
MOST_MATCHES = 1000
SECONDS = 5.0
"""The time after which a search reads no further page."""
_PAGE = 500
_LONGEST_TEXT = 1000


def resolve(control: Control, call_filter: CallFilter) -> tuple[CallFilter, str, bool]:
    """Return a filter with the calls that have its `input_text`, and how far the search has read.

    The third value is whether it has read all inputs.

    Raises:
        Denied: the account may not read payloads.
    """
    _check(control, call_filter.input_text)
    spellings = _spellings(call_filter.input_text)
    newest_first = replace(call_filter, input_text="", sort="", ascending=False, limit=_PAGE)

    end = SystemClock.monotonic() + SECONDS
    matches: list[str] = []
    searched = 0
    unreadable = 0
    cursor = None

    while True:
        page, cursor = control.store.traffic.calls.search_inputs(newest_first, spellings, cursor)
        matches += [call_id for call_id, has_text in page if has_text]
        unreadable += sum(has_text is None for _, has_text in page)
        searched += len(page)

        is_at_limit = searched >= MOST_SEARCHED or len(matches) >= MOST_MATCHES
        if cursor is None or is_at_limit or SystemClock.monotonic() > end:
            break

    note = _describe(searched, unreadable, cursor[0] if cursor else None, control.clock.now())
    return replace(call_filter, input_text="", ids=tuple(matches)), note, not (cursor or unreadable)


def _check(control: Control, text: str) -> None:
    if len(text) > _LONGEST_TEXT or not text.isprintable():
        raise InvalidInput(
            f"invalid text to search: expected up to {_LONGEST_TEXT:,} printable characters"
        )
    account = control.store.accounts.cached
    if account and account.hides_payloads:
        raise Denied(
            f"{account.name} may not read inputs, and so cannot search them",
            remedy="select the calls with --tag, or use an account whose payloads are not hidden",
        )


def _spellings(text: str) -> list[str]:
    """Return a text, and its forms inside a JSON string."""
    quoted = (json.dumps(text, ensure_ascii=is_ascii) for is_ascii in (False, True))
    return sorted({text, *(string[1:-1] for string in quoted)})


def _describe(searched: int, unreadable: int, stopped_at: datetime | None, now: datetime) -> str:
    note = f"searched the inputs of all {plural(searched, 'recorded call')}"
    if stopped_at:
        age = duration(round(max(0.0, (now - stopped_at).total_seconds())))
        note = (
            f"searched the inputs of the newest {searched:,} calls, back to {age} ago; "
            f"for older calls add --before {stopped_at.isoformat()}"
        )
    if unreadable:
        note += f"; {unreadable:,} of them could not be searched (hidden, large or missing inputs)"
    return note
