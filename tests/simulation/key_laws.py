"""The laws for keys that change when a call runs: limits, order, lengths, delays, expiry, overlap and tags.

They read the ledger up to the first rest, since a retry by hand is exempt from several.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from itertools import combinations, pairwise

from tests.simulation import values
from tests.simulation.functions import Attempt
from tests.simulation.graph import Node
from tests.simulation.laws import Violation
from tests.simulation.trial import Observed, Trial

SCHEDULE_PERIODS = 3.5
"""How long a schedule runs."""
_RANKS = {"high": 0, "normal": 1, "low": 2}


class KeyLaws:
    def __init__(
        self,
        trial: Trial,
        observed: Observed,
        *,
        is_local: bool,
        ended: Container[tuple[str, str]] = (),
    ) -> None:
        """`ended` has the socket and input of the calls that may have been ended before their last retry."""
        self._ended = ended
        self._trial = trial
        self._flow = trial.flow
        self._observed = observed
        self._attempts = observed.attempts
        self._seconds = trial.layout.durations
        self._is_local = is_local
        self._slack = 0.2 if is_local else 2.5
        """Seconds that may lie between the admission of a call and the start of its function."""

    def violations(self) -> Iterator[Violation]:
        for node in self._flow.nodes.values():
            yield from self._limit(node)
            yield from self._canvas_limit(node)
            yield from self._debounce(node)
            yield from self._socket(node)
            yield from self._plug(node)
        yield from self._concurrency()
        yield from self._sends()
        yield from self._order()
        yield from self._overlap()

    def _of(self, name: str) -> list[Attempt]:
        return [attempt for attempt in self._attempts if attempt.socket == name]

    def _is_too_fast(self, attempts: list[Attempt], burst: int = 1, per_turn: int = 1) -> bool:
        """Return whether more than `per_turn` calls start in each turn, after `burst` at once."""
        starts = enumerate(sorted(attempt.start for attempt in attempts))
        interval = self._seconds["turn"] / per_turn
        # A rate counts a value when it enters its batch, and the ledger when that batch starts.
        batches = [self._flow.nodes[attempt.socket].keys.get("batch") for attempt in attempts]
        # The end of that wait is a further event that can be late.
        waits = (self._seconds[batch["wait"]] + self._slack for batch in batches if batch)
        wait = max(waits, default=0)
        return any(
            late - early < (last - first + 1 - burst) * interval - wait - self._slack
            for (first, early), (last, late) in combinations(starts, 2)
        )

    def _exceeds_rate(self, node: Node) -> bool:
        attempts = self._of(node.name)
        if not (cluster := self._flow.cluster):
            return self._is_too_fast(attempts)
        per_turn = cluster.workers if node.keys["rate"].get("scope") == "worker" else 1
        return self._is_too_fast(attempts, per_turn, per_turn)

    def _limit(self, node: Node) -> Iterator[Violation]:
        if not (limit := node.keys.get("limit")):
            return
        partitions: dict[str | None, list[Attempt]] = defaultdict(list)
        for other in self._flow.nodes.values():
            own = other.keys.get("limit", {})
            is_shared = "name" in limit and "name" in own and other.network == node.network
            if other is node or is_shared:
                for attempt in self._of(other.name):
                    partitions[attempt.part if "by" in own else ""].append(attempt)
        for part, attempts in partitions.items():
            if part is None:  # the ledger does not show the fields of lists and joins
                continue
            if "rate" in limit and self._is_too_fast(attempts):
                yield Violation("limit exceeded", f"the rate of {node.name} for {part!r}")
            most = limit.get("concurrency")
            spans = whole_calls(attempts) if most == 1 else [(a.start, a.end) for a in attempts]
            if most and _most_at_once(spans) > most:
                yield Violation("limit exceeded", f"the concurrency of {node.name} for {part!r}")

    def _canvas_limit(self, node: Node) -> Iterator[Violation]:
        limit = node.keys.get("limit", {})
        if node.kind != "pipeline" or limit.get("concurrency") != 1 or "by" in limit:
            return
        steps = [attempt for attempt in self._attempts if attempt.socket in node.steps]
        if not any("broken" in self._flow.nodes[name].failures for name in node.steps):
            order = [a.socket for a in sorted(steps, key=lambda a: a.start) if a.succeeded]
            if order != list(node.steps) * (len(order) // len(node.steps)):
                yield Violation("limit exceeded", f"canvases of {node.name} overlap: {order}")

    def _debounce(self, node: Node) -> Iterator[Violation]:
        """One call of a partition starts in each wait. Of calls that were sent together, it is the last."""
        flow = self._flow
        if "debounce" not in node.keys or not self._is_local:
            return
        is_step = any(node.name in caller.called for caller in flow.nodes.values())
        if is_step or any(plug.gather for plug in flow.reach(flow.leaving(node.name))):
            return  # it does not apply to all calls
        by = node.keys["debounce"].get("by")
        firsts = {attempt.call: attempt for attempt in reversed(self._of(node.name))}
        lasts = {attempt.call: attempt for attempt in self._of(node.name)}
        for one, other in combinations(firsts.values(), 2):
            are_rivals = not by or (by == "part" and one.part and one.part == other.part)
            is_soon = abs(one.start - other.start) < self._seconds["quiet"] / 2
            if are_rivals and is_soon:
                yield Violation("debounced calls run together", node.name)
            older, newer = sorted((one, other), key=lambda first: first.start)
            if are_rivals and lasts[older.call].start > newer.start:
                yield Violation("a retry follows a newer debounced call", node.name)
        sends = zip(flow.sends, self._trial.runs, strict=False)
        own = [(send, run) for send, run in sends if send.target == node.name]
        if "queue" in node.keys or any(send.is_delayed or send.expires for send, _ in own):
            return
        for (early, run), (late, _) in combinations(own, 2):
            fields = {values.field_of(values.first_value(s.number), by) for s in (early, late)}
            if len(fields) == 1 and run in firsts:
                yield Violation("superseded call runs", f"{node.name} <- {firsts[run].input}")

    def _socket(self, node: Node) -> Iterator[Violation]:
        attempts = self._of(node.name)
        if any(a.batch > node.keys.get("batch", {}).get("size", 1) for a in attempts):
            yield Violation("batch too large", node.name)
        is_rated = "rate" in node.keys and "batch" not in node.keys
        if is_rated and self._exceeds_rate(node):
            yield Violation("rate exceeded", node.name)
        most = node.keys.get("retry", {}).get("max", 0) + 1
        for call in {attempt.call for attempt in attempts}:
            own = [attempt for attempt in attempts if attempt.call == call]
            has_ended = own[-1].succeeded or (node.name, own[-1].input) in self._ended
            if len(own) > most or (len(own) < most and not has_ended):
                yield Violation("number of attempts", f"{node.name}: {len(own)} of {most}")
            pauses = [b.start - a.end for a, b in pairwise(own)]
            is_early = any(pause < self._seconds["backoff"] * 0.99 for pause in pauses)
            if is_early and call not in self._trial.released_retries:
                yield Violation("retry before its backoff", node.name)
        if "tags" in node.keys and not self._trial.has_forgotten_records:
            yield from self._tags(node, attempts)

    def _tags(self, node: Node, attempts: list[Attempt]) -> Iterator[Violation]:
        for attempt in attempts:
            tag = f"{node.name}={attempt.part}"
            if attempt.part and tag not in self._observed.tags[attempt.run]:
                yield Violation("missing tag", tag)

    def _plug(self, node: Node) -> Iterator[Violation]:
        """Check the delay and the limits of the only plug into a socket."""
        entering = self._flow.entering(node.name)
        if len(entering) != 1 or entering[0].gather:
            return
        (plug,) = entering
        queue, delay = plug.keys.get("queue", {}), plug.keys.get("delay", {})
        # The rounds of a loop are held too, but do not come over the plug.
        if (length := queue.get("max_length")) and not node.loop:
            # One more may have left the queue. A worker stores up to `length` calls of each priority at once.
            priorities = {send.priority or "normal" for send in self._flow.sends}
            most = length + 1 if self._is_local else (1 + len(priorities)) * length
            if (held := self._trial.most_held[node.name]) > most:
                yield Violation("length exceeded", f"{held} at {node.name}")
        for attempt in self._of(node.name):
            senders = [a for a in self._of(plug.source) if attempt.input in a.outputs]
            if not senders:
                continue
            is_fixed = bool(delay) and "until" not in delay
            # A stream passes values on although a crash loses its outcome.
            lost = [a for a in self._trial.ledger.lost() if attempt.input in a.outputs]
            sent_at = min(sender.start for sender in (*senders, *lost))
            if is_fixed and attempt.start - sent_at < self._seconds["delay"] * 0.99:
                yield Violation("call before its delay", node.name)
            # Back-pressure, and on a cluster a worker that has fetched it, keep a message outside of the queue.
            can_expire = "ttl" in queue and "max_length" not in queue and self._is_local
            if can_expire and attempt.start - senders[-1].end > self._seconds["life"] + self._slack:
                yield Violation("call after its expiry", f"the ttl of the plug into {node.name}")

    def _concurrency(self) -> Iterator[Violation]:
        spans: dict[tuple[str, str], list[tuple[float, float]]] = defaultdict(list)
        for attempt in self._attempts:
            node = self._flow.nodes[attempt.socket]
            if node.kind in ("task", "listing"):
                spans[node.network, node.processor].append((attempt.start, attempt.end))
        for (_, processor), own in spans.items():
            if _most_at_once(own) > (3 if processor == "wide" else self._flow.workers):
                yield Violation("concurrency exceeded", processor)

    def _first_attempts(self) -> list[Attempt | None]:
        """Return that of each send."""
        return [
            next((a for a in self._attempts if a.call == run), None) for run in self._trial.runs
        ]

    def _sends(self) -> Iterator[Violation]:
        trial = self._trial
        for send, at, first in zip(
            self._flow.sends, trial.sent_at, self._first_attempts(), strict=False
        ):
            if first and send.expires and first.start - at > self._seconds["life"] + self._slack:
                yield Violation("call after its expiry", f"`expires` at {send.target}")
            if first and send.is_delayed and first.start - at < self._seconds["delay"] * 0.99:
                yield Violation("call before its delay", send.target)

    def _order(self) -> Iterator[Violation]:
        """Sends to one socket start by priority, and in their order within a partition of concurrency 1."""
        sends = zip(self._flow.sends, self._first_attempts(), strict=False)
        started = [(send, first) for send, first in sends if first and not send.is_delayed]
        for (early, one), (late, other) in combinations(started, 2):
            keys = self._flow.nodes[early.target].keys
            if early.target != late.target or {"debounce", "batch"} & keys.keys():
                continue
            limit = keys.get("limit", {})
            ranks = [_RANKS[s.priority or keys.get("priority", "normal")] for s in (early, late)]
            is_serial = limit.get("concurrency") == 1 and (
                "by" not in limit or one.part == other.part
            )
            if is_serial and early.priority == late.priority and other.start < one.start:
                yield Violation("order of a partition", early.target)
            # Only a local run has all sends in its queue before the first call.
            is_ranked = (
                self._is_local and ranks[0] != ranks[1] and not {"limit", "fair"} & keys.keys()
            )
            if is_ranked and (ranks[0] < ranks[1]) != (one.start < other.start):
                yield Violation("order of priorities", early.target)

    def _overlap(self) -> Iterator[Violation]:
        if not (node := self._flow.scheduled):
            return
        runs = list(dict.fromkeys(attempt.run for attempt in self._of(node.name)))
        if node.keys.get("paused") and runs:
            yield Violation("run of a paused schedule", node.name)
        if node.keys.get("paused"):
            return
        if node.keys["overlap"] == "allow":
            if self._is_local and not int(SCHEDULE_PERIODS) <= len(runs) <= SCHEDULE_PERIODS + 1:
                yield Violation("number of scheduled runs", str(len(runs)))
            return
        has_joins = any(
            "join" in other.keys or len(other.parameters) > 1 for other in self._flow.nodes.values()
        )  # their values do not prolong a run
        own = [[attempt for attempt in self._attempts if attempt.run == run] for run in runs]
        if not has_joins and _most_at_once((a[0].start, a[-1].end) for a in own) > 1:
            yield Violation("scheduled runs overlap", node.keys["overlap"])


def whole_calls(attempts: list[Attempt]) -> list[tuple[float, float]]:
    """Return the time from the first attempt of each call to its last."""
    starts = {attempt.call: attempt.start for attempt in reversed(attempts)}
    ends = {attempt.call: attempt.end for attempt in attempts}
    return [(starts[call], ends[call]) for call in starts]


def _most_at_once(spans: Iterable[tuple[float, float]]) -> int:
    found = list(spans)
    return max((sum(start <= at < end for start, end in found) for at, _ in found), default=0)
