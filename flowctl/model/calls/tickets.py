"""Tickets: how gathers and joins learn that nothing more can reach them. Pure.

Each message carries a ticket (`messages.Gather`) for each collector that it can reach. A collector
is complete when all parts of its tickets have arrived.

- A generator issues a ticket for each of its values and gathers, and a fork one for its join.
- A call divides each ticket among its messages that lead to the collector (`Gather.branches`).
- If no message of a call leads to a collector, the call sends the ticket straight to that
  collector, in an absence.
- If a call chooses plugs that lead to only some arguments of a join, a part of the ticket goes to
  the join in an absence that names the other arguments. Only the worker of the join knows for
  certain which of them are required.
- A ticket is *late* if its collector does not wait for it, as in the retry of a call whose value
  the gather has omitted.
- A call that has joined values may have several tickets for one collector. The call continues one
  ticket, and returns the surplus tickets in absences.

For example, `split` yields two items to `price`, and `bill` gathers the prices. The items have the
tickets 0 and 1 of 2. `price` passes ticket 0 on with its result. If it sends nothing to `bill` for
the second item, ticket 1 arrives in an absence. `bill` then has both, and runs with one price.

`failed_tickets` covers calls that fail, and `state/calls/gathers.py` counts what has arrived.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from functools import partial

from msgspec import json, structs

from flowctl.base import decoding
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Gather, Message, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.ids import child_call_id
from flowctl.model.networks.collectors import Collector, Collectors
from flowctl.model.networks.flow import OnFailure

ABSENT = "application/x-flowctl-absent"
"""Content type of an absence: a message that carries tickets instead of a value."""
FAILED_HERE = "!"
"""The mark of the branch at which a call failed. Values of its retry take other branches, and are
late.
"""
type Unchosen = Mapping[str, frozenset[str]]
"""By join, the arguments to which a call has chosen no plug."""
_LATE = -1
"""The `total` of a ticket whose collector expects nothing more."""
_LAST = -1
"""The position behind the values of a stream, until `at_stream_end` sets their number."""


class Reason(bytes, Enum):
    """The body of an absence: why there is no value."""

    NO_VALUE = b"null"
    FAILURE = b'"failure"'
    LOST = b'"lost"'  # a change of the network has removed the way to the gather
    SURPLUS = (
        b'"surplus"'  # the end of a stream, or a ticket of a value that was joined with another
    )


_REASONS = frozenset(reason.value for reason in Reason)


def reason_of(absence: Value) -> Reason:
    """Return the reason of an absence."""
    return next((reason for reason in Reason if reason == absence.body), Reason.NO_VALUE)


def unchosen_arguments(absence: Value) -> list[str]:
    """Return the arguments that an absence names; none if it may stand for any argument."""
    return decoding.decode(absence.body, list[str]) if absence.body.startswith(b"[") else []


def is_lost(value: Value) -> bool:
    """Return whether a value is the absence of one that has lost the way to its gather."""
    return value.content_type == ABSENT and value.body == Reason.LOST.value


def is_gathered_value(message: Message) -> bool:
    """Return whether a message came over a plug that gathers, and so is one value of a list."""
    return bool(message.plug) and any(
        ticket.collector == message.plug for ticket in message.gathers
    )


def needs_all(gather: Collector) -> bool:
    """Return whether a gather must never run with a part of its values."""
    return gather.on_failure in (OnFailure.WAIT, OnFailure.FAIL)


def is_late(ticket: Gather) -> bool:
    """Return whether the collector of a ticket expects no value for it."""
    return ticket.total == _LATE


def late_ticket(collector: Collector, call_id: str) -> Gather:
    """Return the ticket of a call that is repeated apart from its generator or fork."""
    return issue(collector, call_id, 0, _LATE)


def issue(collector: Collector, call_id: str, index: int = 0, total: int = 1) -> Gather:
    """Return a new ticket."""
    origin = collector.generator_id or collector.name
    return Gather(collector.generator, call_id, index, total, origin, collector.name)


def generator_mark(socket_id: str) -> str:
    """Return the mark of the branches that are positions of a generator."""
    return socket_id[-8:]


def position_of(ticket: Gather) -> tuple[int, ...]:
    """Return the positions in the generators that a message passed after its ticket was issued."""
    return tuple(index for index, _, mark in ticket.branches if mark not in ("", FAILED_HERE))


def follows_failure(ticket: Gather) -> bool:
    """Return whether a call has failed or was cancelled after the ticket was issued."""
    return any(mark == FAILED_HERE for _, _, mark in ticket.branches)


def branch(ticket: Gather, index: int, total: int, mark: str = "") -> Gather:
    """Return one of the parts of a ticket."""
    if is_late(ticket) or (total == 1 and not mark):
        return ticket
    if not (ticket.socket or ticket.branches or mark) and ticket.total == 1:
        # Stored tickets of joins have their first division here, not in `branches`.
        return structs.replace(ticket, index=index, total=total)
    return structs.replace(ticket, branches=(*ticket.branches, (index, total, mark)))


def at_stream_end(outgoing: Outgoing, count: int) -> Outgoing:
    """Return a message of a stream that failed, at the position behind its `count` values."""
    tickets = []
    for ticket in outgoing.message.gathers:
        branches = tuple(
            (count, count + 1, step[2]) if step[0] == _LAST else step for step in ticket.branches
        )
        position = {"index": count, "total": count + 1} if ticket.index == _LAST else {}
        tickets.append(structs.replace(ticket, branches=branches, **position))
    return structs.replace(
        outgoing, message=structs.replace(outgoing.message, gathers=tuple(tickets))
    )


def _needs_absence(collector: Collector, leading: Sequence[int], for_joins: set[int]) -> bool:
    """Return whether a collector gets an absence, if the messages `leading` lead to it.

    The messages `for_joins` tell earlier joins that a call had no value. Such a join may run with
    other values, and then does not tell a later join.
    """
    return not leading if collector.generator else for_joins.issuperset(leading)


class Tickets:
    """The tickets that a call holds."""

    def __init__(
        self,
        collectors: Collectors,
        carried: dict[str, Gather],
        scatters: tuple[Gather, ...] = (),
        surplus: Sequence[tuple[str, Gather]] = (),
        lost: frozenset[str] = frozenset(),
    ) -> None:
        self.collectors = collectors
        self.carried = carried
        """By the name of their collector."""
        self.scatters = scatters
        """The positions in generators that nothing gathers, for a gather that is added while they
        run.

        They cannot be divided, so only a call with one message passes them on.
        """
        self.surplus = surplus
        """Further tickets for the same collectors, from the other values of a join."""
        self.lost = lost
        """The gathers among `carried` to which no way leads any more."""

    @classmethod
    def of(cls, collectors: Collectors, queue: QueueName, entries: Sequence[Gather]) -> Tickets:
        """Return the tickets among the `gathers` of a message in a queue, or of a complete join."""
        carried: dict[str, Gather] = {}
        surplus = []
        others = []
        for entry in entries:
            name = entry.collector if entry.socket else entry.generator
            if name not in collectors.by_name:
                others += [entry] if entry.socket else []
            elif name in carried:
                surplus.append((name, entry))
            else:
                carried[name] = entry if entry.collector else structs.replace(entry, collector=name)

        # Those of 0.5.0, and of gathers that were added or renamed, name only their generator.
        adopted = []
        reachable = collectors.reach(queue) if others else ()
        for name in reachable:
            if name not in carried and (scatter := _find_scatter(others, collectors.by_name[name])):
                carried[name] = structs.replace(scatter, collector=scatter.collector or name)
                adopted.append(scatter)

        scatters = tuple(entry for entry in others if entry not in adopted)
        unreachable = carried.keys() - collectors.reach(queue).keys()
        lost = frozenset(name for name in unreachable if collectors.by_name[name].generator)
        return cls(collectors, carried, scatters, surplus, lost)

    def entries(self) -> tuple[Gather, ...]:
        """Return the value for `gathers`; outer collectors are first."""
        names = reversed(self.collectors.by_name)
        carried = (self.carried[name] for name in names if name in self.carried)
        return (*self.scatters, *carried, *(ticket for _, ticket in self.surplus))

    def awaiting(self) -> list[Collector]:
        """Return the collectors that wait for these tickets, the nearest first."""
        return [
            collector
            for name, collector in self.collectors.by_name.items()
            if name in self.carried and not is_late(self.carried[name])
        ]

    def holding(self, carried: dict[str, Gather]) -> Tickets:
        """Return other tickets in the same scatters."""
        return Tickets(self.collectors, carried, self.scatters, lost=self.lost)

    def without(self, names: Iterable[str]) -> Tickets:
        """Return these tickets except for some collectors."""
        gone = set(names)
        carried = {name: ticket for name, ticket in self.carried.items() if name not in gone}
        surplus = [(name, ticket) for name, ticket in self.surplus if name not in gone]
        return Tickets(self.collectors, carried, self.scatters, surplus, self.lost)

    def forked(self, joins: Iterable[Collector], fork: str) -> Tickets:
        """Return these tickets and one for each join, unless an earlier fork has issued it."""
        return self.holding({join.name: issue(join, fork) for join in joins} | self.carried)

    def at_position(
        self, call_id: str, socket_id: str, index: int, total: int, mark: str
    ) -> Tickets:
        """Return the tickets for one value of a generator.

        These are a part of each ticket, and a new one for each of its gathers.
        """
        carried = {
            name: branch(ticket, index, total, mark) for name, ticket in self.carried.items()
        }
        gathers = self.collectors.gathers_of(socket_id)
        issued = {gather.name: issue(gather, call_id, index, total) for gather in gathers}
        lost = self.lost.difference(issued)
        return Tickets(self.collectors, carried | issued, self.scatters, lost=lost)

    def at_last_position(self, call_id: str, socket_id: str) -> Tickets:
        """Return the tickets of a stream that failed; see `at_stream_end`."""
        return self.at_position(call_id, socket_id, _LAST, 0, generator_mark(socket_id))

    def pass_on(
        self,
        sender: Message,
        sent: Sequence[Outgoing],
        label: str = "",
        reason: Reason = Reason.NO_VALUE,
    ) -> list[Outgoing]:
        """Return messages with their parts of the tickets, and the absences for all others.

        `label` distinguishes the IDs of the absences of one call.
        """
        messages = list(sent)
        parts: list[list[Gather]] = [[] for _ in messages]
        omissions = []
        for_joins: set[int] = set()

        for name, collector in self.collectors.by_name.items():
            if (ticket := self.carried.get(name)) is None:
                continue
            leading = [
                n for n, outgoing in enumerate(messages) if self._carries(outgoing, collector)
            ]

            # With a plug, a message is a value, or an absence that a gather decides about.
            is_lost_here = name in self.lost and not any(messages[n].message.plug for n in leading)
            if is_lost_here and reason is not Reason.SURPLUS and not is_late(ticket):
                leading.append(len(messages))
                messages.append(self.absence(sender, collector, label, Reason.LOST))
                parts.append([])
                if not needs_all(collector):
                    omissions.append(self._omission(sender, collector, label))
            elif not is_late(ticket) and _needs_absence(collector, leading, for_joins):
                if reason is Reason.NO_VALUE and not collector.generator:
                    for_joins.add(len(messages))
                leading.append(len(messages))
                messages.append(self.absence(sender, collector, label, reason))
                parts.append([])

            for index, number in enumerate(leading):
                parts[number].insert(0, branch(ticket, index, len(leading)))

        return list(map(_with_tickets, messages, parts, strict=False)) + omissions

    def report_choice(
        self, sender: Message, unchosen: Unchosen, mark: str = ""
    ) -> tuple[Tickets, list[Outgoing]]:
        """Return the tickets that remain, and the absences that name the unchosen arguments.

        The absences have the position of the call. So at the end of a stream, `mark` is that of
        the stream. They need no ticket for a later collector, because the chosen plugs lead there.
        """
        carried = dict(self.carried)
        absences = []
        for name, arguments in unchosen.items():
            if (ticket := carried.get(name)) is None or is_late(ticket):
                continue
            carried[name] = branch(ticket, 0, 2)
            part = _without_position(branch(ticket, 1, 2), mark) if mark else branch(ticket, 1, 2)

            message = sender.child(
                child_call_id(sender.id, f"{ABSENT} {name} unchosen", 0),
                Value(json.encode(sorted(arguments)), ABSENT),
                gathers=(*self.scatters, part),
            )
            absences.append(Outgoing(queue=self.collectors.by_name[name].queue, message=message))

        return self.holding(carried), absences

    def _omission(self, sender: Message, gather: Collector, label: str) -> Outgoing:
        """Return an absence without tickets, whose record makes the run partial."""
        return Tickets(self.collectors, {}).absence(sender, gather, f"{label}-", Reason.LOST)

    def _carries(self, sent: Outgoing, collector: Collector) -> bool:
        """Return whether a message gets a part of the ticket for a collector."""
        reached = self.collectors.reach(sent.queue)
        if collector.name not in reached:
            return False
        is_absence = sent.message.content_type == ABSENT and sent.message.body in _REASONS
        if not is_absence or sent.queue == collector.queue:
            return True
        others = (self.collectors.by_name[name] for name in reached)
        return not any(other.has_timeout and other.queue == sent.queue for other in others)

    def return_surplus(self, sender: Message, label: str = "") -> list[Outgoing]:
        """Return the absences for the tickets that no message of the call needs."""
        return [
            _with_tickets(
                self.absence(sender, self.collectors.by_name[name], f"{label}+{n}", Reason.SURPLUS),
                [ticket],
            )
            for n, (name, ticket) in enumerate(self.surplus)
            if not is_late(ticket)
        ]

    def absence(
        self, sender: Message, collector: Collector, label: str, reason: Reason
    ) -> Outgoing:
        """Return an absence for a collector, without tickets. It skips all steps in between."""
        message = sender.child(
            child_call_id(sender.id, f"{ABSENT} {collector.name} {reason.name} {label}", 0),
            Value(reason.value, ABSENT),
            plug=collector.name if collector.generator else "",
            gathers=self.scatters,
        )
        return Outgoing(queue=collector.queue, message=message)


def _with_tickets(outgoing: Outgoing, tickets: Sequence[Gather]) -> Outgoing:
    if not tickets:
        return outgoing
    message = structs.replace(outgoing.message, gathers=(*outgoing.message.gathers, *tickets))
    return Outgoing(queue=outgoing.queue, message=message, delay=outgoing.delay)


def _find_scatter(entries: Sequence[Gather], gather: Collector) -> Gather | None:
    """Return the innermost position in the generator of a gather.

    Messages of early releases lack its ID. After a renaming, their position is recognised only if
    there is no other.
    """
    if not gather.generator:
        return None
    for entry in reversed(entries):
        if entry.socket == gather.generator or entry.generator == gather.generator_id:
            return entry
    older = [entry for entry in entries if not entry.generator]
    return older[0] if len(older) == 1 else None


def unite(every: Sequence[Tickets], ended_generator: str = "") -> Tickets:
    """Return the tickets of a call that has these as its values.

    For a gather, `ended_generator` is the ID of its generator.

    The parts of a ticket become whole again. Of the others, the call continues one from the fork or
    generator of its first value: that with the deepest position.
    """
    by_name: defaultdict[str, list[Gather]] = defaultdict(list)
    mark = generator_mark(ended_generator)
    scatters = every[0].scatters
    for tickets in every:
        for name, ticket in (*tickets.carried.items(), *tickets.surplus):
            by_name[name].append(_without_position(ticket, mark) if mark else ticket)
        if ended_generator and tickets.scatters != scatters:
            scatters = tuple(entry for entry in scatters if entry in tickets.scatters)

    carried = {}
    surplus = []
    for name, parts in by_name.items():
        forks = list(dict.fromkeys(ticket.call_id for ticket in parts))
        carried[name], *others = sorted(_merge(parts), key=partial(_preference, forks))
        surplus += [(name, ticket) for ticket in others]

    lost = frozenset[str]().union(*(tickets.lost for tickets in every))
    return Tickets(every[0].collectors, carried, scatters, surplus, lost)


def _preference(forks: Sequence[str], ticket: Gather) -> tuple[object, ...]:
    """Return the rank of a ticket; `forks` are the calls that issued those of the values."""
    depth = len(position_of(ticket))
    return is_late(ticket), forks.index(ticket.call_id), -depth, ticket.index, ticket.branches


def _without_position(ticket: Gather, mark: str) -> Gather:
    """Return a ticket whose branches since the generator with this mark are no positions."""
    marks = [branch_mark for _, _, branch_mark in ticket.branches]
    if mark not in marks:
        return ticket
    start = len(marks) - 1 - marks[::-1].index(mark)
    plain = (
        (index, total, branch_mark if branch_mark == FAILED_HERE else "")
        for index, total, branch_mark in ticket.branches[start:]
    )
    return structs.replace(ticket, branches=(*ticket.branches[:start], *plain))


def _merge(parts: Sequence[Gather]) -> list[Gather]:
    """Replace all parts of a branch by that branch, from the deepest on. Positions stay apart."""
    if len(parts) == 1:
        return list(parts)

    levels: defaultdict[int, dict[tuple[object, ...], Gather]] = defaultdict(dict)
    for part in parts:
        indexes = (part.call_id, part.index, *(index for index, _, _ in part.branches))
        levels[len(part.branches)][indexes] = part

    left: list[Gather] = []
    for depth in range(max(levels), 0, -1):
        siblings: defaultdict[tuple[object, ...], list[Gather]] = defaultdict(list)
        for indexes, part in levels[depth].items():
            siblings[indexes[:-1]].append(part)

        for indexes, group in siblings.items():
            is_whole = len(group) >= min(part.branches[-1][1] for part in group)
            if is_whole and group[0].branches[-1][2] in ("", FAILED_HERE):
                levels[depth - 1][indexes] = structs.replace(
                    group[0], branches=group[0].branches[:-1]
                )
            elif indexes not in levels[depth - 1]:
                left += group

    return [*levels[0].values(), *left]
