"""Stores the new runs of restarts and replays, in one transaction with their settlements."""

from collections import defaultdict
from collections.abc import Sequence

from msgspec import structs

from flowctl.model.addresses import socket_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Committed, Finished
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.calls.calls import Calls
from flowctl.state.calls.commit import write_commit
from flowctl.state.calls.restarted_keys import RestartedKeys, RestartPlan
from flowctl.state.calls.reused_keys import ReusedKeys
from flowctl.state.db.database import Repository, idempotent_writing, writing
lazy from flowctl.state.calls import outbox, redone_failures


class Successors(Repository):
    """Calls and canvases that take the place of others."""

    @writing
    def send_restarts(
        self, network: str, planned: RestartPlan, outgoing: Sequence[Outgoing]
    ) -> list[Outgoing]:
        """Restart keys with these messages; return those that no other sender has stored.

        Raises:
            Refused: another repair came first.
        """
        starts = {
            sent.message.id: socket_of(sent.queue)
            for sent in outgoing
            if sent.message.id == CallId(sent.message.run_id)
        }
        own = RestartedKeys(self.database).replace_all(network, planned, starts, outgoing[0].delay)

        stored = [sent for sent in outgoing if sent.message.id in own]
        outbox.put(self.database, [("", sent) for sent in stored])
        return stored

    @idempotent_writing
    def send_replays(self, outgoing: Sequence[Outgoing]) -> list[Outgoing]:
        """Store messages that name the calls that they replay; return them as they are stored."""
        with_keys = self._record_replays([sent.message for sent in outgoing])
        # A repeat of the key gets the ID of the replay, so workers must check both messages.
        stored = [
            structs.replace(sent, message=structs.replace(sent.message, keyed=True))
            if sent.message.id in with_keys
            else sent
            for sent in outgoing
        ]
        outbox.put(self.database, [("", sent) for sent in stored])
        return stored

    @idempotent_writing
    def launch_restarts(self, planned: RestartPlan, launches: Sequence[Finished]) -> Committed:
        """Restart keys with these canvases; raises as `RestartedKeys.replace_all` does."""
        starts = {launch.call.id: launch.call.socket for launch in launches}
        RestartedKeys(self.database).replace_all(launches[0].call.network, planned, starts, 0.0)
        return write_commit(self.database, launches)

    @idempotent_writing
    def launch_replays(self, launches: Sequence[Finished]) -> Committed:
        """Start canvases whose first calls name those that they replay."""
        self._record_replays([launch.call for launch in launches])
        return write_commit(self.database, launches)

    def _record_replays(self, replays: Sequence[Call | Message]) -> set[CallId]:
        """Settle the replayed calls; return the replays that take over the keys of failed ones."""
        successors = {CallId(new.replays): new.id for new in replays}
        redone_failures.record_replays(self.database, successors)

        failed = defaultdict[str, list[Call]](list)
        for call in Calls(self.database).ended_calls(list(successors)):
            if call.status in (CallStatus.FAILED, CallStatus.CANCELLED):
                failed[call.network].append(call)

        keys = ReusedKeys(self.database)
        return {
            id_
            for network, calls in sorted(failed.items())
            for id_ in keys.hand_over(network, calls, successors)
        }
