"""A limit holds back no call that it allows; `key_laws.py` has the upper bounds.

After each step, the law notes which calls are held. At rest, the ledger must give a reason for the whole time from then
to the start of each: a full partition, the rate of the partition, or a processor without a free executor.
"""

from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import TYPE_CHECKING

from flowctl.model.calls.held_calls import HeldQuery, HoldReason
from flowctl.model.states import CallStatus
from flowctl.services.waits import waits
from tests.simulation.functions import Attempt
from tests.simulation.graph import Node
from tests.simulation.key_laws import whole_calls
from tests.simulation.laws import Violation
from tests.simulation.trial import Observed, Trial

if TYPE_CHECKING:
    from tests.simulation.course import Runtime

Span = tuple[float, float]


class LimitLaws:
    def __init__(self, runtime: Runtime, trial: Trial) -> None:
        self._control = runtime.control
        self._trial = trial
        self._flow = flow = trial.flow
        self._slack = 0.2 if runtime.is_local else 2.5
        """Seconds that may lie between a free place and the start of the next function."""
        self._held_since: dict[tuple[str, int], float] = {}
        """By call and attempt."""
        can_stall = any(n.stalls for n in flow.nodes.values()) or any(s.expires for s in flow.sends)
        limited = [node for node in flow.nodes.values() if {"limit", "fair"} & node.keys.keys()]
        self._nodes = [
            n for n in limited if all(map(_is_in_ledger, self._sharing(n))) and not can_stall
        ]

    def _sharing(self, node: Node) -> list[Node]:
        """Return the sockets whose calls count for the limit of a socket."""
        if "name" not in node.keys.get("limit", {}):
            return [node]
        nodes = self._flow.nodes.values()
        return [n for n in nodes if "name" in n.keys.get("limit", {}) and n.network == node.network]

    def after_step(self) -> bool:
        if self._nodes and not self._trial.is_repaired:
            now = self._control.clock.now().timestamp()
            for held in waits.held_calls(self._control, HeldQuery()):
                key = held.message.id, held.message.attempt
                if held.reason in (HoldReason.LIMIT, HoldReason.FAIR):
                    self._held_since.setdefault(key, now)
                else:  # a message that an operation has returned passes its debounce again
                    self._held_since.pop(key, None)
        return False

    def at_rest(self, observed: Observed) -> Iterator[Violation]:
        # An attempt whose outcome was lost in a crash has kept its place until then.
        attempts = sorted([*observed.attempts, *self._trial.ledger.lost()], key=attrgetter("start"))
        for node in self._nodes:
            own = [attempt for attempt in observed.attempts if attempt.socket == node.name]
            for (call, _), since in self._held_since.items():
                if attempt := next((a for a in own if a.call == call and a.start >= since), None):
                    allowed = self._first_gap(since, self._reasons(node, attempt, attempts))
                    if (seconds := attempt.start - allowed) > self._slack:
                        detail = f"{node.name} <- {attempt.input}, for {seconds:.0f} s"
                        yield Violation("limit holds back a call that it allows", detail)

    def _first_gap(self, since: float, reasons: Iterable[Span]) -> float:
        for start, end in sorted(reasons):
            if start <= since + self._slack:
                since = max(since, end)
        return since

    def _reasons(self, node: Node, held: Attempt, attempts: list[Attempt]) -> Iterator[Span]:
        """Yield the times in which a call may wait."""
        yield from self._trial.outages
        nodes = self._flow.nodes
        sharing = self._sharing(node)
        earlier = [attempt for attempt in attempts if attempt.start < held.start]
        for processor in set(map(self._processor, sharing)):
            busy = [
                (a.start, a.end) for a in earlier if self._processor(nodes[a.socket]) == processor
            ]
            yield from _times_with(3 if processor[1] == "wide" else 1, busy)
        parts = [(a, _partition(nodes[a.socket], a)) for a in earlier if nodes[a.socket] in sharing]
        own = _partition(node, held)
        rivals = [attempt for attempt, part in parts if part == own or None in (part, own)]
        limit = node.keys.get("limit", {})
        if "rate" in limit:
            starts = [*(attempt.start for attempt in rivals), *self._cancelled_turns(sharing)]
            yield from ((start, start + self._trial.layout.durations["turn"]) for start in starts)
        if limit.get("concurrency") == 1:  # a call keeps this place while it waits for a retry
            calls = {attempt.call for attempt in rivals}
            yield from whole_calls([attempt for attempt in attempts if attempt.call in calls])
            yield from self._waits_for_cancelled_retries(rivals)
        elif "concurrency" in limit:
            yield from _times_with(limit["concurrency"], [(a.start, a.end) for a in rivals])

    def _waits_for_cancelled_retries(self, attempts: list[Attempt]) -> Iterator[Span]:
        """Yield the time from the last attempt of each cancelled call to its cancellation."""
        last_ends = {attempt.call: attempt.end for attempt in attempts}
        for call in self._trial.calls_with(CallStatus.CANCELLED):
            if call.id in last_ends and call.finished_at:
                yield last_ends[call.id], call.finished_at.timestamp()

    def _cancelled_turns(self, nodes: list[Node]) -> Iterator[float]:
        """Yield when workers received cancelled steps, which may have had their turn already."""
        steps = {node.name for node in nodes if node.is_step}
        for call in self._trial.calls_with(CallStatus.CANCELLED) if steps else ():
            if call.worker and call.received_at and self._trial.name_of(call.socket) in steps:
                yield call.received_at.timestamp()

    def _processor(self, node: Node) -> tuple[str, str]:
        return node.network, self._trial.layout.processor(self._flow, node)


def _is_in_ledger(node: Node) -> bool:
    """Return whether each call that takes a place of a socket writes a line at once."""
    return "covers" not in node.keys.get("limit", {}) and not (
        node.steps or node.is_checked or node.diverges or {"batch", "rate"} & node.keys.keys()
    )


def _partition(node: Node, attempt: Attempt) -> str | None:
    """Return None if the ledger does not show it, as for lists and joins."""
    return attempt.part if "by" in node.keys.get("limit", {}) else ""


def _times_with(count: int, spans: list[Span]) -> Iterator[Span]:
    """Yield the times that at least so many spans cover."""
    for at, _ in spans:
        ends = sorted(end for start, end in spans if start <= at <= end)
        if len(ends) >= count:
            yield at, ends[-count]
