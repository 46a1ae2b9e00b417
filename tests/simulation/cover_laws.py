"""The law of a limit that covers compositions: no step or handler of one runs while an earlier one has the place."""

from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise

from flowctl.model.calls.calls import Call
from flowctl.services.control import Control
from tests.simulation import records
from tests.simulation.laws import Violation
from tests.simulation.trial import Trial


def violations(control: Control, trial: Trial) -> Iterator[Violation]:
    for node in trial.flow.nodes.values():
        if not node.keys.get("limit", {}).get("covers"):
            continue
        found = records.read_calls(control, trial)
        spans: dict[str, list[float]] = defaultdict(list)
        for attempt in trial.ledger.read():
            root = _outermost(found, attempt.call)
            if root and found.nodes.get(root.id) is node:
                spans[root.id] += (attempt.start, attempt.end)
        ordered = sorted((min(times), max(times)) for times in spans.values())
        if any(one[1] > other[0] for one, other in pairwise(ordered)):
            yield Violation("wrong limit: compositions overlap", node.name)


def _outermost(found: records.Records, call_id: str) -> Call | None:
    """Return the call of which a call is a step at any depth, or else itself."""
    call = found.calls.get(call_id)
    while call and (call.canvas or call.id not in found.nodes):
        call = found.calls.get(call.parent)
    return call
