"""The event stream of all hosts, read from a mark or followed.

One stored event can unpack into several documents, such as one for each call of a commit. So a
`Mark` (`model/calls/call_events.py`) points to an event, and with `nth` to a document of that
event.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

from msgspec import Struct, structs

from flowctl.base.system.polling import poll
from flowctl.errors import NotFound
from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.event_documents import CHANNELS, EventDocument, documents, is_on
from flowctl.model.cuts import Bounded, Cut, at_limit
from flowctl.model.networks.naming import nearest
from flowctl.services.control import Control
from flowctl.services.object_names import scope, unknown_network_error
lazy from flowctl.base.text.marked_secrets import masked_text

_PAUSE = 0.25
_PAGE = 500
_SHARED = frozenset({*CHANNELS, "global"})
"""Channels that belong to no processor."""
_WITH_ALL_COMMITS = frozenset({"task", "global"})
_WIDE = frozenset("*?[")


class EventFilter(Struct, frozen=True, kw_only=True):
    """A filter of documents; empty means any."""

    channels: tuple[str, ...] = ()
    network: str = ""
    processor: str = ""
    run: str = ""
    kind: str = ""
    name: str = ""
    is_masked: bool = False
    """Whether the documents are for people, who see no secret in an emitted value."""

    def shown(self, event: Event) -> Event:
        """Return an event as the reader gets it."""
        return structs.replace(event, note=masked_text(event.note)) if self.is_masked else event

    def takes(self, document: EventDocument) -> bool:
        """Return whether a document matches."""
        exact = (("processor", self.processor), ("run", self.run), ("kind", self.kind))
        if any(required and document.get(key) != required for key, required in exact):
            return False
        name = str(document["name"])
        return name.startswith(self.name) and is_on(document, self.channels)

    def commits_of(self) -> set[str] | None:
        """Return the processors whose commits may have matching documents; None if all may.

        >>> EventFilter(channels=("state", "parse.log", "store")).commits_of()
        {'store'}
        """
        if self.kind not in ("", "call"):
            return set()
        heads = {channel.partition(".")[0] for channel in self.channels}
        has_pattern = not _WIDE.isdisjoint("".join(heads))
        if self.processor:
            heads = {self.processor}
        elif not heads or has_pattern or not _WITH_ALL_COMMITS.isdisjoint(self.channels):
            return None
        return {head for head in heads if is_on({"channel": f"{head}.task"}, self.channels)}


def unknown_names(control: Control, event_filter: EventFilter) -> list[NotFound]:
    """Return errors for selected networks and processors that do not exist."""
    network = scope(control, event_filter.network)
    if missing := unknown_network_error(control, network):
        return [missing]
    heads = [
        channel.partition(".")[0] for channel in event_filter.channels if channel not in _SHARED
    ]
    named = [name for name in (*heads, event_filter.processor) if name and _WIDE.isdisjoint(name)]
    known = (
        [processor.name for processor in control.store.flows.processors(network)] if named else []
    )
    return [
        NotFound("processor", name, near=nearest(name, known))
        for name in named
        if name not in known
    ]


def read(
    control: Control, after: Mark, event_filter: EventFilter, *, limit: int = _PAGE
) -> tuple[list[tuple[Mark, EventDocument]], Mark]:
    """Return the documents after a mark, and the mark to continue from.

    `limit` counts events; one event contains all calls that were committed together.
    """
    records = control.store.events
    after = records.relocate(after)
    # A mark inside of an event: read that event again for its remaining documents.
    begin = after._replace(id=after.id - 1) if after.nth else after
    network = scope(control, event_filter.network)
    commits_of = event_filter.commits_of()
    # Without it, each read would pass again all events that the one before has omitted.
    examined = records.mark() if network or commits_of is not None else after
    events = records.stream(begin, network=network, commits_of=commits_of, limit=limit)
    selected = [
        (document_mark, document)
        for mark, event in events
        for document_mark, document in documents(mark, event_filter.shown(event))
        if document_mark > after and event_filter.takes(document)
    ]
    last = events[-1][0] if events else after
    return selected, max(last, examined) if len(events) < limit else last


def newest(
    control: Control, event_filter: EventFilter, limit: int
) -> tuple[Bounded[tuple[Mark, EventDocument]], Mark]:
    """Return the newest documents, oldest first, and the mark to continue from."""
    network = scope(control, event_filter.network)
    most = max(_PAGE, limit + 1)
    events = control.store.events.stream(
        Mark(), network=network, commits_of=event_filter.commits_of(), limit=most, newest=True
    )
    selected = [
        (document_mark, document)
        for mark, event in events
        for document_mark, document in documents(mark, event_filter.shown(event))
        if event_filter.takes(document)
    ]

    cuts: tuple[Cut, ...] = ()
    if len(selected) > limit:
        cuts = (at_limit(limit),)
    elif len(events) == most:
        cuts = (Cut(f"only the newest {most:,} events were searched; --since begins earlier"),)
    return Bounded(selected[-limit:], cuts), events[-1][0] if events else Mark()


def begin(control: Control, since: datetime | None) -> Mark:
    """Return the mark of the current or another time."""
    return control.store.events.mark(since)


def follow(
    control: Control, after: Mark, event_filter: EventFilter
) -> Iterator[Sequence[EventDocument]]:
    """Yield the documents after a mark as they arrive, without end."""
    for _ in poll(_PAUSE):
        batch, after = read(control, after, event_filter)
        while batch:
            yield [document for _, document in batch]
            batch, after = read(control, after, event_filter)
        yield []
