"""Sums of slots, memory and GPUs, to compare what executors need with what an agent offers."""

from msgspec import Struct

from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.reservations import Reservation


class Amounts(Struct):
    """Slots, memory and GPUs that an agent has left; negative if it offers less than is used."""

    slots: int = 0
    memory: int = 0
    gpus: int = 0

    @classmethod
    def from_agent(cls, agent: Agent) -> Amounts:
        """Return everything that an agent offers."""
        offer = agent.resources.offer
        return cls(agent.slots, offer.memory, offer.gpus)

    def take(self, needs: Reservation, executors: int) -> None:
        """Subtract what so many executors need; a negative number gives it back."""
        self.slots -= executors
        self.memory -= executors * needs.memory
        self.gpus -= executors * needs.gpu

    def fits(self, needs: Reservation) -> int:
        """Return how many executors with these needs fit in."""
        count = self.slots
        if needs.memory:
            count = min(count, self.memory // needs.memory)
        if needs.gpu:
            count = min(count, self.gpus // needs.gpu)
        return max(0, count)

    def excess(self, needs: Reservation) -> int:
        """Return how many executors with these needs must end to get within the offer.

        >>> Amounts(1, -5, 0).excess(Reservation(memory=2)), Amounts(1, -5, 0).excess(Reservation())
        (3, 0)
        """
        count = -self.slots
        if needs.memory:
            count = max(count, -(self.memory // needs.memory))
        if needs.gpu:
            count = max(count, -(self.gpus // needs.gpu))
        return max(0, count)

    def is_exceeded(self) -> bool:
        """Return whether more is used than offered."""
        return self.slots < 0 or self.memory < 0 or self.gpus < 0
