"""Results of calls that another process sent, given by their ID.

If the value entered a network that is used as a processor, the result is the first one that leaves
it.
"""

from collections.abc import Sequence

from flowctl.errors import NotFound
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.ids import CallId, is_id
from flowctl.model.states import CallStatus
from flowctl.services.calls.outcomes import on_record, outcomes
from flowctl.services.calls.replies import PendingCall, PendingNetwork
from flowctl.services.control import Control
lazy from flowctl.services.calls import calls
lazy from flowctl.services.networks import embedded


class RecordedCall(PendingCall):
    """A pending call that another process sent. Its socket is known as soon as it is on record."""

    def __init__(self, call_id: CallId) -> None:
        super().__init__([call_id], is_sent=False)
        self._is_found = False
        self._network: PendingNetwork | None = None

    def poll(self, control: Control) -> Answer | None:
        """Return the outcome, reading the record if it is not known yet."""
        if self.answer is None and not self._is_found:
            try:
                call = calls.find(control, self.ids[0])
            except NotFound:
                # Do not read the record again before its socket is known: it may appear now.
                self.answer = self._missing.outcome(control)
                self.state = calls.QUEUED
                return self.answer

            self._network = _pending_network(control, call)
            self._is_found = True
            if self._network is None and calls.is_outcome(calls.successor_of(control, call)):
                self.answer = on_record(control, call)

        if self.answer is None and self._network:
            self.answer = self._network.poll(control)
            self.state = self._network.state
            return self.answer

        return super().poll(control)


def recorded_outcome(control: Control, call: Call) -> Answer:
    """Return the outcome of a call from its record.

    Raises:
        NotFound: it has no result, because it has not ended or results are not recorded.
    """
    if (network := _pending_network(control, call)) is None:
        return on_record(control, _receiver(control, call))
    if answer := network.poll(control):
        return answer
    raise NotFound(
        "result",
        call.id,
        message=f"call {call.id} has no result yet: {network.state}",
        remedy=f"flowctl result {call.id} --wait",
    )


def plain_results(control: Control, names: Sequence[str]) -> dict[CallId, Answer]:
    """Return at once the `recorded_outcome` of those calls that have a result of their own."""
    ended = outcomes(control, [CallId(name) for name in names if is_id(name)])
    return {
        id_: answer
        for id_, answer in ended.items()
        if answer.id == id_ and answer.result and not _is_of_copy(answer.socket)
    }


def _is_of_copy(socket: SocketName) -> bool:
    """Return whether a socket may be in a network that is used as a processor."""
    return "-" in processor_of(socket)  # a copy has a name such as `vat-rate`


def _receiver(control: Control, call: Call) -> Call:
    """Return the call that has run with an argument from a sender; for other calls, themselves."""
    if call.status is CallStatus.JOINED and call.argument and not call.parent:
        return calls.progress(control, [call.id])[0] or call
    return call


def _pending_network(control: Control, call: Call) -> PendingNetwork | None:
    """Return the pending call of a network that a call began, if it did."""
    if not _is_of_copy(call.socket):
        return None

    if (socket := embedded.find_entry_socket(control, call)) is None:
        return None
    same = CallFilter(network=call.network, socket=call.socket, run_id=call.run_id, ascending=True)
    ids = [other.id for other in control.store.traffic.calls.page(same)[0] if not other.parent]
    first = CallId(call.run_id)
    if first not in ids:  # queued, or one of several calls that were sent as one run
        return None
    others = [other for other in ids if other != first]
    return PendingNetwork([first, *others], socket=socket)
