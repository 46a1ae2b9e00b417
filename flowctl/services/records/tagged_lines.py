"""Adds to log lines the tags that their calls belong to.

Usually these are the tags of the run. If a tag has several values there, as in a map over tenants,
a line gets the value of its call or of the nearest call before it, and never that of another part.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Pipeline, name_of, node_id
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.tags import Tag, tags_text
from flowctl.planning import tagged_calls
from flowctl.services.control import Control
from flowctl.services.logs.log_tail import Piece
from flowctl.services.logs.logs import Line
from flowctl.services.logs.remote_logs import MergedLogs
from flowctl.services.records import call_descent, tags

_MOST_ANCESTORS = 50
"""Levels above a call in which its tags are searched."""
_CHAIN = name_of(Pipeline(steps=()))


def with_tags(control: Control, lines: Sequence[Line]) -> list[Line]:
    """Return lines with those of their tags that the user may see."""
    call_ids = defaultdict[str, set[str]](set)
    for line in lines:
        if line.run_id:
            call_ids[line.run_id].add(line.call_id)
    texts: dict[tuple[str, str], str] = {}
    for run_id, of_run in (tags.of_runs(control, call_ids) if call_ids else {}).items():
        values = Counter(tag.name for tag in of_run)
        if len(values) == len(of_run) < tags.MOST_SHOWN:
            by_call: Mapping[str, Sequence[Tag]] = dict.fromkeys(call_ids[run_id], of_run)
        else:
            by_call = _tags_of_calls(control, run_id, call_ids[run_id])
        texts |= {(run_id, call_id): tags_text(own) for call_id, own in by_call.items()}
    return [
        replace(line, tags=text) if (text := texts.get((line.run_id, line.call_id))) else line
        for line in lines
    ]


def _tags_of_calls(
    control: Control, run_id: str, call_ids: Collection[str]
) -> dict[str, list[Tag]]:
    """Return the tags of some calls of a run: their own first, then those with one value."""
    received = defaultdict[str, set[Tag]](set)
    values = defaultdict[str, set[Tag]](set)
    for tag, call_id in control.store.tags.receivers(run_id):
        received[call_id].add(tag)
        values[tag.name].add(tag)
    common = sorted(tag for of_name in values.values() if len(of_name) == 1 for tag in of_name)
    earlier = _earlier_calls(control, call_ids)
    by_call = {}
    for call_id in call_ids:
        own: list[Tag] = []
        for ancestor in (*_nearest_first(call_id, earlier), run_id):
            names = {tag.name for tag in own}
            varying = (tag for tag in received.get(ancestor, ()) if len(values[tag.name]) > 1)
            own += sorted(tag for tag in varying if tag.name not in names)
        by_call[call_id] = [*own, *common][: tags.MOST_SHOWN]
    return by_call


def _earlier_calls(control: Control, call_ids: Collection[str]) -> dict[str, list[str]]:
    """Return the calls from which these calls and their ancestors result directly."""
    calls: dict[str, Call] = {}
    unread = set(call_ids)
    for _ in range(_MOST_ANCESTORS):
        found = control.store.traffic.calls.find(sorted(unread))
        calls |= {call.id: call for call in found}
        if not (unread := {call.parent for call in found if call.parent} - calls.keys()):
            break
    links = [*_chain_links(calls), *call_descent.links(control, list(calls.values()))]
    return tagged_calls.earlier_calls(links)


def _chain_links(calls: Mapping[str, Call]) -> Iterator[tagged_calls.Link]:
    """Yield the earlier steps of each step of a chain, the nearest first."""
    for call in calls.values():
        parent = calls.get(call.parent)
        if parent and parent.socket == _CHAIN and (pointer := read_pointer(call.canvas)):
            *chain, position = pointer.path
            for index in reversed(range(position)[-_MOST_ANCESTORS:]):
                yield node_id(pointer.canvas, (*chain, index)), call.id


def _nearest_first(call_id: str, earlier: Mapping[str, Sequence[str]]) -> list[str]:
    """Return a call and its ancestors."""
    ids = [call_id]
    for id_ in ids:  # it grows meanwhile
        ids += [source for source in earlier.get(id_, ()) if source not in ids]
    return ids


def poll_with_tags(tail: MergedLogs, control: Control) -> Piece:
    """Return the new lines of logs that are followed, with their tags."""
    piece = tail.poll(control)
    return replace(piece, lines=tuple(with_tags(control, piece.lines)))
