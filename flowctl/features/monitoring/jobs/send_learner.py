"""Learns from the events of workers which socket sends to which and how often, for the graph.

No recipe declares that the function of `receive` calls `price.send()`. The call of `price` shows
it: it has a parent, but came over no plug. So the pair (`receive`, `price`) is stored. Steps of
compositions report these pairs themselves (`planning/canvas_links.py`), as do the calls that start
separate runs. The body of a chord of Celery follows from all parts of that chord.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Set
from datetime import datetime

from flowctl.model.calls.call_events import Attempt
from flowctl.model.calls.call_totals import OUTCOMES
from flowctl.model.cluster.charts import sent_metric
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control

REMEMBERED = 35 * 86400
"""Seconds after its latest send for which a pair is drawn; monthly tasks stay in the graph."""
_REFRESHED = 3600
"""Seconds after which the time of a pair is written again."""
_MOST_CHORDS = 10_000
"""The number of the latest chords whose parts are kept."""
Place = tuple[str, str]
"""A network and a socket."""
_Pair = tuple[Place, Place]


class SendLearner:
    """The pairs of sockets, while this scheduler leads."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._sends = _StoredPairs(control, is_catch=False)
        self._catches = _StoredPairs(control, is_catch=True)
        self._has_run = False
        self._senders: dict[str, Place] = {}
        """Network and socket of the calls with outputs since the last run.

        This saves most look-ups.
        """
        self._sent = Counter[tuple[str, Place]]()
        """The calls since the last run, by their parent and their place."""
        self._unresolved = Counter[tuple[str, Place]]()
        """Those of the run before whose parent was not recorded yet."""
        self._parts: dict[str, Counter[Place]] = {}
        """The parts of each chord, by its ID; once it is complete, by the call that joins it."""

    def count(self, network: str, attempts: Iterable[Attempt]) -> None:
        """Note the calls of a commit."""
        for attempt in attempts:
            place = network, attempt.socket
            if attempt.outputs:
                self._senders[attempt.call] = place
            for link in attempt.links:
                pairs = self._catches if link.is_catch else self._sends
                pairs.noted[place, (network, link.target)] += link.calls
            if attempt.part_of:
                self._parts.setdefault(attempt.part_of, Counter())[place] += 1
            if attempt.joins:
                self._parts[attempt.call] = self._parts.pop(attempt.joins, Counter())
            elif _is_sent(attempt):
                self._sent[attempt.parent, place] += 1

    def run(self, now: datetime, sockets: Iterable[Socket]) -> list[Sample]:
        """Store the pairs that were noted, and delete old ones and those of removed sockets.

        Return the calls of each pair since the last run.
        """
        self._resolve()
        is_first = not self._has_run
        self._has_run = True
        if self._sends.is_empty() and self._catches.is_empty():
            return []

        by_place: dict[Place, Socket] = {
            (socket.network, socket.name): socket for socket in sockets
        }
        counts = self._sends.store(now, by_place) + self._catches.store(now, by_place)
        if is_first:  # it has counted the whole time without a leader
            return []

        return [
            Sample(
                at=now,
                kind="queue",
                object=by_place[target].queue,
                metric=sent_metric(by_place[source].id),
                value=calls,
            )
            for (source, target), calls in counts.items()
        ]

    def _resolve(self) -> None:
        """Note the pairs of the sent calls whose senders are known."""
        new = self._sent
        senders = self._senders
        sent = new + self._unresolved
        if unknown := {parent for parent, _ in sent} - senders.keys():
            senders |= self._control.store.learned_sends.senders(unknown)

        self._sent = Counter()
        self._senders = {}
        self._unresolved = Counter({call: new[call] for call in new if call[0] not in senders})

        for (parent, place), calls in sent.items():
            if parent in self._parts:
                for part, values in self._parts[parent].items():
                    self._sends.noted[part, place] += values
            elif parent in senders:
                self._sends.noted[senders[parent], place] += calls

        for chord in list(self._parts)[:-_MOST_CHORDS]:
            del self._parts[chord]


def _is_sent(attempt: Attempt) -> bool:
    """Return whether a function has sent a call; only its last attempt shows if it is a step."""
    has_ended = attempt.status in OUTCOMES
    has_other_cause = attempt.is_step or attempt.plug or attempt.replays
    return has_ended and bool(attempt.parent) and not has_other_cause


class _StoredPairs:
    """The pairs that carry values, or those that carry failures to a `catch`."""

    def __init__(self, control: Control, *, is_catch: bool) -> None:
        self._store = control.store.learned_sends
        self._is_catch = is_catch
        self._times: dict[tuple[str, str], int] | None = None
        """When each pair of socket IDs was last written, in Unix time; None if it must be read."""
        self.noted = Counter[_Pair]()
        """The calls since the last `store`; a pair may have none."""

    def is_empty(self) -> bool:
        return not (self.noted or self._read())

    def store(self, now: datetime, sockets: Mapping[Place, Socket]) -> Counter[_Pair]:
        """Store the noted pairs whose sockets exist, and return them."""
        noted = Counter(
            {pair: calls for pair, calls in self.noted.items() if sockets.keys() >= {*pair}}
        )
        self.noted = Counter()
        pairs = [(sockets[source].id, sockets[target].id) for source, target in noted]
        self._write(int(now.timestamp()), pairs, {socket.id for socket in sockets.values()})
        return noted

    def _read(self) -> dict[tuple[str, str], int]:
        if self._times is None:
            self._times = self._store.read(is_catch=self._is_catch)
        return self._times

    def _write(self, at: int, pairs: Collection[tuple[str, str]], present: Set[str]) -> None:
        times = self._read()
        refreshed = {pair: at for pair in pairs if abs(at - times.get(pair, 0)) >= _REFRESHED}
        forgotten = [
            pair
            for pair, last in (times | refreshed).items()
            if at - last > REMEMBERED or not present >= {*pair}
        ]
        if refreshed or forgotten:
            self._times = None  # only the database knows what was written
            self._store.record(refreshed, forgotten, is_catch=self._is_catch)
