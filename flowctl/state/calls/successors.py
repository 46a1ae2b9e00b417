"""Stores the new runs of restarts and replays, in one transaction with their settlements."""

from collections.abc import Sequence

from flowctl.model.addresses import socket_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Committed, Finished
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId
from flowctl.state.calls.commit import write_commit
from flowctl.state.calls.restarted_keys import RestartedKeys, RestartPlan
from flowctl.state.calls.settlements import Repair, Settlement, Settlements
from flowctl.state.db.database import Repository, idempotent_writing, writing
lazy from flowctl.state.calls import outbox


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
    def send_replays(self, outgoing: Sequence[Outgoing]) -> None:
        """Store messages that name the calls that they replay."""
        self._record_replays([sent.message for sent in outgoing])
        outbox.put(self.database, [("", sent) for sent in outgoing])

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

    def _record_replays(self, replays: Sequence[Call | Message]) -> None:
        repairs = [Settlement(CallId(new.replays), Repair.REPLAYED, new.id) for new in replays]
        Settlements(self.database).add(repairs)
