"""The forks of a generator that sends single values into single branches of a join. Pure.

The first value of each branch belongs to the first fork, the second value to the second fork, and
so on. For example, a generator yields a parcel, another parcel, and then two addresses: the first
parcel gets the first address, whichever arrives first, and also if a gate stops another value.
The join does not wait for the end of a stream, which may never come.

At the end, absences stand for the values that the shorter branches lack.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec import structs

from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Gather, Message, Outgoing
from flowctl.model.calls.tickets import Reason, Tickets, branch, issue
from flowctl.model.networks.collectors import Collector, Collectors

type Queues = frozenset[QueueName]
type Choices = Mapping[Queues, int]
"""How many values have chosen each set of queues."""


def queues_of(messages: Sequence[Outgoing]) -> Queues:
    """Return the queues to which some messages go."""
    return frozenset(outgoing.queue for outgoing in messages)


def with_choice(choices: Choices, chosen: Queues) -> Choices:
    """Return the choices after a further value."""
    return {**choices, chosen: choices.get(chosen, 0) + 1}


class _Branches(NamedTuple):
    """The branches from a generator to a join."""

    join: Collector
    queues: list[Queues]
    """For each branch, the plugs that lead to the same arguments; a value may take any of them."""


class ChosenPairs:
    """The tickets by which joins pair the values of one call of a generator."""

    def __init__(
        self,
        collectors: Collectors,
        joins: Sequence[Collector],
        sender: Message,
        queues: Sequence[QueueName],
    ) -> None:
        """`joins` are those that have no earlier fork, and `queues` those of its plugs."""
        self._collectors = collectors
        self._sender = sender
        forked = collectors.forked_joins(queues) if joins else []
        self._joins = [self._branches(join, queues) for join in joins if join in forked]

    def keep_joins_of_several(self, choices: Choices) -> list[Collector]:
        """Keep and return the joins to which each branch has several values.

        A single value is for all values of the other branches, so its fork is the whole call.
        """
        self._joins = [own for own in self._joins if min(self._counts(own, choices), default=0) > 1]
        return [branches.join for branches in self._joins]

    def with_tickets(
        self, messages: Sequence[Outgoing], chosen: Queues, before: Choices
    ) -> list[Outgoing]:
        """Return the messages of a value that has chosen some queues, with their tickets."""
        sent = list(messages)
        for branches in self._joins:
            if self._is_fork(branches.join, chosen):
                continue

            for index, number in enumerate(self._counts(branches, before)):
                ticket = self._ticket(branches, number, index)
                taken = chosen & branches.queues[index]
                places = [place for place, outgoing in enumerate(sent) if outgoing.queue in taken]
                for part, place in enumerate(places):
                    sent[place] = _with_ticket(sent[place], branch(ticket, part, len(places)))
        return sent

    def absences(self, choices: Choices) -> list[Outgoing]:
        """Return the absences after the last value."""
        return [absence for branches in self._joins for absence in self._lacking(branches, choices)]

    def _lacking(self, branches: _Branches, choices: Choices) -> Iterator[Outgoing]:
        counts = self._counts(branches, choices)
        no_tickets = Tickets(self._collectors, {})
        for index, count in enumerate(counts):
            # A branch that was never chosen skips the join. One that is too short lets it fail.
            reason = Reason.SURPLUS if count else Reason.NO_VALUE
            for number in range(count, max(counts)):
                label = f"pair {number} {index}"
                absence = no_tickets.absence(self._sender, branches.join, label, reason)
                yield _with_ticket(absence, self._ticket(branches, number, index))

    def _branches(self, join: Collector, queues: Sequence[QueueName]) -> _Branches:
        collectors = self._collectors
        # Two plugs into different arguments of an earlier join are separate branches.
        on_the_way = {
            name
            for name, other in collectors.by_name.items()
            if other is join or join.name in collectors.reach(other.queue)
        }

        by_arguments = defaultdict[frozenset[tuple[str, str]], set[QueueName]](set)
        for queue in sorted(queues):
            reached = collectors.reach(queue)
            if frozenset() < reached.get(join.name, frozenset()) < join.arguments:
                names = on_the_way.intersection(reached)
                filled = frozenset((name, argument) for name in names for argument in reached[name])
                by_arguments[filled].add(queue)
        return _Branches(join, [frozenset(group) for group in by_arguments.values()])

    def _is_fork(self, join: Collector, chosen: Collection[QueueName]) -> bool:
        """Return whether a value fills all arguments itself, and so needs no partner."""
        return join in self._collectors.forked_joins(list(chosen))

    def _counts(self, branches: _Branches, choices: Choices) -> list[int]:
        """Return how many values that need a partner have taken each branch."""
        single = [chosen for chosen in choices if not self._is_fork(branches.join, chosen)]
        return [
            sum(choices[chosen] for chosen in single if chosen & queues)
            for queues in branches.queues
        ]

    def _ticket(self, branches: _Branches, number: int, index: int) -> Gather:
        return issue(branches.join, f"{self._sender.id}.p{number}", index, len(branches.queues))


def _with_ticket(outgoing: Outgoing, ticket: Gather) -> Outgoing:
    message = structs.replace(outgoing.message, gathers=(*outgoing.message.gathers, ticket))
    return structs.replace(outgoing, message=message)
