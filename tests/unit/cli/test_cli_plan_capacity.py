"""`plan` runs the planner, and reports what the hosts have no room for."""

import pytest

from flowctl.model.cluster.fleet import Resources
from flowctl.model.networks.reservations import Offer
from flowctl.planning.placement import plan
from tests.support import stores
from tests.support.command import Command

pytestmark = pytest.mark.slow

SOURCE = 'source: {code: "def f(x): return x"}, sockets: {f: f}'


@pytest.fixture
def flowctl(control, tmp_path):
    """A cluster with two slots on h1, which has a label, and two on h2."""
    resources = Resources(offer=Offer(memory=2**30))
    stores.beat(control.store, "h1", slots=2, labels={"gpu": "yes"}, resources=resources)
    stores.beat(control.store, "h2", slots=2, resources=resources)
    return Command(tmp_path)


def recipe(flowctl, network="shop", **processors):
    lines = [f"  {name}: {{{SOURCE}, {options}}}\n" for name, options in processors.items()]
    file = flowctl.home / f"{network}.yaml"
    file.write_text(f"version: 1\nnetwork: {network}\nprocessors:\n{''.join(lines)}")
    return str(file)


def deploy(flowctl, control, file, *options):
    flowctl.ok(*options, "apply", file, "-y")
    control.store.fleet.place(plan(control.store.fleet.snapshot()).steps, term=None)


def warnings(flowctl, file):
    lines = flowctl.ok("plan", file, "--strict").err.splitlines()
    return [line.removeprefix("warning: ") for line in lines if line.startswith("warning: ")]


def test_a_release_that_fits_gets_no_notice(flowctl):
    assert warnings(flowctl, recipe(flowctl, mail="concurrency: 4, memory: 512MB")) == []


def test_what_would_stay_pending_is_named_with_its_holders(flowctl, control):
    deploy(flowctl, control, recipe(flowctl, "depot", load="concurrency: 3"))
    file = recipe(flowctl, mail="concurrency: 50", score="labels: {zone: eu}")

    assert warnings(flowctl, file) == [
        (
            "processor mail would get concurrency 1 of 50: needs 49 more slots, 0 free on 2 agents; "
            "slots are held by depot (3), shop/mail (1)"
        ),
        "processor score would stay pending: no agent has label zone=eu",
    ]
    assert "would stay pending" in flowctl.ok("apply", file, "--strict", "-y").err


def test_moves_and_shrinking_copies_are_announced(flowctl, control):
    deploy(flowctl, control, recipe(flowctl, mail="concurrency: 2"), "--environment", "pr-17")
    before = control.store.fleet.deployments()

    labelled = recipe(flowctl, score='concurrency: 2, labels: {gpu: "yes"}')
    assert warnings(flowctl, labelled) == ["1 executor would move to another host to make room"]

    assert warnings(flowctl, recipe(flowctl, mail="concurrency: 3")) == [
        "to make room, the scheduler would reduce the concurrency of shop--pr-17/mail by 1"
    ]
    assert control.store.fleet.deployments() == before


def test_an_app_of_production_with_two_hyphens_does_not_shrink(flowctl, control):
    deploy(flowctl, control, recipe(flowctl, "depot--eu", load="concurrency: 4"))

    (notice,) = warnings(flowctl, recipe(flowctl, mail="concurrency: 1"))

    assert notice.startswith("processor mail would stay pending")


@pytest.mark.parametrize("size", ["concurrency: 4", "scale: {min: 1, max: 4}"])
def test_memory_limits_beyond_the_offer_are_named(flowctl, size):
    (notice,) = warnings(flowctl, recipe(flowctl, render=f"{size}, memory: 768MB"))

    assert "executors of render is 1.5 GiB on agent h1, which offers 1 GiB" in notice
    assert "also too much on h2" in notice
