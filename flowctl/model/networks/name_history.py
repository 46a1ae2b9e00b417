"""What the names of networks, processors, sockets and plugs have meant over time. Pure.

Queues, records of calls and the code of senders contain the names of their time. The history of
names leads from each of these to the object that has another name now, and back.

Names are those of queues. One that ends with a dot stands for all that begin with it: `shop.` for a
network, `shop.price.` for a processor.

For example, `shop.price.` is renamed to `shop.cost.`. `shop.price.total` then means
`shop.cost.total`, until a new processor takes the name `price`. From then on it means the new one,
except in earlier records.

The ID of a call with an idempotency key is derived from the `key_scope` of its socket. A renaming
must not change that text, or the same key would run again.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import pairwise
from math import inf
from typing import NamedTuple

from msgspec import Struct

from flowctl.model.addresses import QueueName, live_queue, queue_prefix

_MARK = "#"


class NameChange(Struct, frozen=True, kw_only=True):
    """An object got another name, or took a name that another one had before."""

    seq: int
    at: datetime
    old: QueueName
    new: QueueName
    """Empty if another object took the name `old`."""
    keeps_keys: bool
    """Whether the object that has the name now was there before, with keys. False for renamings by
    0.5.0.
    """


def key_mark(prefix: QueueName, first_undone: int = 0) -> str:
    """Return the `old` of a change that covers no name, and concerns only the keys of a network.

    A new network has taken the name of a deleted one. Or, with `first_undone`, a deleted network
    has returned, and the changes from that number on concerned other networks.
    """
    return f"{prefix}{_MARK}{first_undone}"


class Span(NamedTuple):
    """A name and a period: after `since`, up to and including `until`. None is an open end."""

    name: QueueName
    since: datetime | None = None
    until: datetime | None = None


class SocketNames(Struct, frozen=True):
    """What the functions of a network need to send to sockets that they know by other names."""

    present: dict[str, str] = {}
    """The present name of a socket, by each former one."""
    key_scopes: dict[str, str] = {}
    """The scope of the keys for each former or present name, if it is not the queue of that name.
    """
    shared: dict[str, str] = {}
    """The sockets of Celery's queues that share a processor; see `shared_sockets`."""


NO_NAMES = SocketNames()


def covers(whole: str, name: str) -> bool:
    """Return whether a name is `whole` itself, its dead letters, or inside it.

    >>> covers("shop.", "shop.price.total"), covers("shop.a.b", "shop.a.b.dead")
    (True, True)
    >>> covers("shop.a.b", "shop.a.bc")
    False
    """
    if whole.endswith("."):
        return name.startswith(whole)
    return whole in (name, live_queue(QueueName(name)))


def _replaced(name: QueueName, old: QueueName, new: QueueName) -> QueueName:
    return QueueName(new + name[len(old) :]) if covers(old, name) else name


class NameHistory:
    """All changes of names, in their order."""

    def __init__(self, changes: Sequence[NameChange]) -> None:
        self.changes = changes
        self.renamings = [change for change in changes if change.new]

    def present(self, name: QueueName, at: datetime | None = None) -> QueueName:
        """Return the present name of the object that a name meant at a time, or means now.

        A name means its object also after a renaming, until another object takes it.
        """
        current = name
        for change in self.changes:
            if change.new:
                current = _replaced(current, change.old, change.new)
            elif covers(change.old, name) and (at is None or change.at < at):
                current = name
        return current

    def meanings(self, name: QueueName) -> list[QueueName]:
        """Return the present names of all objects that have had a name, the latest first."""
        taken = [
            change.at for change in self.changes if not change.new and covers(change.old, name)
        ]
        return list(dict.fromkeys(self.present(name, at) for at in [None, *reversed(taken)]))

    def former(self, names: Iterable[QueueName]) -> dict[QueueName, tuple[QueueName, datetime]]:
        """Return the former names that still mean one of these objects.

        Each has the present name and the time of its change.
        """
        present = set(names)
        return {
            old: (name, at)
            for name in sorted(present if self.renamings else ())
            for old, at in self._earlier(name).items()
            if old not in present and self.present(old) == name
        }

    def spans(self, name: QueueName) -> list[Span]:
        """Return the names and periods under which the calls of an object are recorded.

        The object is a network, a processor or a socket.

        Those of a processor include the earlier calls of tasks that moved into it.
        """
        if self.present(name) != name:  # a former name selects the calls that have it
            return [Span(name)]
        former_spans = [span for old in self._earlier(name) for span in self._periods(old, name)]
        return [
            *self._periods(name, name),
            *(span for span in former_spans if not covers(name, span.name)),
        ]

    def _periods(self, old: QueueName, name: QueueName) -> list[Span]:
        """Return the periods in which `old` meant the object now called `name`, or one in it."""
        taken = {change.at for change in self.changes if not change.new and covers(change.old, old)}
        return [
            Span(old, since, until)
            for since, until in pairwise([None, *sorted(taken), None])
            if covers(name, self.present(old, until))
        ]

    def _earlier(self, name: QueueName) -> dict[QueueName, datetime]:
        """Return the names that an object or its parts may have had, with when each ended."""
        changed_at: dict[QueueName, datetime] = {}
        for change in reversed(self.renamings):
            for later in (name, *changed_at):
                if covers(change.new, later):
                    changed_at.setdefault(_replaced(later, change.new, change.old), change.at)
                elif covers(later, change.new) and not covers(later, change.old):
                    changed_at.setdefault(change.old, change.at)
        changed_at.pop(name, None)
        return changed_at

    def key_scope(self, name: QueueName) -> str:
        """Return the text from which the IDs of calls with keys are derived.

        That is the first name of the object.

        If another object had that name before, a number distinguishes the two.
        """
        first_undone: float = inf
        for change in reversed(self.changes):
            if change.seq >= first_undone:
                continue

            prefix, _, mark = change.old.partition(_MARK)
            if mark and covers(prefix, name):
                if not (first_undone := int(mark)):
                    return f"{name}#{change.seq}"
                continue

            is_followed = bool(change.new) and change.keeps_keys
            is_added = not change.new and not change.keeps_keys
            if is_followed and covers(change.new, name):
                name = _replaced(name, change.new, change.old)
            elif (is_followed or is_added) and covers(change.old, name):
                return f"{name}#{change.seq}"
        return name

    def of_network(self, network: str) -> list[NameChange]:
        """Return the changes that gave the name of a network to another one, or took it away."""
        prefix = queue_prefix(network)
        return [one for one in self.changes if prefix in (one.old.partition(_MARK)[0], one.new)]

    def replaced_deleted_at(self, network: str) -> datetime | None:
        """Return when a network was created under the name of a deleted one; None if it was not."""
        seq = self.key_scope(queue_prefix(network)).partition(_MARK)[2]
        return next(
            (one.at for one in self.changes if str(one.seq) == seq and _MARK in one.old), None
        )

    def network_scope(self, network: str) -> str:
        """Return the same as `key_scope` for a network."""
        return self.key_scope(queue_prefix(network)).replace(".", "")
