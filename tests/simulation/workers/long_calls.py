"""Calls that outlast the times at which a worker records, claims or interrupts them, and their laws.

- A long call has a lease until it ends. After `claim_after`, the broker no longer holds its message.
- A timeout interrupts a call when it has run for so long, and not before. Its retry is short, so the interpreter's result holds.
"""

from collections.abc import Sequence
from random import Random

from agentd.runtime.interrupts import GRACE
from agentd.worker.call.active_call import ActiveCall
from flowctl.services.control import Control
from tests.simulation.graph import Cluster, Flow, LongCall, Node
from tests.simulation.laws import Violation
from tests.simulation.recipes import SIMULATED
from tests.simulation.trial import Trial
from tests.simulation.workers.servers import Servers
from tests.simulation.workers.stepping import Threads

_SECONDS = {2.0: (8.0, 8.0, 80.0), Cluster.claim_after: (8.0, 80.0, 330.0, 330.0)}
"""The durations for each `claim_after`; 80 seconds outlast a lease."""
_TIMEOUT = SIMULATED["life"]
_REACTION = 5.0
"""Seconds within which a worker has acted on the age of a call."""


def with_long_calls(flow: Flow) -> Flow:
    """Change a flow that has a `cluster`, and return it."""
    random = Random(f"long calls/{flow.seed}")
    cluster = flow.cluster
    cluster.claim_after = random.choice(list(_SECONDS))
    nodes = [node for node in flow.nodes.values() if node.kind in ("task", "generator")]
    for node in random.sample(nodes, min(len(nodes), random.randint(1, 3))):
        seconds = random.choice(_SECONDS[cluster.claim_after])
        cluster.long_calls.append(LongCall(node.name, random.choice((0, 0, 0, 1, 2)), seconds))
        if _can_time_out(node) and random.random() < 0.5:
            node.keys |= {"timeout": "life", "retry": {"max": 1, "backoff": "backoff"}}
    return flow


def _can_time_out(node: Node) -> bool:
    """Return whether a retry changes nothing else. In an executor with several calls, a timeout may repeat the others."""
    has_rules = node.failures or node.commits or node.role or node.processor == "wide"
    return not (has_rules or {"retry", "batch", "stream", "at_most_once"} & node.keys.keys())


class LongCalls:
    """Follows the long calls of a flow while they run."""

    trial: Trial
    """Set when the flow begins."""

    def __init__(self, control: Control, threads: Threads, servers: Servers) -> None:
        self.claims = 0
        """The number of calls that were claimed when they ended."""
        self.timeouts = 0
        self.violations: list[Violation] = []
        self._control = control
        self._threads = threads
        self._servers = servers
        self._outage_end = 0.0
        servers.database.on_down.append(self._note_outage)
        servers.broker.on_down.append(self._note_outage)

    def _note_outage(self, seconds: float) -> None:
        self._outage_end = max(self._outage_end, self._threads.clock.seconds + seconds)

    def begin(self, seconds: float) -> list[float]:
        """Return the ages of a call at which the clock must stop for its worker, which polls."""
        if seconds > SIMULATED["life"]:  # messages behind it may expire
            now = self._control.clock.now().timestamp()
            self.trial.outages.append((now, now + seconds))

        claim_after = self.trial.flow.cluster.claim_after
        ages = (claim_after, _TIMEOUT, self._threads.random.uniform(0, seconds))
        return sorted(age for age in ages if age < seconds)

    def stop_by(self) -> None:
        """Let the next crash or outage meet some of the long calls, which make few moves of their own."""
        threads = self._threads
        threads.note_move()
        chance = threads.random.random()
        if chance < 0.25 and threads.crashes:
            threads.crashes[0] = 0
        elif chance > 0.7:
            self._servers.hasten()

    def end(self, calls: Sequence[ActiveCall]) -> None:
        """Check calls whose function is about to return."""
        now = self._threads.clock.seconds
        for call in calls:
            age = now - call.started
            if "timeout" in self._node(call).keys and age > _TIMEOUT + GRACE + _REACTION:
                self._fail("call outlasts its timeout", call)

            # The worker may have been unable to write, or have received the message again.
            if self._outage_end + _REACTION > call.started:
                continue

            if not self._control.store.traffic.owners.is_attended(call.message.id):
                self._fail("long call has no lease", call)
            if call.tags and age > self.trial.flow.cluster.claim_after + _REACTION:
                self._fail("long call is not claimed", call)
            self.claims += call.was_claimed

    def time_out(self, call: ActiveCall) -> None:
        """Take the attempt that a timeout interrupts out of the ledger."""
        self.timeouts += 1
        age = self._threads.clock.seconds - call.started
        if not _TIMEOUT <= age < _TIMEOUT + _REACTION:
            self._fail("timeout at the wrong time", call)

        now = self._control.clock.now().timestamp()
        self.trial.ledger.lose(call.message.id, now - age - _REACTION, killed_at=now)
        self.trial.outages.append((now, now + GRACE + SIMULATED["backoff"] + _REACTION))

    def cut_short(self, call_ids: Sequence[str]) -> None:
        """Correct the ledger, which has the time at which these calls would have ended."""
        self.trial.ledger.cut_short(call_ids, self._control.clock.now().timestamp())

    def _node(self, call: ActiveCall) -> Node:
        return self.trial.flow.nodes[call.route.socket.name.rpartition(".")[2]]

    def _fail(self, law: str, call: ActiveCall) -> None:
        age = self._threads.clock.seconds - call.started
        self.violations.append(Violation(law, f"{call.route.socket.name} after {age:.0f} s"))
