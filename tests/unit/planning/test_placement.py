from collections import Counter

from flowctl.model.cluster.placement import Create, Resize, Retire
from flowctl.model.networks.limits import Scale
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired
from flowctl.planning.placement import plan
from tests.support.fleets import agent, apply_steps, deployment, fleet, processor


def brief(steps):
    """Steps as short tuples: kind, deployment, agent, cpus."""
    return [
        (type(step).__name__, step.deployment, step.agent, getattr(step, "concurrency", 0))
        for step in steps
    ]


def test_satisfied_fleet_gives_an_empty_plan():
    assert plan(fleet()).steps == ()
    steady = fleet([processor(concurrency=1)], [agent()], [deployment("parse.deploy1")])
    assert plan(steady).steps == ()
    assert plan(steady).unplaced == ()


def test_one_processor_on_one_agent_becomes_one_deployment():
    result = plan(fleet([processor(concurrency=3)], [agent(slots=4)]))
    assert brief(result.steps) == [("Create", "parse.deploy1", "h1", 3)]


def test_balanced_spreads_to_the_emptiest_share():
    agents = [agent("h1", 4), agent("h2", 4), agent("h3", 8)]
    result = plan(fleet([processor(concurrency=4)], agents))
    assert Counter({step.agent: step.concurrency for step in result.steps}) == {
        "h1": 1,
        "h2": 1,
        "h3": 2,
    }


def test_efficient_packs_the_agent_in_use():
    agents = [agent("h1", 4), agent("h2", 4), agent("h3", 4)]
    present = [deployment("store.deploy1", "h2", 1)]
    expected = [processor("store", concurrency=1), processor(concurrency=3, age=1)]
    result = plan(fleet(expected, agents, present, strategy="EFFICIENT"))
    assert brief(result.steps) == [("Create", "parse.deploy1", "h2", 3)]


def test_efficient_opens_no_agent_that_another_constraint_opened_already():
    agents = [agent("h1", 8), agent("h2", 4, labels={"gpu": "yes"})]
    expected = [
        processor("a", concurrency=1, labels={"gpu": "yes"}),
        processor("b", concurrency=2, age=1),
    ]
    result = plan(fleet(expected, agents, strategy="EFFICIENT"))
    assert {step.agent for step in result.steps} == {"h2"}


def test_scale_up_resizes_the_existing_deployment():
    result = plan(fleet([processor(concurrency=3)], [agent()], [deployment("parse.deploy1")]))
    assert brief(result.steps) == [("Resize", "parse.deploy1", "h1", 3)]


def test_new_names_take_the_next_free_number():
    present = [
        deployment("parse.deploy1", "h1", 4),
        deployment("parse.deploy3", "h2", 4, requested_status=Desired.REMOVED),
    ]
    agents = [agent("h1", 4), agent("h2", 4), agent("h3", 1), agent("h4", 1)]
    result = plan(fleet([processor(concurrency=6)], agents, present))
    names = [step.deployment for step in result.steps]
    assert names == ["parse.deploy2", "parse.deploy4"]


def test_same_processor_name_in_two_networks_does_not_mix():
    expected = [processor(concurrency=1, network="a"), processor(concurrency=1, network="b")]
    result = plan(fleet(expected, [agent()]))
    assert [(step.network, step.deployment) for step in result.steps] == [
        ("a", "parse.deploy1"),
        ("b", "parse.deploy1"),
    ]


def test_scale_in_ends_the_deployment_of_just_that_size():
    present = [deployment("parse.deploy1", "h1", 3), deployment("parse.deploy2", "h2", 2)]
    result = plan(fleet([processor(concurrency=3)], [agent("h1"), agent("h2")], present))
    assert brief(result.steps) == [("Retire", "parse.deploy2", "h2", 0)]


def test_scale_in_shrinks_one_where_none_fits():
    present = [deployment("parse.deploy1", "h1", 3), deployment("parse.deploy2", "h2", 3)]
    result = plan(fleet([processor(concurrency=4)], [agent("h1"), agent("h2")], present))
    assert [type(step) for step in result.steps] == [Resize]
    assert result.steps[0].concurrency == 1


def test_scale_in_ends_whole_ones_then_shrinks_a_last():
    present = [deployment(f"parse.deploy{n}", f"h{n}", 2) for n in (1, 2, 3)]
    agents = [agent(f"h{n}") for n in (1, 2, 3)]
    result = plan(fleet([processor(concurrency=1)], agents, present))
    assert sorted(type(step).__name__ for step in result.steps) == ["Resize", "Retire", "Retire"]


def test_scale_to_zero_retires_all():
    present = [deployment("parse.deploy1"), deployment("parse.deploy2", "h2")]
    result = plan(fleet([processor(concurrency=0)], [agent("h1"), agent("h2")], present))
    assert [type(step) for step in result.steps] == [Retire, Retire]


def test_stopped_and_disabled_processors_are_taken_down():
    for wish in ({"requested": Desired.STOPPED}, {"enabled": False}):
        result = plan(fleet([processor(**wish)], [agent()], [deployment("parse.deploy1")]))
        assert brief(result.steps) == [("Retire", "parse.deploy1", "h1", 0)]


def test_paused_processors_keep_their_deployments():
    result = plan(
        fleet([processor(requested=Desired.PAUSED)], [agent()], [deployment("parse.deploy1")])
    )
    assert result.steps == ()


def test_scale_bounds_clamp_the_desired_concurrency():
    assert (
        plan(fleet([processor(concurrency=9, scale=Scale(min=0, max=2))], [agent()]))
        .steps[0]
        .concurrency
        == 2
    )
    assert (
        plan(fleet([processor(concurrency=0, scale=Scale(min=1, max=2))], [agent()]))
        .steps[0]
        .concurrency
        == 1
    )


def test_a_lost_agents_deployments_move():
    present = [deployment("parse.deploy1", "h1", 2, status=DeploymentStatus.LOST)]
    agents = [agent("h1", status=AgentStatus.LOST), agent("h2")]
    result = plan(fleet([processor(concurrency=2)], agents, present))
    assert brief(result.steps) == [
        ("Retire", "parse.deploy1", "h1", 0),
        ("Create", "parse.deploy2", "h2", 2),
    ]


def test_a_forgotten_agents_deployments_move():
    result = plan(fleet([processor()], [agent("h2")], [deployment("parse.deploy1", "h1")]))
    assert [step.agent for step in result.steps] == ["h1", "h2"]


def test_a_suspect_or_starting_agent_keeps_but_takes_nothing_new():
    for status in (AgentStatus.SUSPECT, AgentStatus.STARTING):
        result = plan(
            fleet([processor(concurrency=2)], [agent(status=status)], [deployment("parse.deploy1")])
        )
        assert result.steps == ()
        assert result.unplaced[0].concurrency == 1


def test_a_draining_agent_is_emptied():
    present = [deployment("parse.deploy1", "h1", 2)]
    agents = [agent("h1", requested_status=Desired.STOPPED), agent("h2")]
    result = plan(fleet([processor(concurrency=2)], agents, present))
    assert [type(step) for step in result.steps] == [Retire, Create]
    agents = [agent("h1", status=AgentStatus.DRAINING), agent("h2")]
    assert len(plan(fleet([processor(concurrency=2)], agents, present)).steps) == 2


def test_paused_agent_keeps_its_deployments_and_gets_no_new_ones():
    paused = agent("h1", requested_status=Desired.PAUSED)
    result = plan(fleet([processor(concurrency=2)], [paused], [deployment("parse.deploy1")]))
    assert result.steps == ()
    assert result.unplaced[0].reason == "agent h1 is paused"


def test_labels_constrain_placement_and_move_mismatched_deployments():
    agents = [agent("h1"), agent("h2", labels={"gpu": "yes", "zone": "b"})]
    expected = [processor(labels={"gpu": "yes"})]
    assert plan(fleet(expected, agents)).steps[0].agent == "h2"
    moved = plan(fleet(expected, agents, [deployment("parse.deploy1", "h1")]))
    assert [step.agent for step in moved.steps] == ["h1", "h2"]


def test_host_constrains():
    agents = [agent("h1", 8), agent("h2", 1)]
    result = plan(fleet([processor(concurrency=2, host="h2")], agents))
    assert brief(result.steps) == [("Create", "parse.deploy1", "h2", 1)]
    assert result.unplaced[0].reason == "needs 2 slots, 1 free on host h2"


def test_pinned_deployments_count_and_are_left_alone():
    pinned = deployment("fixed", "h1", 1, processor="parse", pinned=True)
    assert plan(fleet([processor(concurrency=1)], [agent()], [pinned])).steps == ()
    assert plan(fleet([processor(concurrency=0)], [agent()], [pinned])).steps == ()
    grown = plan(fleet([processor(concurrency=2)], [agent()], [pinned]))
    assert brief(grown.steps) == [("Create", "parse.deploy1", "h1", 1)]


def test_first_come_first_served_when_slots_are_short():
    expected = [processor("late", concurrency=2, age=5), processor("early", concurrency=3, age=1)]
    result = plan(fleet(expected, [agent(slots=4)]))
    assert [(step.processor, step.concurrency) for step in result.steps] == [
        ("early", 3),
        ("late", 1),
    ]
    assert [(lack.processor, lack.concurrency) for lack in result.unplaced] == [("late", 1)]


def test_retiring_deployment_keeps_its_slots():
    leaving = deployment("old.deploy1", "h1", 3, requested_status=Desired.REMOVED)
    result = plan(
        fleet(
            [processor("old", concurrency=0), processor(concurrency=4, age=1)], [agent()], [leaving]
        )
    )
    assert brief(result.steps) == [("Create", "parse.deploy1", "h1", 1)]


def test_agent_with_reduced_capacity_loses_the_newest_deployments():
    expected = [processor("early", concurrency=2), processor("late", concurrency=3, age=9)]
    present = [deployment("early.deploy1", "h1", 2), deployment("late.deploy1", "h1", 3)]
    result = plan(fleet(expected, [agent("h1", 4), agent("h2", 1)], present))
    assert brief(result.steps) == [
        ("Resize", "late.deploy1", "h1", 2),
        ("Create", "late.deploy2", "h2", 1),
    ]


def test_shrinking_steps_come_before_growing_ones():
    expected = [processor("grow", concurrency=4), processor("less", concurrency=1, age=1)]
    present = [deployment("grow.deploy1", "h1", 1), deployment("less.deploy1", "h1", 3)]
    result = plan(fleet(expected, [agent("h1", 5)], present))
    assert brief(result.steps) == [
        ("Resize", "less.deploy1", "h1", 1),
        ("Resize", "grow.deploy1", "h1", 4),
    ]


def test_losing_an_agent_moves_only_its_deployments():
    agents = [agent(f"h{n}", 4) for n in range(6)]
    start = fleet([processor(f"p{n}", concurrency=3, age=n) for n in range(5)], agents)
    start = apply_steps(start, plan(start).steps)
    lost = [
        agent(item.name, 4, status=AgentStatus.LOST if item.name == "h2" else item.status)
        for item in agents
    ]
    after = fleet(start.processors, lost, start.deployments)
    steps = plan(after).steps
    assert {step.agent for step in steps if isinstance(step, Retire)} == {"h2"}
    moved = sum(claim.concurrency for claim in start.deployments if claim.agent == "h2")
    grown = sum(
        step.concurrency
        - next((c.concurrency for c in start.deployments if c.name == step.deployment), 0)
        for step in steps
        if isinstance(step, Create | Resize)
    )
    assert grown == moved
