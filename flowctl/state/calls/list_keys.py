"""Which call a value belongs to if its key is used both for lists and for single values.

The ID of a value in a list follows from its content (`portable/tasks/list_keys.py`). An equal value
that was sent alone with the key is the same work, in either order.

Release 0.9.0 derived the IDs of a list from the positions, and the first is that of a single send.
A value keeps such a call if it has its input. If a position has a call whose input the list lacks,
the value there may be that work in another encoding. It gets the ID of that call, and is refused.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import count

from flowctl.model.calls.keyed_inputs import KeyUse
from flowctl.model.ids import CallId, call_ids
from flowctl.state.calls.reused_keys import ReusedKeys
from flowctl.state.db.database import Repository, reading

_GAP = 100
"""So many successive positions without a call end a list; single ones may have been removed."""


class ListKeys(Repository):
    """The keys of lists."""

    @reading
    def first_ids(
        self, network: str, uses: Sequence[KeyUse], *, reads_inputs: bool = True
    ) -> list[CallId]:
        """Return the ID of the first call for each value.

        Unless the account `reads_inputs`, a value keeps a call by position only in that position.
        """
        singles = [use for use in uses if use.position is None]
        lists = defaultdict[tuple[str, str], list[KeyUse]](list)
        for use in uses:
            if use.position is not None:
                lists[use.scope, use.key].append(use)

        ids = self._of_singles(network, singles)
        for items in lists.values():
            ids |= self._of_list(network, items, reads_inputs=reads_inputs)
        return [ids[use] for use in uses]

    def _of_singles(self, network: str, uses: Sequence[KeyUse]) -> dict[KeyUse, CallId]:
        keys = ReusedKeys(self.database)
        listed = keys.used(network, [use.item_id for use in uses])
        alone = keys.used(network, [use.single_id for use in uses]) if listed else set()
        return {
            use: use.item_id
            if listed and use.item_id in listed and use.single_id not in alone
            else use.single_id
            for use in uses
        }

    def _of_list(
        self, network: str, items: Sequence[KeyUse], *, reads_inputs: bool
    ) -> dict[KeyUse, CallId]:
        ids = {item: item.item_id for item in items}
        earlier = dict(self.positions(network, items[0]))
        if not earlier:
            return ids

        keys = ReusedKeys(self.database)
        latest = keys.present(network, list(earlier.values()))
        inputs = keys.recorded_inputs(network, list(latest.values())) if reads_inputs else {}
        by_content = defaultdict[str, list[CallId]](list)
        for first in earlier.values():
            if given := inputs.get(latest[first]):
                by_content[given._replace(marks=None).digest].append(first)

        listed = keys.used(network, list(ids.values()))
        unmatched = [item for item in items if ids[item] not in listed]
        for item in unmatched:
            equal = by_content[item.input._replace(marks=None).digest]
            if item.occurrence < len(equal):
                ids[item] = equal[item.occurrence]

        taken = set(ids.values())
        for item in unmatched:
            in_place = earlier.get(item.position or 0)
            if in_place and in_place not in taken and ids[item] == item.item_id:
                ids[item] = in_place
        return ids

    def positions(self, network: str, item: KeyUse) -> Iterator[tuple[int, CallId]]:
        """Yield the positions of a key that have calls, with the first IDs of these."""
        keys = ReusedKeys(self.database)
        for start in count(0, _GAP):
            ids = call_ids(item.scope, item.key, range(start, start + _GAP))
            if not (used := keys.used(network, ids)):
                return
            yield from ((start + index, id_) for index, id_ in enumerate(ids) if id_ in used)
