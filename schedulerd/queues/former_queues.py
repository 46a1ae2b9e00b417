"""Notes when the messages of 0.6.0 have left their queues, so that no run awaits a lost one.

`flowctl/state/calls/former_records.py` explains this. A queue was drained at a time if it was
empty then and still is at the next check: meanwhile, workers have recorded what they had taken.
"""

from collections.abc import Sequence

from flowctl.model.addresses import QueueName
from flowctl.services.control import Control
from flowctl.services.queues import backlog

INTERVAL = 30.0
"""Seconds between checks."""


class DrainWatch:
    """Checks the queues that 0.6.0 has used, in one term."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._empty: dict[QueueName, list[tuple[str, str]]] = {}
        """The queues that were empty at the last check, with the calls that had rows for them."""
        self._empty_at = control.clock.now()

    def check(self) -> int:
        """Note the empty queues that were so at the last check, too; return their number."""
        stored = self._control.store.traffic.former_queues
        names = stored.update()
        now = self._control.clock.now()
        empty = self._find_empty(names) if names else []
        if drained := [name for name in empty if name in self._empty]:
            left = [call for name in drained for call in self._empty[name]]
            stored.note_drained(drained, self._empty_at, left)
        rows = stored.left_rows(empty) if empty else {}
        self._empty = {name: rows.get(name, []) for name in empty}
        self._empty_at = now
        return len(drained)

    def _find_empty(self, names: Sequence[QueueName]) -> list[QueueName]:
        """Return the queues without any message, under their former and their present names."""
        store = self._control.store
        history = store.renaming.history()
        present = {name: history.present(name) for name in names}
        places = {*present, *present.values()}
        # The outbox first, in the order in which a message moves.
        busy = store.traffic.outbox.busy_queues(places)
        depths = backlog.depths(self._control, sorted(places))
        busy |= {name for name, depth in depths.items() if depth.total}
        return [name for name in names if busy.isdisjoint((name, present[name]))]
