"""What accounts may do with the runs of a customer: restart, cancel, delete and search."""

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from typing import Any

import pytest

from flowctl import LocalFlow
from flowctl.errors import Denied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.tag_requests import TagAction, TagRequest
from flowctl.model.cluster.access import Right, Role
from flowctl.model.ids import CallId
from flowctl.services.calls import cancellations, restarts
from flowctl.services.control import Control
from flowctl.services.records import input_search
from flowctl.services.runs import tag_requests, tagged_cancellations, tagged_deletions
from flowctl.services.runs.request_passes import RequestPasses
from flowctl.state.store import Store
from tests.apps.billing_app import (
    BROKEN,
    PLANS,
    app,
    bill,
    end_delays,
    flow,
    notify,
    provision,
    run_plan,
    summarize,
)
from tests.servers.postgres import PostgresServer
from tests.support.accounts import OWNER, Team

__all__ = ["flow"]


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    with closing(Team(shared_postgres)) as made:
        yield made


@pytest.fixture
def state_url(team: Team) -> str:
    return team.url(OWNER)


@pytest.fixture
def store(team: Team) -> Store:
    return team.owner


@contextmanager
def logged_in(team: Team, flow: LocalFlow, role: Role, **fields: Any) -> Iterator[Control]:
    team.add("runs_user", role, **fields)
    with team.store("runs_user") as own:
        settings = replace(flow._control.settings, network="tenants")
        yield replace(flow._control, store=own, settings=settings).for_user("python")


def test_operators_and_agents_restart_a_key_but_callers_do_not(team: Team, flow: LocalFlow) -> None:
    BROKEN.add("a")
    accounts: list[tuple[Role, dict[str, Any]]] = [
        (Role.AGENT, {}),
        (Role.OPERATOR, {"networks": ("tenants",)}),
        (Role.OPERATOR, {"hides_payloads": True}),
    ]
    for number, (role, fields) in enumerate(accounts):
        first = CallId(provision.options(key=str(number)).send("a").id)
        with logged_in(team, flow, role, **fields) as control:
            planned = restarts.plan_canvases(control, [first]).keys
            starts = {planned.successors[first]: "tasks.provision"}
            ((second,), _) = control.store.traffic.restarts.replace("tenants", planned, starts, 0.0)
        assert provision.handle(key=str(number)).id == second != first
    sockets = ("tenants/tasks.provision",)
    with (
        logged_in(team, flow, Role.CALLER, networks=("tenants",), sockets=sockets) as control,
        pytest.raises(Denied, match="may only call"),
    ):
        restarts.plan_canvases(control, [first])


def test_an_operator_removes_a_tenant_and_others_may_not(team: Team, flow: LocalFlow) -> None:
    BROKEN.add("b")
    PLANS["monthly"] = lambda: bill.map(["a", "b"], omit_cancelled=True) | summarize
    month = run_plan.send("monthly")
    provision.send("b")
    end_delays(flow)
    with logged_in(team, flow, Role.VIEWER) as control, pytest.raises(Denied):
        tagged_deletions.delete(control, ("tenant=b",))
    with logged_in(team, flow, Role.OPERATOR, hides_payloads=True) as control:
        with pytest.raises(Denied, match="cannot see the tags"):
            tagged_deletions.delete(control, ("tenant=b",))
        with pytest.raises(Denied, match="may not read inputs"):
            input_search.resolve(control, CallFilter(input_text="b"))
    with logged_in(team, flow, Role.OPERATOR, networks=("tenants",)) as control:
        assert len(tagged_cancellations.cancel_own_work(control, ("tenant=b",))) == 2
        flow.advance("1m")
        assert month.result() == "a"
        deleted = tagged_deletions.delete(control, ("tenant=b",))
        assert (deleted.open_runs, deleted.shared_runs) == ((), (month.id,))
        assert input_search.resolve(control, CallFilter(input_text='"b"'))[0].ids == ()


@pytest.mark.slow
def test_the_scheduler_removes_a_tenant_for_an_application(
    team: Team, flow: LocalFlow, monkeypatch: pytest.MonkeyPatch
) -> None:
    BROKEN.add("b")
    PLANS["monthly"] = lambda: bill.map(["a", "b"], omit_cancelled=True) | summarize
    month = run_plan.send("monthly")
    provision.options(key="k").send("b")
    notify.send("b")
    BROKEN.clear()
    notify.send("b")
    bill.send("b")
    team.add("runs_leader", Role.SCHEDULER)

    with (
        logged_in(team, flow, Role.APPLICATION, networks=("tenants",)) as control,
        team.store("runs_leader") as leader_store,
    ):
        leader = RequestPasses(replace(flow._control, store=leader_store, author=None), settling=0)
        # The local run must not do the work with the rights of the owner.
        run_all = RequestPasses.run_all
        monkeypatch.setattr(RequestPasses, "run_all", lambda _: run_all(leader))
        monkeypatch.setattr(tagged_deletions, "poll", lambda *_, **__: [leader.run_all()])

        assert month.id in [
            one.run_id for one in tagged_cancellations.cancel_own_work(control, ("tenant=b",))
        ]
        bill.send("c")
        tag_requests.store(control, TagAction.CANCEL, ("tenant=c",), force=False)
        end_delays(flow)
        deleted = tagged_deletions.delete(control, ("tenant=b",))
        with pytest.raises(Denied):
            control.may_write(Right.OPERATE, "tenants")
        with pytest.raises(Denied):
            control.store.traffic.calls.delete(CallFilter())

    assert (deleted.open_runs, deleted.shared_runs) == ((), (month.id,))
    assert deleted.count > 0
    assert [run.id for run in app.list_runs({"tenant": "b"})] == [month.id]
    assert [run.status for run in app.list_runs({"tenant": "c"})] == ["cancelled"]
    assert month.result() == "a"


@pytest.mark.parametrize(
    ("role", "fields", "actions"),
    [
        (Role.VIEWER, {}, []),
        (Role.APPROVER, {"granted": (Right.SEND,)}, ["cancel"]),
        (Role.APPLICATION, {"hides_payloads": True}, ["cancel"]),
        (Role.APPLICATION, {"networks": ("other",)}, []),
        (Role.AGENT, {}, ["cancel", "delete"]),
    ],
)
@pytest.mark.slow
def test_the_database_checks_who_stores_a_request(
    team: Team, flow: LocalFlow, role: Role, fields: dict[str, Any], actions: list[str]
) -> None:
    with logged_in(team, flow, role, **fields) as control:
        for action in TagAction:
            request = TagRequest(
                id=action,
                network="tenants",
                action=action,
                selector=("tenant=b",),
                is_forced=False,
                at=control.clock.now(),
            )
            with suppress(Denied):
                control.store.traffic.tag_requests.add([request])
    assert sorted(one.id for one in team.owner.traffic.tag_requests.unfinished()) == actions


def test_a_caller_is_advised_to_become_an_application(team: Team, flow: LocalFlow) -> None:
    call = notify.options(delay="1h").send("a")
    limits = {"networks": ("tenants",), "sockets": ("tenants/tasks.notify",)}
    with logged_in(team, flow, Role.CALLER, **limits) as control, pytest.raises(Denied) as caught:
        cancellations.request(control, call.id)
    assert caught.value.remedy.endswith("user update runs_user --role application")
