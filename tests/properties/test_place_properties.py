"""What must hold of every plan, whatever the fleet looks like."""

import random
from collections import Counter, defaultdict

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.placement import Create, Resize, Retire
from flowctl.model.networks.limits import Scale
from flowctl.model.networks.reservations import Offer, Reservation
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired
from flowctl.planning.desired_concurrency import is_eligible, target_concurrency
from flowctl.planning.free_capacity import takes_new
from flowctl.planning.placement import plan
from tests.support.fleets import agent, apply_steps, deployment, fleet, processor

AGENTS = ["h1", "h2", "h3", "h4"]
LABELS = st.dictionaries(st.sampled_from(["gpu", "zone"]), st.sampled_from(["a", "b"]), max_size=1)

OFFERS = st.builds(Offer, memory=st.integers(0, 12), gpus=st.integers(0, 4))

agents = st.builds(
    agent,
    name=st.just(""),
    slots=st.integers(0, 6),
    resources=st.builds(Resources, offer=OFFERS),
    labels=LABELS,
    status=st.sampled_from([AgentStatus.RUNNING] * 5 + list(AgentStatus)),
    requested_status=st.sampled_from([Desired.RUNNING] * 5 + list(Desired)),
)
processors = st.builds(
    processor,
    name=st.just(""),
    age=st.integers(0, 3),
    network=st.sampled_from(["a", "b"]),
    concurrency=st.integers(0, 7),
    scale=st.one_of(
        st.none(), st.none(), st.builds(Scale, min=st.integers(0, 2), max=st.integers(2, 5))
    ),
    labels=LABELS,
    resources=st.builds(
        Reservation, memory=st.sampled_from([0, 0, 1, 2, 5]), gpu=st.sampled_from([0, 0, 0, 1, 2])
    ),
    host=st.sampled_from(["", "", "", "h1", "nowhere"]),
    enabled=st.sampled_from([True, True, True, False]),
    requested=st.sampled_from([Desired.RUNNING] * 4 + list(Desired)),
)
claims = st.builds(
    deployment,
    name=st.just(""),
    agent=st.sampled_from([*AGENTS, "gone"]),
    concurrency=st.integers(1, 4),
    requested_status=st.sampled_from([Desired.RUNNING] * 5 + list(Desired)),
    status=st.sampled_from(list(DeploymentStatus)),
    pinned=st.sampled_from([False, False, False, True]),
)


def with_name(item, name, **more):
    return msgspec.structs.replace(item, name=name, id=name, **more)


@st.composite
def fleets(draw):
    hosts = [
        with_name(item, name)
        for name, item in zip(AGENTS, draw(st.lists(agents, max_size=4)), strict=False)
    ]
    flows = [
        with_name(item, f"p{n}") for n, item in enumerate(draw(st.lists(processors, max_size=5)))
    ]
    placed = []
    for n, item in enumerate(draw(st.lists(claims, max_size=8)) if flows else []):
        owner = draw(st.sampled_from(flows))
        placed.append(
            with_name(
                item, f"{owner.name}.deploy{n + 1}", processor=owner.name, network=owner.network
            )
        )
    return fleet(flows, hosts, placed, strategy=draw(st.sampled_from(["BALANCED", "EFFICIENT"])))


def held_slots(snapshot):
    total = Counter()
    for claim in snapshot.deployments:
        total[claim.agent] += claim.concurrency
    return total


def reservations(snapshot):
    """Return the memory and the GPUs that deployments reserve, by agent."""
    needs = {(owner.network, owner.name): owner.spec.resources for owner in snapshot.processors}
    memory, gpus = Counter(), Counter()
    for claim in snapshot.deployments:
        item = needs[claim.network, claim.processor]
        memory[claim.agent] += claim.concurrency * item.memory
        gpus[claim.agent] += claim.concurrency * item.gpu
    return memory, gpus


def active(snapshot, owner):
    return [
        claim
        for claim in snapshot.deployments
        if (claim.network, claim.processor) == (owner.network, owner.name)
        and claim.requested_status is not Desired.REMOVED
    ]


@pytest.mark.slow
@given(fleets())
def test_no_agent_is_ever_overcommitted(snapshot):
    before = held_slots(snapshot)
    now = Counter(before)
    sizes = {(claim.network, claim.name): claim.concurrency for claim in snapshot.deployments}
    offered = {item.name: item.slots for item in snapshot.agents}
    for step in plan(snapshot).steps:
        if isinstance(step, Create | Resize):
            grown = step.concurrency - sizes.get((step.network, step.deployment), 0)
            now[step.agent] += grown
            assert grown < 0 or now[step.agent] <= offered[step.agent]


@pytest.mark.slow
@given(fleets())
def test_no_memory_and_no_gpu_is_reserved_twice(snapshot):
    needs = {(owner.network, owner.name): owner.spec.resources for owner in snapshot.processors}
    offers = {item.name: item.resources.offer for item in snapshot.agents}
    for step in plan(snapshot).steps:
        before = {(claim.network, claim.name): claim.concurrency for claim in snapshot.deployments}
        snapshot = apply_steps(snapshot, [step])  # retired deployments keep what they have reserved
        if isinstance(step, Create | Resize):
            grown = step.concurrency - before.get((step.network, step.deployment), 0)
            memory, gpus = reservations(snapshot)
            reservation = needs[step.network, step.processor]
            assert (
                grown < 0
                or not reservation.memory
                or memory[step.agent] <= offers[step.agent].memory
            )
            assert grown < 0 or not reservation.gpu or gpus[step.agent] <= offers[step.agent].gpus


@pytest.mark.slow
@given(fleets())
def test_only_pinned_deployments_stay_where_they_do_not_fit(snapshot):
    after = apply_steps(snapshot, plan(snapshot).steps)
    active = [c for c in after.deployments if c.requested_status is not Desired.REMOVED]
    memory, gpus = reservations(msgspec.structs.replace(after, deployments=tuple(active)))
    pinned = {claim.agent for claim in active if claim.pinned}
    for host in after.agents:
        if host.name not in pinned:
            assert memory[host.name] <= host.resources.offer.memory
            assert gpus[host.name] <= host.resources.offer.gpus


@pytest.mark.slow
@given(fleets())
def test_a_plan_that_was_carried_out_leaves_nothing_to_do(snapshot):
    after = apply_steps(snapshot, plan(snapshot).steps)
    assert plan(after).steps == ()


@pytest.mark.slow
@given(fleets())
def test_placement_converges_after_retired_deployments_exit(snapshot):
    for _ in range(4):
        result = plan(snapshot)
        snapshot = apply_steps(snapshot, result.steps, finish=True)
        if not result.steps:
            break
    assert plan(snapshot).steps == ()


@pytest.mark.slow
@given(fleets())
def test_all_demand_is_met_or_reported(snapshot):
    result = plan(snapshot)
    lacks = {(lack.network, lack.processor): lack.concurrency for lack in result.unplaced}
    after = apply_steps(snapshot, result.steps)
    for owner in snapshot.processors:
        mine = active(after, owner)
        pinned = sum(claim.concurrency for claim in mine if claim.pinned)
        total = sum(claim.concurrency for claim in mine)
        lack = lacks.get((owner.network, owner.name), 0)
        assert total + lack == max(target_concurrency(owner), pinned)


@pytest.mark.slow
@given(fleets())
def test_concurrency_is_unmet_only_when_no_slots_are_free(snapshot):
    result = plan(snapshot)
    after = apply_steps(snapshot, result.steps)
    used, (memory, gpus) = held_slots(after), reservations(after)
    owners = {(owner.network, owner.name): owner for owner in snapshot.processors}
    for lack in result.unplaced:
        spec = owners[lack.network, lack.processor].spec
        for host in snapshot.agents:
            if lack.concurrency and takes_new(host) and is_eligible(host, spec):
                needs, offer = spec.resources, host.resources.offer
                assert (
                    used[host.name] >= host.slots
                    or (needs.memory and memory[host.name] + needs.memory > offer.memory)
                    or (needs.gpu and gpus[host.name] + needs.gpu > offer.gpus)
                )
        assert lack.reason


@pytest.mark.slow
@given(fleets(), st.randoms(use_true_random=False))
def test_the_order_of_the_rows_does_not_matter(snapshot, luck: random.Random):
    def shuffle(rows):
        rows = list(rows)
        luck.shuffle(rows)
        return tuple(rows)

    mixed = msgspec.structs.replace(
        snapshot,
        processors=shuffle(snapshot.processors),
        agents=shuffle(snapshot.agents),
        deployments=shuffle(snapshot.deployments),
    )
    first, second = plan(snapshot), plan(mixed)
    assert first.steps == second.steps
    assert first.unplaced == second.unplaced


@pytest.mark.slow
@given(fleets())
def test_each_deployment_is_touched_once_and_pinned_ones_never(snapshot):
    steps = plan(snapshot).steps
    touched = Counter((step.network, step.deployment) for step in steps)
    assert all(count == 1 for count in touched.values())
    known = {(claim.network, claim.name): claim for claim in snapshot.deployments}
    for step in steps:
        claim = known.get((step.network, step.deployment))
        assert (claim is None) == isinstance(step, Create)
        assert claim is None or not claim.pinned


@pytest.mark.slow
@given(fleets())
def test_no_more_workers_stop_than_necessary(snapshot):
    """On healthy agents a scale-in of n cpus ends at most as many workers as fit into n cpus."""
    well = [
        with_name(
            item, item.name, slots=99, resources=Resources(offer=Offer(memory=999, gpus=999)),
            status=AgentStatus.RUNNING, requested_status=Desired.RUNNING,
        )
        for item in snapshot.agents
    ]  # fmt: skip
    healthy = msgspec.structs.replace(snapshot, agents=tuple(well))
    ended = defaultdict(list)
    for step in plan(healthy).steps:
        if isinstance(step, Retire):
            ended[step.network, step.processor].append(step)
    for owner in healthy.processors:
        mine = active(healthy, owner)
        stay = [
            c for c in mine if any(a.name == c.agent and is_eligible(a, owner.spec) for a in well)
        ]
        if len(stay) == len(mine) and target_concurrency(owner):
            overage = max(0, sum(c.concurrency for c in mine) - target_concurrency(owner))
            sizes = sorted((c.concurrency for c in mine if not c.pinned), reverse=True)
            most = next((n for n in range(len(sizes) + 1) if sum(sizes[:n]) >= overage), len(sizes))
            assert len(ended[owner.network, owner.name]) <= most


@settings(max_examples=20)
@given(st.integers(1, 30), st.lists(st.integers(1, 9), min_size=1, max_size=8))
def test_balanced_keeps_free_shares_level_and_efficient_opens_fewest_agents(concurrency, sizes):
    hosts = [agent(f"h{n}", size) for n, size in enumerate(sizes)]
    even = [agent(f"h{n}", 8) for n in range(len(sizes))]
    spread = fleet([processor(concurrency=min(concurrency, 8 * len(even)))], even)
    used = held_slots(apply_steps(spread, plan(spread).steps))
    counts = [used[host.name] for host in even]
    assert max(counts) - min(counts) <= 1
    packed = fleet(
        [processor(concurrency=min(concurrency, sum(sizes)))], hosts, strategy="EFFICIENT"
    )
    opened = {step.agent for step in plan(packed).steps}
    largest = sorted(sizes, reverse=True)
    fewest = next(
        n for n in range(len(largest) + 1) if sum(largest[:n]) >= min(concurrency, sum(sizes))
    )
    assert len(opened) == fewest
