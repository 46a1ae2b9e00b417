"""Finds the fewest executors that must leave their agents, so that one more fits.

An executor moves only to an agent that has room for it at that moment, and at most once. If no
agent has, the search makes room for that executor first, which gives a chain of moves.

The search is depth-first, with a growing limit on the number of departures. Its estimates are exact
if only slots are lacking, so it then never turns back. With memory and GPUs it is a packing
problem, and the search gives up after a bounded amount of work.
"""

import heapq
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import ceil, inf
from typing import NamedTuple

from flowctl.model.cluster.fleet import Deployment
from flowctl.model.networks.reservations import Reservation
from flowctl.planning.amounts import Amounts

_MOST_DEPARTURES = 64
"""Executors that may leave their agents for one other."""
_DETOURS = 6
"""Departures by which a result may exceed the estimate."""
_MOST_TARGETS = 4
"""Agents that are tried for one executor."""
_WORK_PER_LIMIT = 4000
"""The work after which the search tries the next limit."""
_WORK_OF_ESTIMATE = 10


class Kind(NamedTuple):
    """What decides where an executor fits."""

    agents: frozenset[str]
    needs: Reservation


@dataclass(slots=True)
class Resident:
    """The executors of a deployment that may leave its agent."""

    deployment: Deployment
    kind: Kind
    """Its `agents` are empty if the executors can only end."""
    executors: int
    busy: int
    """Those of `executors` that run a call."""
    is_copy: bool
    has_files: bool = False
    """Whether it would leave files or state on the host."""

    @property
    def harm(self) -> tuple[bool, bool]:
        """The least leaves first: executors without files, and then idle ones."""
        return self.has_files, self.executors <= self.busy

    @property
    def rank(self) -> tuple[tuple[bool, bool], bool, int]:
        """After `harm`, the executors of copies leave first, and then those of large workers."""
        return self.harm, not self.is_copy, -self.executors


class Departure(NamedTuple):
    """One executor that leaves its agent."""

    source: Deployment
    target: str
    """Its new agent; empty if it ends."""


class _Estimate(NamedTuple):
    """The effort of making room on an agent; the least is tried first."""

    departures: float
    harm: tuple[bool, bool]
    used_slots: int
    agent: str


class RoomSearch:
    """The agents as they will be after all departures that were found so far.

    Both arguments are changed by the search.
    """

    def __init__(
        self, left: Mapping[str, Amounts], residents: Mapping[str, Sequence[Resident]]
    ) -> None:
        self._left = left
        self._residents = residents
        self._kinds = {resident.kind for group in residents.values() for resident in group}
        self._ends_copies = False
        self._prices: dict[Kind, int] = {}
        """For each kind that can move, the least departures by which one executor leaves."""
        self._estimates: dict[str, dict[Reservation, _Estimate]] = {name: {} for name in left}
        self._departures: list[Departure] = []
        self._allowed = 0
        """Further departures that the present limit allows."""
        self._work_limit = 0
        self.work = 0
        """A measure of the time spent: 1 for each look at an agent."""

    def place(self, kind: Kind, *, ends_copies: bool) -> tuple[str, list[Departure]] | None:
        """Take the room for one executor; return its agent, and the departures in their order.

        With `ends_copies`, executors of copies end instead of moving.
        """
        self._update_prices(ends_copies=ends_copies)
        least = min(self._ranked(kind), default=None)
        if least is None:
            return None

        first = int(least.departures)
        for limit in range(first, min(first + _DETOURS, _MOST_DEPARTURES) + 1):
            self._departures = []
            self._allowed = limit
            self._work_limit = self.work + _WORK_PER_LIMIT + limit * len(self._left)

            # The abandoned generators leave all agents as they are after the departures.
            for agent in self._rooms(kind):
                self.take(agent, kind.needs, 1)
                return agent, self._departures

        return None

    def take(self, agent: str, needs: Reservation, executors: int) -> None:
        """Take the room for executors on an agent; a negative number gives it back."""
        self._left[agent].take(needs, executors)
        self._estimates[agent].clear()

    def _rooms(self, kind: Kind, source: str = "") -> Iterator[str]:
        """Yield an agent with room for each way to make some, and undo that way afterwards."""
        others = (estimate for estimate in self._ranked(kind) if estimate.agent != source)
        for estimate in heapq.nsmallest(_MOST_TARGETS, others):
            if estimate.departures <= self._allowed and self.work <= self._work_limit:
                yield from self._vacate(estimate.agent, kind.needs)

    def _vacate(self, agent: str, needs: Reservation) -> Iterator[str]:
        """Yield the agent for each way to make room on it."""
        if self._left[agent].fits(needs):
            yield agent
            return

        for resident in self._first_of_each_kind(agent, needs):
            resident.executors -= 1
            self._allowed -= 1

            self.take(agent, resident.kind.needs, -1)
            is_promising = self._estimate(agent, needs).departures <= self._allowed
            self.take(agent, resident.kind.needs, 1)

            if is_promising and self.work <= self._work_limit:
                for _ in self._depart(resident):
                    yield from self._vacate(agent, needs)

            resident.executors += 1
            self._allowed += 1
            self._estimates[agent].clear()

    def _depart(self, resident: Resident) -> Iterator[None]:
        """Yield after each way for one executor to leave, and undo that way afterwards."""
        source = resident.deployment
        for target in ("",) if self._ends(resident) else self._rooms(resident.kind, source.agent):
            self._transfer(resident, target, 1)
            self._departures.append(Departure(source, target))

            yield

            self._departures.pop()
            self._transfer(resident, target, -1)

    def _transfer(self, resident: Resident, target: str, executors: int) -> None:
        self.take(resident.deployment.agent, resident.kind.needs, -executors)
        if target:
            self.take(target, resident.kind.needs, executors)

    def _first_of_each_kind(self, agent: str, needs: Reservation) -> list[Resident]:
        """Return the residents that free something which is lacking, the cheapest first."""
        lacking = _lacking(self._left[agent], needs)
        useful = [
            resident
            for resident in self._leavers(agent)
            if any(lack > 0 < size for lack, size in zip(lacking, _sizes(resident), strict=True))
        ]
        useful.sort(key=lambda resident: (self._price(resident), resident.rank))

        first: dict[tuple[Kind, bool], Resident] = {}
        for resident in useful:
            first.setdefault((resident.kind, self._ends(resident)), resident)
        return list(first.values())

    # Estimates

    def _update_prices(self, *, ends_copies: bool) -> None:
        """Find the kinds that can move: at once, after one of those has made room, and so on."""
        before = self._prices, self._ends_copies
        self._ends_copies = ends_copies
        movable = {
            kind
            for kind in self._kinds
            if any(self._left[agent].fits(kind.needs) for agent in kind.agents)
        }
        self._prices = dict.fromkeys(movable, 1)

        price = 1
        while movable or price == 1:
            price += 1
            movable = {kind for kind in self._kinds - self._prices.keys() if self._may_fit(kind)}
            self._prices |= dict.fromkeys(movable, price)

        if (self._prices, ends_copies) != before:
            self._estimates = {name: {} for name in self._left}

    def _may_fit(self, kind: Kind) -> bool:
        """Return whether an agent would have room if all executors left that can."""
        if not (self._prices or self._ends_copies):
            return False

        for agent in kind.agents:
            self.work += _WORK_OF_ESTIMATE
            left = self._left[agent]
            emptied = Amounts(left.slots, left.memory, left.gpus)
            for resident in self._leavers(agent):
                emptied.take(resident.kind.needs, -resident.executors)

            if emptied.fits(kind.needs):
                return True

        return False

    def _ranked(self, kind: Kind) -> list[_Estimate]:
        """Return the estimates of the agents on which room may be made."""
        self.work += len(kind.agents)
        estimates = (self._estimate(agent, kind.needs) for agent in kind.agents)
        return [estimate for estimate in estimates if estimate.departures < inf]

    def _estimate(self, agent: str, needs: Reservation) -> _Estimate:
        if known := self._estimates[agent].get(needs):
            return known

        left = self._left[agent]
        leavers = [] if left.fits(needs) else self._leavers(agent)
        self.work += _WORK_OF_ESTIMATE if leavers else 1

        lacking = enumerate(_lacking(left, needs))
        prices = [
            self._least_price(leavers, resource, lack) for resource, lack in lacking if lack > 0
        ]
        departures = max(prices, default=0)
        harm = min((resident.harm for resident in leavers), default=(False, False))

        estimate = _Estimate(departures, harm, -left.slots, agent)
        self._estimates[agent][needs] = estimate
        return estimate

    def _least_price(self, leavers: Sequence[Resident], resource: int, lack: int) -> float:
        """Return the departures that free so much of a resource, if executors could be divided."""
        offers = sorted(
            (self._price(resident) / size, size * resident.executors)
            for resident in leavers
            if (size := _sizes(resident)[resource])
        )

        total = 0.0
        for unit_price, amount in offers:
            total += unit_price * min(lack, amount)
            lack -= amount
            if lack <= 0:
                return ceil(round(total, 9))

        return inf

    def _leavers(self, agent: str) -> list[Resident]:
        return [
            resident
            for resident in self._residents[agent]
            if resident.executors and (self._ends(resident) or resident.kind in self._prices)
        ]

    def _price(self, resident: Resident) -> int:
        return 1 if self._ends(resident) else self._prices[resident.kind]

    def _ends(self, resident: Resident) -> bool:
        return self._ends_copies and resident.is_copy


def _sizes(resident: Resident) -> tuple[int, int, int]:
    """Return the slots, memory and GPUs of one executor."""
    return 1, resident.kind.needs.memory, resident.kind.needs.gpu


def _lacking(left: Amounts, needs: Reservation) -> tuple[int, int, int]:
    """Return the slots, memory and GPUs that an executor lacks; at most 0 where it lacks none."""
    memory = needs.memory and needs.memory - left.memory
    gpus = needs.gpu and needs.gpu - left.gpus
    return 1 - left.slots, memory, gpus
