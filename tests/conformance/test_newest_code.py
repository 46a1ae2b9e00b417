"""A retry waits until the workers have loaded the latest release."""

import pytest

from flowctl.errors import Refused
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.states import AgentStatus, WorkerStatus
from flowctl.services.networks import newest_code
from tests.conformance.test_state_rollouts import NEW, apply, connect, deployed


def report(control, generation):
    beat = WorkerBeat(
        name="w", deployment="p.deploy1", agent="h", network="n", processor="p", pid=1, executors=1,
        busy=0, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="",
        status=WorkerStatus.RUNNING, generation=generation,
    )  # fmt: skip
    control.store.fleet.beat_worker(beat)


@pytest.mark.slow
@pytest.mark.parametrize("share", [0, 10])
def test_a_retry_is_refused_while_only_the_old_code_runs(
    store, state_url, tmp_path, monkeypatch, share
):
    monkeypatch.setattr(newest_code, "LONGEST_WAIT", 0.01)
    with connect(state_url, tmp_path) as control:
        me = deployed(control.for_user("cli"))
        report(me, 1)
        newest_code.require(me, ["n.p.f"])

        rollout = apply(me, NEW, share)
        newest_code.require(me, ["n.other.f"])
        with pytest.raises(Refused, match="n/p has not loaded its latest release"):
            newest_code.require(me, ["n.p.f"])

        if rollout:
            me.store.rollouts.note(rollout, serving_at=me.clock.now())
        else:
            report(me, 2)
        newest_code.require(me, ["n.p.f"])


@pytest.mark.slow
def test_a_lost_host_with_the_old_code_prevents_no_retry(store, state_url, tmp_path, monkeypatch):
    monkeypatch.setattr(newest_code, "LONGEST_WAIT", 0.01)
    with connect(state_url, tmp_path) as control:
        me = deployed(control.for_user("cli"))
        report(me, 1)
        apply(me, NEW)
        with pytest.raises(Refused):
            newest_code.require(me, ["n.p.f"])

        me.store.fleet.mark_agents(["h"], AgentStatus.LOST, term=None)
        newest_code.require(me, ["n.p.f"])
