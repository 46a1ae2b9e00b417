"""What the interpreter knows about one gather or join."""

from collections import defaultdict
from dataclasses import dataclass, field

from tests.simulation.descent import Call, Message, Step
from tests.simulation.graph import Node, Plug


@dataclass(eq=False)
class Collector:
    """A gather for one call of its generator, or a join for one fork or key."""

    node: Node
    scope: Step | None
    plug: Plug | None = None
    """That of a gather."""
    arrived: dict[str, list[Message]] = field(default_factory=lambda: defaultdict(list))
    verdicts: list[tuple[str, Call | None]] = field(default_factory=list)
    """For each lost call: wait, fail, omit, skip, stop or handled; and the call if it can be retried."""
    has_absences: bool = False
    """Whether a gather knows of a value that has ended, or of the end of a stream."""
    has_cancellation: bool = False
    """Whether a gather fails for a cancelled call; only that also fails the outer gathers that wait."""
    has_lost_value: bool = False
    """Whether a join lacks a value that nothing has stopped."""
    timed_out: int = 0
    """The number of values that have left the join of a fork, which is incomplete without them."""
    state: str = "open"
    """open, failed or ended."""

    def has(self, *verdicts: str) -> bool:
        return any(verdict in verdicts for verdict, _ in self.verdicts)

    def late(self) -> frozenset[object]:
        """Return the gathers and joins that wait for none of its values."""
        awaited = [call for verdict, call in self.verdicts if call and verdict in ("wait", "fail")]
        late = [item.late for item in (*self.messages(), *awaited)]
        if self.has_absences or len(awaited) < len(self.verdicts) or not late:
            return frozenset()
        return frozenset.intersection(*late)

    def messages(self) -> list[Message]:
        return [message for own in self.arrived.values() for message in own]
