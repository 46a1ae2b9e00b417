"""The choices that a cluster leaves to chance: the next message, the outcomes recorded first."""

from collections.abc import Mapping, Sequence
from random import Random

from agentd.local.memory_broker import Queued
from agentd.worker.commit.commits import Commit
from flowctl.model.addresses import QueueName


class DeliveryOrder:
    """Delivers by priority and then in the order of sending, and each message once."""

    def next_queue(
        self, first: Mapping[QueueName, Queued], _consumers: Mapping[QueueName, str]
    ) -> QueueName:
        """Return the queue to deliver from, given the next message and the processor of each."""
        return min(first, key=first.__getitem__)

    def is_interrupted(self) -> bool:
        """Return whether held calls, batches and commits get a turn while messages are queued."""
        return False

    def recorded_first(self, ended: Sequence[Commit]) -> list[Commit]:
        """Return the outcomes to record now, at least one; the other calls are still running."""
        return list(ended)

    def is_repeated(self) -> bool:
        """Return whether the message of a recorded call is delivered again."""
        return False


class DrawnOrder(DeliveryOrder):
    """Draws an order that a cluster could have; `repeats` is the share of duplicate messages."""

    def __init__(self, seed: int, repeats: float = 0.1) -> None:
        self._random = Random(seed)
        self._repeats = repeats
        self._interruptions = self._random.choice((0.1, 0.5, 0.9))
        self._speeds: dict[str, float] = {}

    def next_queue(
        self, first: Mapping[QueueName, Queued], consumers: Mapping[QueueName, str]
    ) -> QueueName:
        """Draw among each processor's queues of the highest priority; some are always slow."""
        ranks: dict[str, int] = {}
        for queue, queued in first.items():
            ranks[consumers[queue]] = min(queued.rank, ranks.get(consumers[queue], queued.rank))
        queues = sorted(
            name for name, queued in first.items() if queued.rank == ranks[consumers[name]]
        )
        for queue in queues:
            if queue not in self._speeds:
                self._speeds[queue] = self._random.choice((1.0, 10.0, 100.0))
        return self._random.choices(queues, [self._speeds[queue] for queue in queues])[0]

    def is_interrupted(self) -> bool:
        """Draw it."""
        return self._random.random() < self._interruptions

    def recorded_first(self, ended: Sequence[Commit]) -> list[Commit]:
        """Draw some outcomes; those of a processor that runs one call at a time stay in order."""
        chosen: list[Commit] = []
        running: set[str] = set()
        for commit in ended:
            processor = commit.call.route.processor
            is_serial = processor.spec.concurrency == 1 and not processor.spec.scale
            if self._random.random() < 0.5 and not (is_serial and processor.id in running):
                chosen.append(commit)
            else:
                running.add(processor.id)
        return chosen or [ended[0]]

    def is_repeated(self) -> bool:
        """Draw it."""
        return self._random.random() < self._repeats
