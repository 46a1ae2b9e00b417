"""What becomes of the tickets of a call that fails or is cancelled: `on_failure` decides. Pure.

The rules for users are under "Failure" in `docs/reference/flows.md`.

The call either keeps a ticket, so that the collector waits for its retry, or releases the ticket,
so that the collector continues. For example, `bill` gathers the results of `price`, and a call of
`price` fails:

- With `on_failure: wait`, the call keeps its ticket, and sends nothing to `bill`.
- With `fail`, it keeps the ticket too, and sends a notice, which lets a call of `bill` fail. The
  values stay in the gather for the retry.
- With `omit`, it releases the ticket in an absence. A cancelled call of `bill` records the
  omission, and makes the run partial.
- If an error plug of `price` leads to `bill`, the call releases the ticket in the failure report
  that it sends over that plug. What follows from the report is the substitute for the price.

A cancelled call has no retry, so it also sends a notice to a gather that would wait.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec
from msgspec import structs

from flowctl.base import decoding
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_events import AWAITED, GATHER
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.messages import INCOMPLETE, OMITTED, Failure, Gather, Message, Outgoing
from flowctl.model.calls.tickets import (
    ABSENT,
    FAILED_HERE,
    Reason,
    Tickets,
    branch,
    late_ticket,
)
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, child_call_id, descendant_id
from flowctl.model.networks.collectors import Collector
from flowctl.model.networks.flow import OnFailure
from flowctl.model.states import CallStatus

LOST_WAY = "a change of the network has removed its way to the gather"
MISSING_VALUE_OF_CALL = "a value is missing: call "
"""How the failure of a gather begins if the call of a value has failed or was cancelled."""


class Aftermath(NamedTuple):
    """What a call that has no result sends."""

    outgoing: list[Outgoing]
    records: list[Call]
    """For `Finished.sent`: of the notices in `outgoing`, and of the values that are omitted."""
    is_awaited: bool
    """Whether a gather or join waits for its retry."""
    released: Sequence[Collector] = ()
    """The gathers and joins that have got its tickets, and do not wait."""

    def for_retry(self, letter: Message) -> Message:
        """Return a dead letter whose outputs are late where nothing waits for them."""
        late = {collector.name: late_ticket(collector, letter.id) for collector in self.released}
        gathers = tuple(late.get(entry.collector, entry) for entry in letter.gathers)
        return structs.replace(letter, gathers=gathers)

    @property
    def outputs(self) -> int:
        """The number of calls that result from it."""
        return len({sent.message.id for sent in self.outgoing} | {call.id for call in self.records})

    def events(self, call: Call) -> tuple[Event, ...]:
        """Return the event that marks a call as awaited, before any other value has arrived."""
        if not (self.is_awaited and call.finished_at):
            return ()
        note = f"a gather or join waits for the retry of this call of {call.socket}"
        event = Event(
            id=0,
            at=call.finished_at,
            kind=GATHER,
            object=call.id,
            action=AWAITED,
            note=note,
            network=call.network,
            run_id=call.run_id,
        )
        return (event,)


def after_failure(
    tickets: Tickets, message: Message, call: Call, reports: Sequence[Outgoing] = ()
) -> Aftermath:
    """Return what follows from a call that a user can retry.

    `reports` are the messages for its error plugs.
    """
    return _Decision(tickets, message, call, reports, is_final=False).aftermath()


def after_cancellation(tickets: Tickets, message: Message, call: Call) -> Aftermath:
    """Return what follows from a call that will never run."""
    return _Decision(tickets, message, call, (), is_final=True).aftermath()


def after_removal(
    tickets: Tickets, message: Message, call: Call, reports: Sequence[Outgoing]
) -> Aftermath:
    """Return what follows from a failed call that is given up.

    For all that wait for its retry, this is a cancellation.
    """
    failure = _Decision(tickets, message, call, reports, is_final=False)
    kept = tickets.without(tickets.carried.keys() - failure.waiting)
    after = after_cancellation(kept, message, structs.replace(call, status=CallStatus.CANCELLED))
    noticed = {record.id for record in failure.aftermath().records}  # by `on_failure: fail`
    return after._replace(
        outgoing=[sent for sent in after.outgoing if sent.message.id not in noticed]
    )


def notice_id(gather: str, ticket: Gather) -> CallId:
    """Return the ID of the call by which a gather fails; all its values have the same."""
    return CallId(descendant_id(ticket.call_id, INCOMPLETE, gather, ticket.call_id))


def notice_value(text: str) -> Value:
    """Return the body of a message that lets a gather or join fail."""
    return Value(msgspec.json.encode(Failure(type=INCOMPLETE, message=text)), ABSENT)


def noticed_failure(message: Message) -> Failure | None:
    """Return the failure in a message of `notice_value`; None for any other."""
    if message.content_type != ABSENT or not message.body.startswith(b"{"):
        return None
    try:
        return decoding.decode(message.body, Failure)
    except msgspec.DecodeError:
        return None


class _Decision:
    """Decides which tickets a call without a result keeps, and what it sends.

    `is_final` means that the call will have no retry. A collector is a gather if it has a
    `generator`, and otherwise a join.
    """

    def __init__(
        self,
        tickets: Tickets,
        message: Message,
        call: Call,
        reports: Sequence[Outgoing],
        *,
        is_final: bool,
    ) -> None:
        self._tickets = tickets
        self._message = message
        self._call = call
        self._reports = reports
        self._is_final = is_final

        self._collectors = collectors = tickets.collectors
        self._handled = {name for report in reports for name in collectors.reach(report.queue)}
        """The names of the collectors that get a substitute."""

        awaiting = tickets.awaiting()
        self._gathers = [collector.name for collector in awaiting if collector.generator]
        """The names of the gathers that expect a ticket of the call, handled or not."""
        self._open = [collector for collector in awaiting if collector.name not in self._handled]
        """The collectors that expect a ticket and get no substitute, the nearest first."""
        self._direct = self._find_direct()
        """The open collectors that the call reaches without passing a gather."""
        self._direct_gathers = [collector for collector in self._direct if collector.generator]
        """The gathers whose `on_failure` decides."""

        self.waiting = self._waiting(self._direct_gathers)
        """The decision: the names of the collectors whose tickets the call keeps."""

    def aftermath(self) -> Aftermath:
        direct_gathers = self._direct_gathers
        waiting = self.waiting
        # Part 0 of 1 is the whole ticket; the branch only adds the mark of the failure.
        released_tickets = {
            name: branch(ticket, 0, 1, FAILED_HERE)
            for name, ticket in self._tickets.carried.items()
            if name not in waiting
        }

        omitting = [collector for collector in direct_gathers if collector.name not in waiting]
        absences = [
            self._tickets.absence(self._message, collector, "", self._reason(collector))
            for collector in self._direct
            if collector.name not in waiting
        ]

        # The reports and absences share the released tickets; surplus ones return separately.
        outgoing = self._tickets.holding(released_tickets).pass_on(
            self._message, [*self._reports, *absences]
        )
        outgoing += self._tickets.without(waiting).return_surplus(self._message)

        records = [self._omission(collector) for collector in omitting]
        for gather in self._failing(waiting):
            outgoing.append(notice := self._notice(gather))
            records.append(self._record(notice.message, gather, CallStatus.QUEUED))

        released = [
            collector for collector in self._tickets.awaiting() if collector.name not in waiting
        ]
        return Aftermath(outgoing, records, bool(waiting) and not self._is_final, released)

    def _failing(self, waiting: set[str]) -> list[Collector]:
        """Return the gathers that fail with the call, or with an inner gather that does."""
        names = {collector.name for collector in self._direct}
        failing = []
        for collector in self._open:  # the nearest first
            fails = collector.generator and (
                self._is_final or collector.on_failure is OnFailure.FAIL
            )
            if fails and collector.name in names and collector.name in waiting:
                failing.append(collector)
                names |= self._collectors.nearest(collector.socket, self._gathers)
        return failing

    def _find_direct(self) -> list[Collector]:
        """Return the open collectors that the call reaches without passing a gather."""
        # A value in the queue of a gather is past all other plugs.
        gathers = [self._collectors.by_name[name] for name in self._gathers]
        names = {collector.name for collector in gathers if collector.socket == self._call.socket}
        if self._open and not names:
            names = self._collectors.nearest(self._call.socket, self._gathers)
        return [collector for collector in self._open if collector.name in names]

    def _waiting(self, direct_gathers: Sequence[Collector]) -> set[str]:
        """Return the collectors whose tickets the call keeps."""
        waiting = {collector.name for collector in direct_gathers if self._waits(collector)}
        if not self._is_final:
            # A join waits for the retry, unless a collector behind it decides: a gather by its
            # `on_failure`, or any by getting a substitute.
            waiting |= {
                join.name
                for join in self._direct
                if not join.generator
                and self._behind(join).isdisjoint(self._gathers)
                and self._behind(join).isdisjoint(self._handled)
            }

        # The values that one of them holds back have tickets for those behind it.
        while further := self._linked(waiting) - waiting:
            waiting |= further

        if self._is_final:
            # Without a retry, a join gets its ticket and is skipped. Only one behind a waiting
            # gather stays, since the values in that gather have tickets for it too.
            gathers = [
                collector
                for collector in self._open
                if collector.generator and collector.name in waiting
            ]
            waiting &= set(self._gathers).union(*map(self._behind, gathers))
        return waiting

    def _linked(self, names: set[str]) -> set[str]:
        """Return the open collectors before or behind these."""
        return {
            collector.name
            for collector in self._open
            for other in self._open
            if other.name in names
            and (collector.name in self._behind(other) or other.name in self._behind(collector))
        }

    def _behind(self, collector: Collector) -> set[str]:
        """Return the collectors that the outputs of a collector can reach."""
        return set(self._collectors.reach(collector.queue)) - {collector.name}

    def _waits(self, gather: Collector) -> bool:
        """Return whether a gather waits for the retry of the call instead of omitting its value."""
        if gather.on_failure is None:  # a stream that failed has not yielded all its values
            return self._tickets.carried[gather.name].call_id == self._message.id
        return gather.on_failure is not OnFailure.OMIT

    def _reason(self, collector: Collector) -> Reason:
        """Return the reason of an absence.

        A join passes the absence on, and a join that gets a substitute must not skip it.
        """
        substituted = self._behind(collector) & self._handled
        return Reason.NO_VALUE if substituted.difference(self._gathers) else Reason.FAILURE

    def _omission(self, gather: Collector) -> Call:
        """Return the record that makes the run partial."""
        call_id = child_call_id(self._message.id, f"{OMITTED} {gather.name}", 0)
        message = self._message.child(call_id, Value(b"", ABSENT), plug=gather.name)
        failure = Failure(type=OMITTED, message=f"the gather omits a value: call {self._cause()}")
        record = self._record(message, gather, CallStatus.CANCELLED)
        return structs.replace(
            record,
            failure=failure,
            finished_at=self._call.finished_at,
            worker=self._call.worker,
            agent=self._call.agent,
        )

    def _notice(self, gather: Collector) -> Outgoing:
        """Return the message that lets a gather fail because the value of the call is missing."""
        call_id = notice_id(gather.name, self._tickets.carried[gather.name])
        behind = [
            collector
            for collector in self._tickets.awaiting()
            if collector.name in self._behind(gather)
        ]
        remedy = (
            f"; flowctl cancel --run {self._call.run_id} ends the others" if self._is_final else ""
        )

        message = self._message.child(
            call_id,
            notice_value(f"{MISSING_VALUE_OF_CALL}{self._cause()}{remedy}"),
            plug=gather.name,
            hops=self._message.hops,
            gathers=tuple(late_ticket(collector, call_id) for collector in behind),
        )
        return Outgoing(queue=gather.queue, message=message)

    def _cause(self) -> str:
        outcome = "failed" if self._call.status is CallStatus.FAILED else "was cancelled"
        return f"{self._call.id} of {self._call.socket} {outcome}"

    def _record(self, message: Message, gather: Collector, status: CallStatus) -> Call:
        return call_of(
            message,
            network=self._call.network,
            socket=gather.socket,
            status=status,
            worker="",
            agent="",
            outputs=0,
        )
