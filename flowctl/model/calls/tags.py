"""Tags of runs, such as `order=4711`: the rows for a message, and selectors that find runs.

Tags belong to the run, so later messages do not carry them. A message has the tags of its sender
only until they are on record.
"""

import re
import zlib
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from enum import Enum
from typing import NamedTuple

from msgspec import Struct

from flowctl.base.text.approval_links import hide_links
from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName, SocketName
from flowctl.model.calls.field_paths import canonical, find
from flowctl.model.calls.messages import Message
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tag_spellings import findable
from flowctl.model.calls.values import Value
from flowctl.model.cuts import Cut
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import Argument, Socket
from flowctl.portable.tasks.tags import MAX_TAGS, NAME

MOST_SHOWN = 50
"""Tags of a run that are read; a scatter may add one for each value."""
MAX_TERM = 1000
"""Characters of a part of a selector."""
Selector = tuple[str, ...]
"""Texts that a run must all match: `order=4711`, or `4711` for the value of any tag or an
idempotency key.
"""
TagRow = tuple[str, str, str, str, str, str, str]
"""Run, name, the value from the sender or else that from the input, and the network, socket and ID
of the message.
"""


class Tag(Struct, frozen=True, order=True, gc=False):
    """A tag of a run."""

    name: str
    value: str
    from_input: bool = False


class DueTag(Tag, frozen=True, gc=False):
    """The period or due time of a run, which screens show before its tags; it selects nothing."""


class Match(NamedTuple):
    """A run that a selector has found; it may have no recorded call yet."""

    run_id: RunId
    network: str
    socket: SocketName
    """The socket that received the tag or the key."""
    at: datetime
    """When that was, or the end of its delay."""
    key: str = ""
    """The idempotency key, if that has matched."""


class RunLocation(Struct, frozen=True):
    """A call of a run that has not finished, or the last one of a run that is done."""

    status: RunStatus
    network: str
    socket: SocketName
    call: str
    """Empty if its ID is not known."""
    detail: str


class FoundRun(Struct, frozen=True, kw_only=True):
    """A run that a selector has found, and where it is now."""

    id: RunId
    network: str
    socket: SocketName
    """The first socket."""
    began_at: datetime | None
    calls: int
    status: RunStatus
    places: tuple[RunLocation, ...]
    tags: tuple[Tag, ...]
    key: str
    """The idempotency key, if that has matched."""

    @property
    def partial(self) -> bool:
        """Whether a gather or join continued without a value, whatever its `status` is."""
        return any(location.status is RunStatus.PARTIAL for location in self.places)


class KeyedCall(NamedTuple):
    """The call that an idempotency key would have started."""

    id: CallId
    queue: QueueName
    """Empty for a canvas, which is recorded when it is sent."""


def tags_text(tags: Iterable[Tag]) -> str:
    """Return tags in one line: `order=4711 shop=ch`, or with a due time `for 2026-12-29`."""
    return " ".join(
        f"for {tag.value}" if isinstance(tag, DueTag) else f"{tag.name}={tag.value}" for tag in tags
    )


def split_due(tags: Iterable[Tag]) -> tuple[str | None, list[Tag]]:
    """Return the value of the `DueTag` among these, if any, and the others."""
    tags = list(tags)
    due = next((tag.value for tag in tags if isinstance(tag, DueTag)), None)
    return due, [tag for tag in tags if not isinstance(tag, DueTag)]


def cuts_of_tags(of_runs: Iterable[Sequence[Tag]]) -> tuple[Cut, ...]:
    """Return a cut if one of these runs may have more tags than were read."""
    is_cut = any(len(split_due(tags)[1]) >= MOST_SHOWN for tags in of_runs)
    return (Cut(f"only the first {MOST_SHOWN} tags of a run are listed"),) if is_cut else ()


def run_tags_text(tags: Sequence[Tag]) -> str:
    """Return `tags_text`, and whether the run may have more tags."""
    return tags_text(tags) + (f" (the first {MOST_SHOWN})" if cuts_of_tags([tags]) else "")


def selector(texts: object) -> Selector:
    """Return the selector for what a user has given.

    >>> selector(["order=4711", 7]), selector({"order": 4711.0}), selector("4711")
    (('order=4711', '7'), ('order=4711',), ('4711',))

    Raises:
        InvalidInput: a part is empty or too long, or they are too many.
    """
    if isinstance(texts, Mapping):
        texts = [f"{_text(name)}={_text(value)}" for name, value in texts.items()]
    elif isinstance(texts, str | Enum) or not isinstance(texts, Iterable):
        texts = [] if texts is None else [texts]
    terms = tuple(dict.fromkeys(map(_text, texts)))
    if len(terms) > MAX_TAGS:
        raise InvalidInput(f"a search has at most {MAX_TAGS} tags, got {len(terms):,}")
    for term in terms:
        if not 0 < len(term) <= MAX_TERM or re.search("[\ud800-\udfff]", term):
            raise InvalidInput(
                f"invalid tag: expected text of 1 to {MAX_TERM:,} characters",
                remedy="write NAME=VALUE such as order=4711, or only the value",
            )
    return terms


def _text(value: object) -> str:
    if isinstance(value, Enum):  # a send stores its value, not its name
        value = value.value
    return canonical(value) if isinstance(value, int | float) else str(value)


def split_term(term: str) -> tuple[str, str]:
    """Return the name, empty for any, and the stored value that a part of a selector matches.

    >>> split_term("order=4711"), split_term("4711"), split_term("YQ=")
    (('order', '4711'), ('', '4711'), ('', 'YQ='))
    """
    name, _, value = term.partition("=")
    return (name, canonical(value)) if value and re.fullmatch(NAME, name) else ("", canonical(term))


def given_rows(message: Message, network: str, socket: str) -> list[TagRow]:
    """Return the rows for the tags of a sender."""
    pairs = (tag.partition("=") for tag in message.tags)
    return [
        (message.run_id, name, findable(hide_links(value)), "", network, socket, message.id)
        for name, _, value in pairs
    ]


def input_rows(
    socket: Socket, inputs: Sequence[tuple[Message, Value]], parameters: Sequence[Argument]
) -> list[TagRow]:
    """Return the rows for the paths of a socket; `parameters` are those of its task."""
    network = socket.network
    socket_name = socket.name
    return [
        (message.run_id, name, "", findable(canonical(field)), network, socket_name, message.id)
        for name, path in socket.spec.tags.items()
        for message, value in inputs
        if (field := find(path, value, message.argument, parameters=parameters)) is not None
        and field != ""
    ]


def paths_checksum(paths: Mapping[str, str]) -> int:
    """Return the `Message.tagged` for the paths of a socket; 0 without any."""
    return zlib.crc32(repr(sorted(paths.items())).encode()) >> 1 | 1 if paths else 0
