"""Which calls of a run a tag stands for, and which other work the run contains. Pure.

A tag belongs to its run, but one call has received it. A task that sends a call for each order makes one run
with the tags of all these orders.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from flowctl.model.calls.calls import Call
from flowctl.model.calls.tags import Selector, Tag, split_term
from flowctl.model.states import TERMINAL
from flowctl.portable.derived_ids import is_keyed_id
from flowctl.text.formatting import plural


def matches(tag: Tag, term: str) -> bool:
    """Return whether a part of a selector means a tag.

    >>> [matches(Tag("order", "12"), term) for term in ("order=12", "12", "shop=12")]
    [True, True, False]
    """
    name, value = split_term(term)
    return tag.value == value and name in ("", tag.name)


def other_tags(tags: Collection[Tag], selector: Selector) -> list[str]:
    """Return the other values of the tags that a selector has matched.

    >>> other_tags([Tag("order", "11"), Tag("order", "12"), Tag("shop", "ch")], ("12",))
    ['order=11']
    """
    matched = {tag for tag in tags if any(matches(tag, term) for term in selector)}
    names = {tag.name for tag in matched}
    others = {tag for tag in tags if tag.name in names} - matched
    return sorted(f"{tag.name}={tag.value}" for tag in others)


def other_keys(calls: Iterable[Call], selected: Collection[str]) -> list[str]:
    """Return a phrase for the calls with other keys that have not ended, if there are any."""
    open_ = (call for call in calls if call.status not in TERMINAL and call.id not in selected)
    count = sum(is_keyed_id(call.id, call.parent) for call in open_)
    return [f"{plural(count, 'call')} with another key"] if count else []


def with_descendants(
    ids: Iterable[str], calls: Sequence[Call], joined: Mapping[str, str]
) -> set[str]:
    """Return calls with all that result from them; `joined` has the call that received each value in a join."""
    later = defaultdict[str, list[str]](list)
    for call in calls:
        later[call.replays or call.parent].append(call.id)
    for value, receiver in joined.items():
        later[value].append(receiver)
    found = set(ids)
    unread = list(found)
    while unread:
        new = set(later[unread.pop()]) - found
        found |= new
        unread += new
    return found


def unrecorded_outputs(calls: Sequence[Call], ids: Collection[str]) -> int:
    """Return how many outputs of some calls have no record yet, and so no known ID."""
    recorded = sum(call.parent in ids and not call.replays for call in calls)
    return max(0, sum(call.outputs for call in calls if call.id in ids) - recorded)
