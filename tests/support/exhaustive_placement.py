"""Small generated clusters, and the best that any planner can do with them."""

import random
from collections import Counter, deque
from collections.abc import Iterator
from itertools import product

from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.placement import Fleet
from flowctl.model.networks.reservations import Offer, Reservation
from flowctl.planning.desired_concurrency import is_eligible
from tests.support import fleets

State = tuple[tuple[str, str], ...]
"""The processor and the agent of each executor, sorted."""


def draw(luck: random.Random, *, reserves: bool) -> Fleet:
    """Return a nearly full cluster in any valid layout, with one processor that has no place yet."""
    agents = [
        fleets.agent(
            f"h{number}",
            luck.randint(1, 3),
            labels={label: "yes" for label in "abc" if luck.random() < 0.5},
            resources=Resources(offer=Offer(memory=luck.randint(3, 8), gpus=luck.randint(0, 2))),
        )
        for number in range(luck.randint(2, 4))
    ]

    def draw_processor(number: int):
        needs = Reservation(memory=luck.choice([0, 1, 2, 3, 4]), gpu=luck.choice([0, 0, 0, 1]))
        return fleets.processor(
            f"p{number}",
            age=number,
            concurrency=luck.choice([1, 1, 2]),
            labels=luck.choice([{}, {"a": "yes"}, {"b": "yes"}, {"c": "yes"}]),
            resources=needs if reserves else Reservation(),
        )

    fleet = fleets.fleet([], agents)
    state: State = ()
    for number in range(12):
        if sum(agent.slots for agent in agents) - len(state) <= luck.randint(1, 3):
            break

        processor = draw_processor(number)
        larger = fleets.fleet([*fleet.processors, processor], agents)
        added = [
            (processor.name, luck.choice(agents).name) for _ in range(processor.spec.concurrency)
        ]
        if is_valid(larger, (*state, *added)):
            fleet, state = larger, (*state, *added)

    deployments = [
        fleets.deployment(f"{name}.{agent}", agent, count)
        for (name, agent), count in Counter(state).items()
    ]
    return fleets.fleet([*fleet.processors, draw_processor(99)], agents, deployments)


def is_valid(fleet: Fleet, state: State) -> bool:
    specs = {processor.name: processor.spec for processor in fleet.processors}
    for agent in fleet.agents:
        own = [specs[name] for name, host in state if host == agent.name]
        offer = agent.resources.offer
        if not (
            len(own) <= agent.slots
            and sum(spec.resources.memory for spec in own) <= offer.memory
            and sum(spec.resources.gpu for spec in own) <= offer.gpus
            and all(is_eligible(agent, spec) for spec in own)
        ):
            return False

    return True


def fewest_moves(fleet: Fleet) -> int | None:
    """Return the fewest moves after which the last processor fits; each needs room on its target."""
    pending = fleet.processors[-1]
    start = tuple(
        sorted(
            (one.processor, one.agent) for one in fleet.deployments for _ in range(one.concurrency)
        )
    )
    missing = pending.spec.concurrency - sum(name == pending.name for name, _ in start)
    moves = {start: 0}
    queue = deque([start])

    while queue:
        state = queue.popleft()
        for hosts in product(fleet.agents, repeat=missing):
            if is_valid(fleet, (*state, *((pending.name, host.name) for host in hosts))):
                return moves[state]

        for executor in set(state):
            for larger in _added(fleet, state, executor[0]):
                index = larger.index(executor)
                moved = larger[:index] + larger[index + 1 :]
                if moved not in moves:
                    moves[moved] = moves[state] + 1
                    queue.append(moved)

    return None


def _added(fleet: Fleet, state: State, processor: str) -> Iterator[State]:
    for agent in fleet.agents:
        larger = tuple(sorted((*state, (processor, agent.name))))
        if is_valid(fleet, larger):
            yield larger
