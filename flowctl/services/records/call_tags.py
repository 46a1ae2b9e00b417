"""Finds the tags that a call belongs to, for its log lines and for `context.tags`.

Usually these are the tags of the run. If a tag has several values there, as in a map over tenants,
a call gets its own value or that of the nearest call before it, and never that of another part.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence

from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Pipeline, name_of, node_id
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.tags import MOST_SHOWN, Tag
from flowctl.services.control import Control
lazy from flowctl.planning.descent import OF_TAGS
lazy from flowctl.services.records import call_descent, tags

_MOST_ANCESTORS = 50
"""Levels above a call in which its tags are searched."""
_CHAIN = name_of(Pipeline(steps=()))


def of_running(control: Control, call: Call) -> list[Tag]:
    """Return the tags of a call that may have no record yet."""
    of_run = tags.of_run(control, call.run_id)
    if are_common(of_run):
        return of_run
    return of_calls(control, call.run_id, [call.id], [call])[call.id]


def are_common(of_run: Sequence[Tag]) -> bool:
    """Return whether the tags that were read of a run are complete, and apply to all its calls."""
    return len({tag.name for tag in of_run}) == len(of_run) < MOST_SHOWN


def of_calls(
    control: Control, run_id: str, call_ids: Collection[str], unrecorded: Sequence[Call] = ()
) -> dict[str, list[Tag]]:
    """Return the tags of some calls of a run: their own first, then those with one value."""
    earlier = _earlier_calls(control, call_ids, unrecorded)
    ancestors = {call_id: [*_nearest_first(call_id, earlier), run_id] for call_id in call_ids}

    common = control.store.tags.with_one_value(run_id)
    received = defaultdict[str, set[Tag]](set)
    receivers = {id_ for ids in ancestors.values() for id_ in ids}
    for tag, call_id in control.store.tags.received_by(run_id, receivers):
        received[call_id].add(tag)

    by_call = {}
    for call_id in call_ids:
        own: list[Tag] = []
        for ancestor in ancestors[call_id]:
            names = {tag.name for tag in (*own, *common)}
            own += sorted(tag for tag in received.get(ancestor, ()) if tag.name not in names)
        by_call[call_id] = [*own, *common][:MOST_SHOWN]
    return by_call


def _earlier_calls(
    control: Control, call_ids: Collection[str], unrecorded: Sequence[Call]
) -> dict[str, list[str]]:
    """Return the calls from which these calls and their ancestors result directly."""
    calls: dict[str, Call] = {call.id: call for call in unrecorded}
    unread = {*call_ids, *(call.parent for call in unrecorded if call.parent)}
    for _ in range(_MOST_ANCESTORS):
        level = control.store.traffic.calls.find(sorted(unread))
        calls |= {call.id: call for call in level}
        if not (unread := {call.parent for call in level if call.parent} - calls.keys()):
            break

    descent = call_descent.of_calls(control, list(calls.values()))
    return {
        id_: [*_earlier_steps(call, calls), *descent.sources(id_, OF_TAGS)]
        for id_, call in calls.items()
    }


def _earlier_steps(call: Call, calls: Mapping[str, Call]) -> Iterator[str]:
    """Yield the steps before a step of a chain, the nearest first; their records are not read."""
    parent = calls.get(call.parent)
    if parent and parent.socket == _CHAIN and (pointer := read_pointer(call.canvas)):
        *chain, position = pointer.path
        for index in reversed(range(position)[-_MOST_ANCESTORS:]):
            yield node_id(pointer.canvas, (*chain, index))


def _nearest_first(call_id: str, earlier: Mapping[str, Sequence[str]]) -> list[str]:
    """Return a call and its ancestors."""
    ids = [call_id]
    for id_ in ids:  # it grows meanwhile
        ids += [source for source in earlier.get(id_, ()) if source not in ids]
    return ids
