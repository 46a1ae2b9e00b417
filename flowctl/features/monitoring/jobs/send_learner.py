"""Learns from the events of workers which socket sends to which, for the graph.

No recipe declares that the function of `receive` calls `price.send()`. The call of `price` shows
it: it has a parent, but came over no plug. So the *pair* (`receive`, `price`) is stored. The
*links* of a composition, each a socket and one that follows it, are stored as pairs too. So
are those to the first calls of separate runs, which have no parent.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from flowctl.model.calls.call_events import Attempt
from flowctl.model.calls.call_totals import OUTCOMES
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control

REMEMBERED = 35 * 86400
"""Seconds after its latest send for which a pair is drawn; monthly tasks stay in the graph."""
_REFRESHED = 3600
"""Seconds after which the time of a pair is written again."""
Place = tuple[str, str]
"""A network and a socket."""


class SendLearner:
    """The pairs of sockets, while this scheduler leads."""

    def __init__(self, control: Control) -> None:
        self._store = control.store.learned_sends
        self._stored: dict[tuple[str, str], int] | None = None
        """When each pair of socket IDs was last written, in Unix time; None if it must be read."""
        self._senders: dict[str, Place] = {}
        """Network and socket of the calls with outputs since the last run.

        This saves most look-ups.
        """
        self._sent: set[tuple[str, str, str]] = set()
        """Parent, network and socket of the calls since the last run."""
        self._unresolved: set[tuple[str, str, str]] = set()
        """Those of the run before whose parent was not recorded yet."""
        self._linked: set[tuple[Place, Place]] = set()
        """The links of the compositions since the last run."""

    def count(self, network: str, attempts: Iterable[Attempt]) -> None:
        """Note the calls of a commit."""
        for attempt in attempts:
            if attempt.outputs:
                self._senders[attempt.call] = network, attempt.socket
            self._linked.update(((network, one), (network, two)) for one, two in attempt.links)
            # Only its last attempt shows whether a call is a step.
            is_sent = attempt.status in OUTCOMES and not attempt.is_step
            if is_sent and attempt.parent and not attempt.plug and not attempt.replays:
                self._sent.add((attempt.parent, network, attempt.socket))

    def run(self, now: datetime, sockets: Iterable[Socket]) -> None:
        """Store the pairs that were noted, and delete old ones and those of removed sockets."""
        if self._stored is None:
            self._stored = self._store.read()
        if not (self._stored or self._sent or self._unresolved or self._linked):
            self._senders = {}
            return
        ids = {(socket.network, socket.name): socket.id for socket in sockets}
        at = int(now.timestamp())
        stored = self._stored
        present = set(ids.values())
        noted = self._resolve() | self._linked
        self._linked = set()
        pairs = {(ids[a], ids[b]) for a, b in noted if a in ids and b in ids}
        refreshed = {pair: at for pair in pairs if abs(at - stored.get(pair, 0)) >= _REFRESHED}
        forgotten = [
            pair
            for pair, last in (stored | refreshed).items()
            if at - last > REMEMBERED or not present.issuperset(pair)
        ]
        if refreshed or forgotten:
            self._stored = None  # only the database knows what was written
            self._store.record(refreshed, forgotten)

    def _resolve(self) -> set[tuple[Place, Place]]:
        """Remove the noted calls, and return the sockets of their senders and their own."""
        new = self._sent
        senders = self._senders
        sent = new | self._unresolved
        senders |= self._store.senders({parent for parent, _, _ in sent} - senders.keys())
        self._sent = set()
        self._senders = {}
        self._unresolved = {call for call in new if call[0] not in senders}
        return {(senders[parent], (net, name)) for parent, net, name in sent if parent in senders}
