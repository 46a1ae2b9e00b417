"""Compositions on Postgres, when each host and person has only the rights of its account."""

from collections.abc import Iterator
from contextlib import closing

import pytest
from msgspec import structs

from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.canvas import Deadline, Guard
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId, RunId, steps_of
from flowctl.model.networks.flow import PlugKind, PlugSpec
from flowctl.model.states import CallStatus
from tests.conformance.test_partitions import ONE, Line
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.cancellation_keys import stored_keys
from tests.support.canvases import (
    cancel_commit,
    failure_commit,
    parallel,
    pipeline,
    rejection_commit,
    returned_commit,
    step,
    success_commit,
    value_of,
)

PLUGS = (
    PlugSpec(source="parse.rows", target="store.save"),
    PlugSpec(source="parse.rows", target="parse.tick", kind=PlugKind.ERROR),
)
PEOPLE = {
    "scopes_operator": {},
    "scopes_limited": {"networks": ("shop",)},
    "scopes_hidden": {"hides_payloads": True},
}


@pytest.fixture(scope="module")
def accounts(shared_postgres: PostgresServer) -> Iterator[Team]:
    with closing(Team(shared_postgres)) as made:
        stores.apply(made.owner, stores.shop(plugs=PLUGS))
        for host in ("h1", "h2"):
            made.add(f"scopes_{host}", Role.AGENT)
            with made.store(f"scopes_{host}") as store:
                stores.beat(store, host)
        made.add("scopes_scheduler", Role.SCHEDULER)
        made.add("scopes_admin", Role.ADMIN)
        for name, limits in PEOPLE.items():
            made.add(name, Role.OPERATOR, **limits)
        yield made


@pytest.fixture
def team(accounts: Team) -> Team:
    tables = "call result outbox queued_call dropped canvas canvas_node canvas_slot canvas_failure"
    tables += " held_call"
    accounts.sql(OWNER, "; ".join(f"DELETE FROM {table}" for table in tables.split()))
    return accounts


def commit(team: Team, account: str, outcome: Finished) -> list[Outgoing]:
    """Commit an outcome with the account of a host, or of one who ends calls without a worker."""
    values = {"agent": account, "worker": f"{account}.worker"}
    if account not in ("h1", "h2"):
        values = {"agent": "", "worker": "", "started_at": None}
    outcome.call = structs.replace(outcome.call, **values)
    with team.store(f"scopes_{account}") as store:
        return list(store.traffic.recorder.commit([outcome]).next_steps[outcome.call.id])


def start(team: Team) -> tuple[Outgoing, Outgoing]:
    """Start a task and an inner composition on h1; return a step of each."""
    own, outer = commit(team, "h1", returned_commit(parallel(step(), pipeline(step()))))
    (inner,) = commit(team, "h1", returned_commit(pipeline(step()), outer))
    return own, inner


def statuses(team: Team) -> set[CallStatus]:
    return {call.status for call in team.owner.traffic.calls.run("run")}


def is_dropped(team: Team, inner: Outgoing) -> bool:
    keys = [steps_of("task"), steps_of(inner.message.parent)]
    return stored_keys(team.owner, keys, network="shop") == set(keys)


def test_a_host_finishes_the_composition_of_another(team: Team) -> None:
    own, inner = start(team)
    assert commit(team, "h2", success_commit(own)) == []
    (result,) = commit(team, "h2", success_commit(inner))
    assert result.queue.endswith("store.save")
    assert value_of(team.owner, "task") == [["a", 5], ["a", 5]]
    assert statuses(team) == {CallStatus.FINISHED}
    task = team.owner.traffic.calls.get("task")
    assert (task.outputs, task.size) == (3, len(result.message.body))


@pytest.mark.parametrize("account", ["h2", "scheduler", "admin"])
def test_the_failure_of_the_last_step_fails_the_composition_of_another_host(
    team: Team, account: str
) -> None:
    own, inner = start(team)
    commit(team, "h2", success_commit(own))
    (report,) = commit(team, account, failure_commit(inner))
    assert report.queue.endswith("parse.tick")
    assert team.owner.traffic.calls.get("task").failed_step == inner.message.id
    with team.store("scopes_operator") as store:
        store.traffic.retries.reopen([inner.message.id])
    commit(team, "h2", success_commit(inner))
    assert statuses(team) == {CallStatus.FINISHED}


def test_the_commit_of_a_rejection_ends_the_branches_of_another_host(team: Team) -> None:
    own, inner = start(team)
    assert commit(team, "h2", rejection_commit(own)) == []
    assert is_dropped(team, inner)
    (report,) = commit(team, "h2", cancel_commit(inner))
    assert b'"rejected"' in report.message.body
    assert statuses(team) == {CallStatus.FAILED, CallStatus.CANCELLED}


@pytest.mark.parametrize("person", PEOPLE)
def test_a_person_cancels_a_composition_at_any_depth(team: Team, person: str) -> None:
    own, inner = start(team)
    with team.store(person) as store:
        assert store.traffic.cancels.cancel_canvas(CallId("task"))
        assert store.traffic.calls.delete(CallFilter(call_id="task")) == 0
    assert is_dropped(team, inner)
    for sent in (own, inner):
        assert commit(team, "h2", cancel_commit(sent)) == []
    assert statuses(team) == {CallStatus.CANCELLED}


@pytest.mark.parametrize("person", PEOPLE)
def test_a_person_gives_up_a_step_of_a_running_composition(team: Team, person: str) -> None:
    own, inner = start(team)
    commit(team, "h2", failure_commit(own))
    with team.store(person) as store:
        store.traffic.retries.give_up([own.message.id])
    assert is_dropped(team, inner)
    commit(team, "h2", cancel_commit(inner))
    assert team.owner.traffic.calls.get("task").failure.type == "cancelled"


def end_dropped_steps(team: Team, keys: list[str] | None = None) -> list[Outgoing]:
    """End steps as the scheduler does when workers have confirmed some keys, by default all."""
    with team.store("scopes_scheduler") as store:
        stored = store.traffic.dropped_steps
        found = stored.find(keys or store.traffic.cancels.cancelled_after(0)[1])
        ends = [stored.end(canvas, paths) for canvas, paths in found.items()]
    return [sent for end in ends for steps in end.next_steps.values() for sent in steps]


@pytest.mark.parametrize("person", PEOPLE)
@pytest.mark.parametrize("scope", ["call", "run"])
def test_the_scheduler_starts_the_handler_after_a_person_has_cancelled(
    team: Team, person: str, scope: str
) -> None:
    guard = Guard(body=parallel(step(), step()), handler=step("b.mark"))
    _, outer = commit(team, "h1", returned_commit(guard))
    commit(team, "h2", returned_commit(pipeline(step()), outer))
    with team.store(person) as store:
        if scope == "run":
            store.traffic.cancels.cancel_run(RunId("run"))
        else:
            store.traffic.cancels.cancel_canvas(CallId("task"))
    (handler,) = end_dropped_steps(team)
    assert handler.queue == "shop.b.mark"
    assert commit(team, "h2", success_commit(handler)) == []
    assert team.owner.traffic.calls.get("task").status is CallStatus.CANCELLED
    assert team.owner.traffic.runs.state("run").has_ended


@pytest.mark.parametrize("person", PEOPLE)
@pytest.mark.parametrize("body", [step(), parallel(step())], ids=["step", "list"])
@pytest.mark.parametrize("succeeds", [True, False])
def test_each_person_learns_whether_it_is_too_late_to_cancel(team, person, body, succeeds) -> None:
    guard = Guard(body=body, handler=step("b.mark"), always=True)
    (sent,) = commit(team, "h1", returned_commit(guard))
    (handler,) = commit(team, "h2", success_commit(sent) if succeeds else rejection_commit(sent))
    with team.store(person) as store:
        assert store.traffic.cancels.cancel_run(RunId("run")).had_succeeded is succeeds
    commit(team, "h2", success_commit(handler))
    expected = CallStatus.FINISHED if succeeds else CallStatus.CANCELLED
    assert team.owner.traffic.calls.get("task").status is expected


@pytest.mark.parametrize("person", PEOPLE)
def test_each_person_learns_that_it_is_too_late_for_a_list(team: Team, person: str) -> None:
    guard = Guard(body=step(), handler=step("b.mark"), always=True)
    plain, body = commit(team, "h1", returned_commit(parallel(step(), guard)))
    commit(team, "h2", success_commit(plain))
    commit(team, "h2", success_commit(body))
    with team.store(person) as store:
        assert store.traffic.cancels.cancel_run(RunId("run")).had_succeeded


def test_hidden_payloads_refuse_to_cancel_calls_that_may_clean_up(team: Team) -> None:
    (body,) = commit(team, "h1", returned_commit(Guard(body=step(), handler=step("b.mark"))))
    (handler,) = commit(team, "h2", rejection_commit(body))
    team.owner.traffic.recorder.begin([success_commit(handler).call])
    Line(team.owner, limit=ONE).send("held", run_id="run")
    waiting = stores.call("held", run_id="run", status=CallStatus.WAITING, finished_at=None)
    team.owner.traffic.recorder.begin([waiting])
    with team.store("scopes_hidden") as store, pytest.raises(Refused, match="clean up"):
        store.traffic.cancels.cancel_run(RunId("run"))
    assert not stored_keys(team.owner, ["run"])


def test_the_scheduler_fails_a_composition_at_its_deadline(team: Team) -> None:
    deadline = Deadline(body=parallel(step(), step()), at=0.0)
    retried, _ = commit(team, "h1", returned_commit(deadline))
    record = success_commit(retried, status=CallStatus.RETRYING, finished_at=None, agent="h2").call
    team.owner.traffic.recorder.begin([record])
    with team.store("scopes_scheduler") as store:
        assert store.traffic.deadlines.enforce() == 1
    (report,) = end_dropped_steps(team)
    assert b'"deadline"' in report.message.body
    assert team.owner.traffic.calls.get(record.id).status is CallStatus.CANCELLED


def test_the_scheduler_ends_only_the_steps_of_confirmed_keys(team: Team) -> None:
    guard = Guard(body=parallel(step(), step()), handler=step("b.mark"))
    steps = commit(team, "h1", returned_commit(parallel(guard, guard)))
    commit(team, "h2", rejection_commit(steps[0]))
    _, confirmed = team.owner.traffic.cancels.cancelled_after(0)
    commit(team, "h2", rejection_commit(steps[2]))
    assert len(end_dropped_steps(team, confirmed)) == 1
    assert len(end_dropped_steps(team)) == 1


@pytest.mark.parametrize("account", ["scopes_h2", "scopes_scheduler", "scopes_admin", *PEOPLE])
def test_whoever_ends_a_composition_frees_its_place(team: Team, account: str) -> None:
    line = Line(team.owner, limit=ONE)
    line.send("task task2", run_id="run")
    assert line.take() == "task"
    launched = returned_commit(pipeline(step()))
    launched.place = line.taken["task"].place
    assert launched.launch
    canvas = structs.replace(launched.launch.canvas, keeps_place=True)
    launched.launch = structs.replace(launched.launch, canvas=canvas)
    (sent,) = commit(team, "h1", launched)
    commit(team, "h1", launched)  # its answer was lost
    if account in ("scopes_h2", "scopes_scheduler"):
        assert line.take() == ""
        commit(team, account.removeprefix("scopes_"), rejection_commit(sent))
    else:
        commit(team, "h2", failure_commit(sent))
        assert line.take() == ""
        with team.store(account) as store:
            if account == "scopes_admin":
                store.traffic.calls.delete(CallFilter(run_id="run"))
            else:
                store.traffic.retries.give_up([sent.message.id])
    assert line.take() == "task2"
