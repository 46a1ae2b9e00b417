"""A replay or restart continues the work of its run: later steps, events, keys and failures."""

import io
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from json import loads
from types import SimpleNamespace
from typing import Any

import pytest

from flowctl import App, Composition, Handle, LocalFlow
from flowctl.cli.frame import progress
from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import SendOptions
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId, new_id
from flowctl.services.calls import calls
from flowctl.services.networks import sockets
from flowctl.services.queues import queues
from flowctl.services.repairs import failed_calls, unhandled_failures
from flowctl.state.calls import redone_failures, separate_runs
from flowctl.state.db.drivers import Mode
from tests.apps.billing_app import (
    BROKEN,
    DONE,
    PLANS,
    app,
    await_transfer,
    charge,
    end_delays,
    exclusive,
    flow,
    notify,
    repair,
    run_plan,
    transfers,
    undo,
)
from tests.apps.scoped_app import local_flow_on
from tests.servers.postgres import PostgresServer
from tests.support.accounts import OWNER, Team
from tests.support.advice import run_command
from tests.support.replays import replay

__all__ = ["flow"]
on_sqlite = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
pytestmark = pytest.mark.slow
invoices = App("invoices")


@invoices.task
def split(names: str) -> Iterator[str]:
    yield from names


@invoices.task
def price(name: str) -> str:
    if name in BROKEN:
        raise ValueError(name)
    return name


@invoices.task
def total(names: list[str]) -> None:
    DONE.append("".join(names))


@invoices.task(tags={"order": "name"})
def order(name: str, password: str) -> Composition[str]:
    DONE.append(f"ordered {name}")
    return price.s(name)


invoices.plug(split, price)
invoices.plug(price, total, gather=split)


def run(flow: LocalFlow, *words: str) -> tuple[int, str]:
    code, text = run_command(flow._control, words)
    flow.advance("1s")
    return code, " ".join(text.split())


def errors(flow: LocalFlow) -> list[str]:
    return [call.id for call in failed_calls.failures(flow._control, failed_calls.Choice())]


def letters(flow: LocalFlow) -> set[str]:
    dead = QueueName("tenants.tasks.charge.dead")
    return {letter.id for letter in queues.all_messages(flow._control, dead)}


def step_of(handle: Handle[Any], task: str) -> str:
    return next(call.id for call in handle.trace() if call.socket == f"tasks.{task}")


def fail(name: str, plan: Any, **options: Any) -> Handle[Any]:
    PLANS[name] = plan
    BROKEN.add(name)
    handle = run_plan.options(**options).send(name)
    BROKEN.clear()
    return handle


def results_of_waits(flow: LocalFlow) -> list[str]:
    records = flow._control.store.traffic.calls
    waits, _ = records.page(CallFilter(socket="events.wait_for_transfers", ascending=True))
    ended = {call.id: result for call, result in records.outcomes([wait.id for wait in waits])}
    return [loads(ended[w.id].body)["account"] if ended.get(w.id) else w.status for w in waits]


@on_sqlite
@pytest.mark.parametrize("named", ["step", "run"])
def test_the_replay_of_a_failed_step_is_its_retry(flow: LocalFlow, named: str) -> None:
    handle = fail("a", lambda: charge.s("first") | charge.s("a") | notify.s("shipped"))
    (failed,) = errors(flow)

    assert run(flow, "replay", failed if named == "step" else handle.id)[0] == 0

    assert DONE == ["first", "a", "shipped"]
    assert (handle.run_summary().status, errors(flow)) == ("done", [])


@on_sqlite
def test_a_step_runs_alone_only_on_request(flow: LocalFlow) -> None:
    handle = fail("a", lambda: charge.s("first") | notify.s("a"))
    code, text = run(flow, "replay", step_of(handle, "charge"))
    assert (code, "--alone repeats only" in text) == (5, True)
    code, text = run(flow, "replay", step_of(handle, "notify"), "--alone")
    assert (code, "waits for its retry" in text) == (5, True)
    assert DONE == ["first"]

    assert run(flow, "replay", step_of(handle, "charge"), "--alone")[0] == 0
    assert DONE == ["first", "first"]
    assert errors(flow) == [step_of(handle, "notify")]


@on_sqlite
def test_a_call_that_has_not_ended_is_not_replayed(flow: LocalFlow) -> None:
    PLANS["a"] = lambda: charge.options(delay="1h").s("a")
    code, text = run(flow, "replay", run_plan.send("a").id)
    end_delays(flow)
    assert (code, "would be done twice" in text, DONE) == (5, True, ["a"])


@pytest.mark.parametrize("repeat", ["replay", "restart"])
def test_a_new_run_settles_its_failures_and_takes_their_keys(flow: LocalFlow, repeat: str) -> None:
    def send_all() -> None:
        charge.options(key="paid").send("paid")
        charge.options(key="a").send("a")
        exclusive.send("a")

    bystander = fail("b", lambda: charge.send("b").id).result()
    handle = fail("a", send_all, key="order")
    assert len(errors(flow)) == 3

    if repeat == "replay":
        assert run(flow, "replay", handle.id)[0] == 0
    else:
        with pytest.warns(UserWarning, match="leaves out the calls with keys"):
            run_plan.options(key="order", restart_failed=True).send("a")
    flow.advance("1m")

    assert DONE == ["paid", "a", "a"]
    assert (errors(flow), letters(flow)) == ([bystander], {bystander})
    repair(flow)
    assert DONE == ["paid", "a", "a", "b"]


@on_sqlite
def test_a_failure_behind_a_used_key_stays_open(flow: LocalFlow) -> None:
    PLANS["inner"] = lambda: charge.send("a").id
    handle = fail("a", lambda: run_plan.options(key="inner").send("inner").id)
    before = errors(flow)
    run(flow, "replay", handle.id)
    assert (errors(flow), letters(flow), DONE) == (before, set(before), [])


@on_sqlite
def test_the_replay_of_an_undone_run_leaves_no_failure(flow: LocalFlow) -> None:
    handle = fail("a", lambda: charge.s("a").catch(undo))
    run(flow, "replay", handle.id)
    assert DONE == ["undo", "a"]
    assert (errors(flow), unhandled_failures.find(flow._control).rows) == ([], [])


@pytest.mark.parametrize("repeat", ["replay", "restart", "replay after retention"])
def test_a_new_run_inherits_the_events_in_their_order(flow: LocalFlow, repeat: str) -> None:
    def plan() -> Any:
        second = charge.s("between") | await_transfer.s(1)
        return (transfers.wait(1) | second | charge.s("a")).catch(undo)

    def repeat_run(run_id: str) -> str:
        if repeat == "restart":
            return run_plan.options(key="k", restart_failed=True).send("a").id
        run(flow, "replay", run_id)
        return flow._control.store.traffic.settlements.replay_runs([run_id])[run_id][0]

    events = [transfers.send({"order": 1, "account": account}).id for account in ("x", "y")]
    first = fail("a", plan, key="k")
    flow.advance("1m")
    if repeat == "replay after retention":
        assert flow._control.store.traffic.calls.delete_runs(events) == 2

    BROKEN.add("between")
    second = repeat_run(first.id)
    BROKEN.clear()
    spare = transfers.send({"order": 1, "account": "z"})
    repeat_run(second)
    flow.advance("1m")

    assert results_of_waits(flow) == ["x", "y", "x", "x", "y"]
    assert (DONE[-1], spare.status) == ("a", "waiting")


@on_sqlite
def test_an_event_that_the_replay_sends_again_is_not_inherited(flow: LocalFlow) -> None:
    accounts = iter("xy")

    def plan() -> Any:
        transfers.send({"order": 1, "account": next(accounts)})
        return transfers.wait(1)

    handle = fail("a", plan)
    run(flow, "replay", handle.id)
    assert results_of_waits(flow) == ["x", "y"]


@on_sqlite
@pytest.mark.parametrize("sent_between", [False, True])
def test_a_replay_takes_a_freed_key_unless_it_was_used(flow: LocalFlow, sent_between: bool) -> None:
    handle = fail("a", lambda: charge.s("a") | notify.s("shipped"), key="order")
    run(flow, "errors", "rm", step_of(handle, "charge"))
    resent = [run_plan.options(key="order").send("a").id] if sent_between else []

    run(flow, "replay", handle.id)
    (replayed,) = flow._control.store.traffic.settlements.replay_runs([handle.id])[handle.id]
    restarted = run_plan.options(key="order", restart_failed=True).send("a")

    assert [restarted.id] == (resent or [replayed])
    assert DONE.count("a") == 1 + sent_between


@pytest.mark.parametrize("repeat", ["replay", "restart"])
def test_a_separate_run_that_is_sent_again_is_a_replay(flow: LocalFlow, repeat: str) -> None:
    separate = run_plan.options(separate=True)
    names = ["paid", "paid", "broken", "not sent again"]
    PLANS["paid"] = lambda: transfers.wait(1)
    PLANS["broken"] = PLANS["not sent again"] = lambda: charge.send("a").id
    PLANS["other"] = lambda: transfers.wait(1)

    def plan() -> Any:
        for name in names:
            separate.send(name)
        return charge.s("a").catch(undo)

    for account in "xy":
        transfers.send({"order": 1, "account": account})
    first = fail("a", plan, key="k")
    flow.advance("1m")
    assert len(letters(flow)) == 2

    names[-1] = "other"
    if repeat == "replay":
        run(flow, "replay", first.id)
    else:
        run_plan.options(key="k", restart_failed=True).send("a")
    flow.advance("1m")

    assert sorted(results_of_waits(flow)) == ["waiting", "x", "x", "y", "y"]
    assert (len(letters(flow)), set(errors(flow))) == (1, letters(flow))
    assert DONE == ["undo", "a", "a"]


@on_sqlite
def test_a_replay_by_version_skips_what_would_end_at_a_gather(flow: LocalFlow) -> None:
    flow.load(invoices)
    for names in ("abc", "d"):
        split.send(names)
    version = ("replay", "--ran-by", "invoices/tasks@1", "-y")

    _, text = run(flow, *version, "--task", "invoices/tasks.price")
    assert ("4 calls (" in text, "a gather or join would not run again" in text) == (True, True)
    assert "nothing to repeat" in text

    run(flow, *version)
    assert sorted(DONE) == ["abc", "abc", "d", "d"]


@on_sqlite
@pytest.mark.parametrize(
    "words", ["errors retry --all", "errors rm --all", "cancel --tag tenant=a"]
)
def test_a_long_repair_shows_its_progress(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch, words: str
) -> None:
    BROKEN.add("a")
    for _ in range(3):
        notify.send("a")
    BROKEN.clear()

    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    terminal = Terminal()
    monkeypatch.setattr(progress, "sys", SimpleNamespace(stderr=terminal))
    monkeypatch.setattr(progress, "_FIRST_COUNT", 0.0)
    monkeypatch.setattr(progress, "_BAR_EVERY", 0.0)

    assert run(flow, *words.split(), "-y")[0] == 0
    assert f"\r[{'#' * 30}]  3 of 3 " in terminal.getvalue()
    assert errors(flow) == []


@on_sqlite
def test_a_replay_by_tag_leaves_the_other_orders_of_the_run(flow: LocalFlow) -> None:
    PLANS["all"] = lambda: [notify.send(tenant).id for tenant in "abc"]
    run_plan.send("all")
    DONE.clear()

    code, text = run(flow, "replay", "--tag", "tenant=b", "-y")
    assert (code, DONE) == (0, ["b"])
    assert "also work for other values of the tag" in text


@on_sqlite
@pytest.mark.parametrize("named", ["failure", "run"])
def test_a_replay_leaves_no_gather_waiting(flow: LocalFlow, named: str) -> None:
    flow.load(invoices)
    BROKEN.add("b")
    handle = split.send("abc")
    BROKEN.clear()

    assert run(flow, "replay", errors(flow)[0] if named == "failure" else handle.id)[0] == 0
    flow.advance("1m")

    assert (DONE, errors(flow)) == (["abc"], [])
    assert not flow._control.store.traffic.open_runs.among([handle.id])


@on_sqlite
def test_a_replay_by_tag_retries_the_step_of_a_call_with_a_hidden_argument(flow: LocalFlow) -> None:
    flow.load(invoices)
    BROKEN.update("ab")
    repaired, bystander = (order.send(name, "hush-hush") for name in "ab")
    BROKEN.clear()

    assert run(flow, "replay", "--tag", "order=a", "-y")[0] == 0

    assert (repaired.result(), bystander.status) == ("a", "failed")
    assert DONE == ["ordered a", "ordered b"]


def test_an_agent_settles_the_failures_of_a_separate_run(
    postgres_server: PostgresServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (
        closing(Team(postgres_server)) as team,
        local_flow_on(team.url(OWNER), monkeypatch) as local,
    ):
        local.load(app)
        team.add("repairing_agent", Role.AGENT)
        PLANS["inner"] = lambda: [charge.options(key="a").send("a").id, exclusive.send("a").id]
        handle = fail("a", lambda: run_plan.options(separate=True).send("inner").id)
        assert len(letters(local)) == 2

        with team.store("repairing_agent") as store:
            database = store._database

            def record() -> None:
                (former,) = separate_runs._sent_by(database, handle.id)
                redone_failures.record_replays(database, {former.id: CallId(new_id())})

            database.run(record, Mode.WRITE)

        assert (errors(local), letters(local)) == ([], set())
        local.failures()


@pytest.mark.parametrize("repeat", ["replay", "restart"])
def test_an_application_of_one_app_settles_failures(
    postgres_server: PostgresServer, monkeypatch: pytest.MonkeyPatch, repeat: str
) -> None:
    DONE.clear()
    with (
        closing(Team(postgres_server)) as team,
        local_flow_on(team.url(OWNER), monkeypatch) as local,
    ):
        local.load(app)
        team.add("repairing_app", Role.APPLICATION, networks=("tenants",))
        handle = fail("a", lambda: [charge.options(key="a").send("a").id], key="order")

        with team.store("repairing_app") as store:
            control = replace(local._control, store=store)
            if repeat == "replay":
                replay(control, handle.id)
            else:
                socket = sockets.find(control, "tenants/tasks.run_plan")
                options = SendOptions(key="order", restart_failed=True)
                calls.send(control, socket, [calls.json_payload('"a"')], options)
        local.advance("1s")

        assert (DONE, errors(local), letters(local)) == (["a"], [], set())
        local.failures()
