"""Which calls of a run a tag stands for, and which other work the run contains. Pure.

A tag belongs to its run, but one call has received it. A task that sends a call for each order
makes one run with the tags of all these orders.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache

from flowctl.base.text.formatting import plural
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import PURGED, REMOVED
from flowctl.model.calls.runs import RunState, SentCall
from flowctl.model.calls.tag_spellings import findable, spellings
from flowctl.model.calls.tags import Selector, Tag, split_term
from flowctl.model.states import TERMINAL
from flowctl.portable.tasks.derived_ids import is_keyed_id


@lru_cache(maxsize=256)  # the runs of one request share most of their tags
def matches(tag: Tag, term: str) -> bool:
    """Return whether a part of a selector means a tag.

    >>> [matches(Tag("order", "12"), term) for term in ("order=12", "12", "shop=12")]
    [True, True, False]
    """
    name, value = split_term(term)
    return name in ("", tag.name) and (
        tag.value == value or findable(tag.value) in spellings(value)
    )


def other_tags(tags: Collection[Tag], selector: Selector) -> list[str]:
    """Return the other values of the tags that a selector has matched.

    >>> other_tags([Tag("order", "11"), Tag("order", "12"), Tag("shop", "ch")], ("12",))
    ['order=11']
    """
    return sorted(f"{tag.name}={tag.value}" for tag in _other_values(tags, selector))


def other_receivers(receivers: Sequence[tuple[Tag, str]], selector: Selector) -> frozenset[str]:
    """Return the calls that have received the `other_tags`."""
    others = _other_values([tag for tag, _ in receivers], selector)
    return frozenset(call_id for tag, call_id in receivers if tag in others)


def _other_values(tags: Collection[Tag], selector: Selector) -> set[Tag]:
    matched = {tag for tag in tags if any(matches(tag, term) for term in selector)}
    names = {tag.name for tag in matched}
    return {tag for tag in tags if tag.name in names} - matched


def other_keys(calls: Iterable[Call], selected: Collection[str]) -> list[str]:
    """Return a phrase for the calls with other keys that have not ended, if there are any."""
    open_ = (call for call in calls if call.status not in TERMINAL and call.id not in selected)
    count = sum(is_keyed_id(call.id, call.parent) for call in open_)
    return [f"{plural(count, 'call')} with another key"] if count else []


def other_calls(
    calls: Sequence[Call], sent: Iterable[SentCall], selected: Collection[str]
) -> list[str]:
    """Return a phrase for the calls of a run that are neither selected nor ended, if any.

    `sent` are those without a record.
    """
    count = sum(may_run(call) for call in calls if call.id not in selected)
    count += sum(call.id not in selected and call.parent not in selected for call in sent)
    return [f"{plural(count, 'other call')} of run {calls[0].run_id}"] if count else []


def may_run(call: Call) -> bool:
    """Return whether a call is open, or ended only until its socket or its message returns."""
    is_left = call.is_unrun and call.failure is not None and call.failure.type in (PURGED, REMOVED)
    return is_left or call.status not in TERMINAL


def needs_cancellation(state: RunState | None, run_calls: Sequence[Call], *, is_open: bool) -> bool:
    """Return whether a run is open, or has failures to give up.

    Without the record of its first call that is unknown, so it does.
    """
    if is_open or state is None or state.failed:
        return True
    return not any(str(call.id) == state.id for call in run_calls)


def by_run(calls: Iterable[Call]) -> defaultdict[str, list[Call]]:
    """Return the calls of each run."""
    runs = defaultdict[str, list[Call]](list)
    for call in calls:
        runs[call.run_id].append(call)
    return runs


def has_several_values(receivers: Iterable[tuple[Tag, str]]) -> bool:
    """Return whether different calls of a run have received different values of one tag."""
    values = defaultdict[str, set[str]](set)
    calls = defaultdict[str, set[str]](set)
    for tag, call_id in receivers:
        values[tag.name].add(tag.value)
        calls[tag.name].add(call_id)
    return any(len(values[name]) > 1 and len(calls[name]) > 1 for name in values)
