"""Issues the tickets of generators and forks, for the messages of a successful call. Pure.

Each value of a generator gets a position, and a ticket for each gather of the generator.

For a join behind a generator, each position is usually a separate fork. The whole call is the fork
if a gather of the generator is on the way to the join (`Collector.forked`), or if the generator
sends single values into single branches (`is_directed`). For a join without a rule, a stream, or
a generator with several values for each branch, pairs these values instead (`chosen_pairs.py`).
"""

from collections.abc import Sequence

from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.tickets import Reason, Tickets, Unchosen, generator_mark
from flowctl.model.networks.collectors import Collector, Collectors
from flowctl.model.networks.flow import Plug


def send_once(
    tickets: Tickets, sender: Message, sent: Sequence[Outgoing], unchosen: Unchosen | None = None
) -> list[Outgoing]:
    """Return the messages of a call that is no generator with their tickets, and its absences."""
    joins = tickets.collectors.forked_joins([outgoing.queue for outgoing in sent])
    joins += _joins_of_choice(tickets.collectors, unchosen or {})
    remaining, absences = tickets.forked(joins, sender.id).report_choice(sender, unchosen or {})
    return remaining.pass_on(sender, sent) + absences + tickets.return_surplus(sender)


def _joins_of_choice(collectors: Collectors, unchosen: Unchosen) -> list[Collector]:
    """Return the joins for which a call is the fork, although it has left out some branches."""
    joins = (collectors.by_name[name] for name in unchosen)
    return [join for join in joins if join.forks_at_choice]


def forking_plugs(collectors: Collectors, socket_id: str, plugs: Sequence[Plug]) -> list[Plug]:
    """Return the plugs of a generator that lead to a join for which each position is a fork."""
    whole = collectors.joins_of_lists(collectors.gathers_of(socket_id))
    forked = collectors.forked_joins([plug.queue for plug in plugs])
    names = {join.name for join in forked if join not in whole}
    return [plug for plug in plugs if not names.isdisjoint(collectors.reach(plug.queue))]


class Scatter:
    """The tickets for the values of one call of a generator."""

    def __init__(
        self,
        tickets: Tickets,
        sender: Message,
        socket_id: str,
        plugs: Sequence[Plug],
        *,
        is_directed: bool = False,
        paired: Sequence[Collector] = (),
    ) -> None:
        """`plugs` are those that it may use.

        If it `is_directed`, a value has chosen one of its `forking_plugs`. The whole call is then
        the fork, except of the joins that are `paired`.
        """
        collectors = tickets.collectors
        self._given = tickets
        self._sender = sender
        self._socket_id = socket_id
        self._mark = "" if is_directed else generator_mark(socket_id)
        whole = collectors.joins_of_lists(collectors.gathers_of(socket_id))
        if is_directed:  # the arguments of a join are then different values
            forked = collectors.forked_joins([plug.queue for plug in plugs])
            whole += [join for join in forked if join not in paired]
        self._tickets = tickets.forked(whole, sender.id)

    def open_joins(self) -> list[Collector]:
        """Return the joins that follow a choice of plugs, and whose fork is no earlier call."""
        return [
            join
            for join in self._tickets.collectors.by_name.values()
            if join.forks_at_choice and join.name not in self._tickets.carried
        ]

    def report_choice(self, unchosen: Unchosen) -> list[Outgoing]:
        """Return the absences for the arguments that no value has chosen.

        Call it before the first `value`. A stream passes its choice to `end` instead.
        """
        joins = _joins_of_choice(self._tickets.collectors, unchosen)
        forked = self._tickets.forked(joins, self._sender.id)
        self._tickets, absences = forked.report_choice(self._sender, unchosen)
        return absences

    def value(self, index: int, total: int, sent: Sequence[Outgoing]) -> list[Outgoing]:
        """Return the messages for one value with their tickets, and its absences."""
        if not self._tickets.collectors.by_name:
            return list(sent)
        tickets = self._at(index, total)
        joins = tickets.collectors.forked_joins([outgoing.queue for outgoing in sent])
        tickets = tickets.forked(joins, f"{self._sender.id}.{index}")
        return tickets.pass_on(self._sender, sent, str(index))

    def end(self, count: int, unchosen: Unchosen) -> list[Outgoing]:
        """Return the absences of a generator without values, or of a stream.

        A stream does not know its number of values in advance. It ends with an absence at the
        position `count`, from which a gather learns that number.
        """
        if count:
            last = self._at(count, count + 1)
            tickets, absences = last.report_choice(self._sender, unchosen, self._mark)
            absences += tickets.pass_on(self._sender, (), "end", Reason.SURPLUS)
        else:
            tickets = self._tickets.at_position(self._sender.id, self._socket_id, 0, 1, "")
            absences = tickets.pass_on(self._sender, (), "end")
        return absences + self.surplus()

    def surplus(self) -> list[Outgoing]:
        """Return the absences for the tickets that its values do not need."""
        return self._given.return_surplus(self._sender)

    def unfinished(self) -> Tickets:
        """Return the tickets that a stream still holds when it fails."""
        tickets = self._tickets.at_last_position(self._sender.id, self._socket_id)
        tickets.surplus = self._given.surplus
        return tickets

    def _at(self, index: int, total: int) -> Tickets:
        return self._tickets.at_position(self._sender.id, self._socket_id, index, total, self._mark)
