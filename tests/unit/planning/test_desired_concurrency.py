from flowctl.model.networks.limits import Scale
from flowctl.model.states import Desired
from flowctl.planning.desired_concurrency import clamp_concurrency, is_eligible, target_concurrency
from tests.support.fleets import agent, processor


def test_desired_concurrency_follows_request_and_bounds():
    assert target_concurrency(processor(concurrency=3)) == 3
    assert target_concurrency(processor(concurrency=3, requested=Desired.PAUSED)) == 3
    assert target_concurrency(processor(concurrency=3, requested=Desired.STOPPED)) == 0
    assert target_concurrency(processor(concurrency=3, enabled=False)) == 0
    assert target_concurrency(processor(concurrency=9, scale=Scale(min=1, max=4))) == 4
    assert clamp_concurrency(-1, None) == 0


def test_eligible_agents_match_all_labels_and_the_host():
    labelled = agent(labels={"gpu": "yes"})
    assert is_eligible(labelled, processor(labels={"gpu": "yes"}).spec)
    assert not is_eligible(labelled, processor(labels={"gpu": "no"}).spec)
    assert not is_eligible(labelled, processor(host="h2").spec)
