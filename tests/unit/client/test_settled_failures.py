"""A failure is settled by the first repair, and the other repairs know of that."""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace
from itertools import combinations_with_replacement
from threading import Barrier
from typing import Any
from uuid import UUID, uuid4

import pytest

from flowctl import Handle, LocalFlow
from flowctl.errors import FlowError, Refused
from flowctl.model.calls.messages import SendOptions
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from flowctl.services.records import send_warnings, tags
from flowctl.services.repairs import failed_calls, replays, retry_checks, retrying
from flowctl.state import schema
from flowctl.state.store import open_store
from tests.apps.billing_app import (
    BROKEN,
    DONE,
    PLANS,
    charge,
    flow,
    repair,
    run_plan,
)
from tests.support.advice import run_command

__all__ = ["flow"]
on_sqlite = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
RESTART = ["send", "run_plan", '"a"', "--key", "a", "--restart-failed"]


def fail(name: str = "a", *, inner_key: bool = False) -> tuple[str, str]:
    """Return a run with the key `name`, and the payment that has failed in it."""
    sender = charge.options(key=f"pay-{name}") if inner_key else charge
    PLANS[name] = lambda: sender.send(name).id
    BROKEN.add(name)
    run = run_plan.options(key=name, tags={"order": name}).send(name)
    BROKEN.clear()
    return run.id, run.result()


def restart(name: str = "a") -> Handle[Any]:
    return run_plan.options(key=name, restart_failed=True).send(name)


def replay_as_new_run(flow: LocalFlow, call: str) -> None:
    """Do what `flowctl replay` does for a failure that cannot be retried."""
    replays.replay(flow._control, call)
    flow.advance("1s")


def output(flow: LocalFlow, *words: str) -> str:
    text = run_command(flow._control, words)[1]
    flow.advance("1s")
    return " ".join(text.split())


@pytest.mark.slow
@on_sqlite
@pytest.mark.parametrize("first", [[], ["cancel", "--run", "RUN"], ["errors", "rm", "CALL"]])
def test_a_restart_pays_with_the_inner_key(flow: LocalFlow, first: list[str]) -> None:
    run, call = fail(inner_key=True)
    if first:
        output(flow, *({"RUN": run, "CALL": call}.get(word, word) for word in first))
    assert DONE == []

    new = restart()
    repair(flow)

    assert DONE == ["a"]
    assert tags.of_run(flow._control, new.id) == tags.of_run(flow._control, run) != []


@pytest.mark.slow
@on_sqlite
def test_a_restart_of_an_inner_key_keeps_the_tags(flow: LocalFlow) -> None:
    run, _ = fail(inner_key=True)
    new = charge.options(key="pay-a", restart_failed=True).send("a")
    assert DONE == ["a"]
    assert tags.of_run(flow._control, new.id) == tags.of_run(flow._control, run) != []


@pytest.mark.slow
@on_sqlite
def test_a_key_starts_again_after_its_replay_was_given_up(flow: LocalFlow) -> None:
    _, call = fail()
    BROKEN.add("a")
    replay_as_new_run(flow, call)
    BROKEN.clear()
    (replayed,) = flow._control.store.traffic.settlements.of_calls([call])
    output(flow, "errors", "rm", replayed.successor, "-y")

    restart()
    repair(flow)

    assert DONE == ["a"]


@pytest.mark.slow
@on_sqlite
def test_a_removed_replay_remembers_its_own_replay(flow: LocalFlow) -> None:
    _, call = fail()
    BROKEN.add("a")
    replay_as_new_run(flow, call)
    BROKEN.clear()
    (replayed,) = flow._control.store.traffic.settlements.of_calls([call])
    replay_as_new_run(flow, replayed.successor)
    output(flow, "errors", "rm", replayed.successor, "-y")

    output(flow, "errors", "retry", "--all", "-y")
    assert "was replayed" in output(flow, *RESTART)
    assert DONE == ["a"]


@on_sqlite
def test_a_restart_names_the_keys_that_it_leaves_out(flow: LocalFlow) -> None:
    PLANS["inner"] = lambda: charge.send("a").id
    PLANS["outer"] = lambda: run_plan.options(key="inner").send("inner").id
    BROKEN.add("a")
    restart("outer")
    BROKEN.clear()

    with pytest.warns(UserWarning, match="leaves out the calls with keys"):
        restart("outer")
    assert DONE == []

    repair(flow)
    assert DONE == ["a"]


@on_sqlite
def test_a_restart_changes_nothing_before_its_checks(flow: LocalFlow) -> None:
    BROKEN.add("a")
    charge.options(key="a").send("a")
    socket = sockets.find(flow._control, "tenants/tasks.charge")
    options = SendOptions(key="a", restart_failed=True)
    calls.messages(flow._control, socket, [calls.text_payload("a")], options)
    repair(flow)
    assert DONE == ["a"]


@on_sqlite
def test_a_restart_does_not_take_the_key_of_another_composition(flow: LocalFlow) -> None:
    BROKEN.add("a")
    charge.s("a").send(key="k")
    with pytest.raises(Refused, match="belongs to run"):
        run_plan.s("a").send(key="k", restart_failed=True)
    repair(flow)
    assert DONE == ["a"]


@pytest.mark.slow
@on_sqlite
def test_replayed_work_is_retried_only_by_name_and_with_a_confirmation(flow: LocalFlow) -> None:
    run, call = fail()
    fail("bystander")
    output(flow, "replay", run)

    assert "1 call sent again" in output(flow, "errors", "retry", "--all", "-y")
    assert "nothing was retried" in output(flow, "errors", "retry", call)
    assert DONE == ["a", "bystander"]

    output(flow, "errors", "retry", call, "-y")
    assert DONE == ["a", "bystander", "a"]


@pytest.mark.slow
@on_sqlite
def test_a_replayed_payment_is_remembered_after_a_cancellation(flow: LocalFlow) -> None:
    run, call = fail()
    replay_as_new_run(flow, call)
    output(flow, "cancel", "--run", run)

    assert "was replayed" in output(flow, *RESTART)
    assert DONE == ["a"]

    output(flow, "replay", "--tag", "order=a", "-y")
    assert DONE == ["a", "a"]


@on_sqlite
def test_a_replay_warns_of_a_retry(flow: LocalFlow) -> None:
    run, _ = fail()
    repair(flow)
    assert "was already retried" in output(flow, "replay", run)


@on_sqlite
def test_the_replay_of_a_run_warns_of_the_replay_of_its_payment(flow: LocalFlow) -> None:
    run, call = fail()
    replays.replay(flow._control, call)
    assert "was already replayed" in output(flow, "replay", run)


@pytest.mark.slow
def test_the_migration_derives_the_rows(flow: LocalFlow) -> None:
    control = flow._control
    runs = [fail(name)[0] for name in ("replayed", "restarted", "retried")]
    replays.replay(control, runs[0])
    restart("restarted")
    repair(flow)
    runs.append(fail("open")[0])
    settlements = control.store.traffic.settlements
    before = {(row.call_id, row.successor) for row in settlements.of_runs(runs)}

    (name,) = [name for _, name in schema.migrations() if name.endswith("_settlements.sql")]
    statements = (schema._FOLDER / name).read_text().split(";")
    for statement in ("DELETE FROM settlement", *(s for s in statements if "INSERT" in s)):
        control.store._database.execute(statement)

    assert {(row.call_id, row.successor) for row in settlements.of_runs(runs)} == before
    assert len(before) == 5  # the replay and the restart also settle the payment


def _retry(control: Control, _name: str, call: str) -> None:
    failed = failed_calls.failures(control, failed_calls.Choice(names=(call,)))
    retrying.retry(control, retry_checks.retriable(control, failed)[0])


def _restart(control: Control, name: str, _call: str) -> None:
    socket = sockets.find(control, "tenants/tasks.run_plan")
    options = SendOptions(key=name, restart_failed=True)
    with send_warnings.shown_by(lambda _: None):
        calls.send(control, socket, [calls.text_payload(name)], options)


def _replay(control: Control, _name: str, call: str) -> None:
    replays.replay(control, call)


def _at_once(controls: Sequence[Control], repairs: Sequence[Any], name: str, call: str) -> None:
    barrier = Barrier(len(repairs))

    def apply(control: Control, chosen: Any) -> None:
        barrier.wait()
        with suppress(FlowError):  # the other repair came first
            chosen(control, name, call)

    with ThreadPoolExecutor(len(repairs)) as pool:
        list(pool.map(apply, controls, repairs))


@pytest.mark.slow
@pytest.mark.parametrize("inner_key", [False, True])
def test_two_repairs_at_once_pay_once(flow: LocalFlow, state_url: str, inner_key: bool) -> None:
    pairs = combinations_with_replacement((_retry, _restart, _replay), 2)
    with closing(open_store(state_url)) as one, closing(open_store(state_url)) as other:
        controls = [replace(flow._control, store=store) for store in (one, other)]
        for number, pair in enumerate(pairs):
            name = str(number)
            _, call = fail(name, inner_key=inner_key)

            _at_once(controls, pair, name, call)
            flow.advance("1s")
            paid = DONE.count(name)
            _restart(flow._control, name, call)
            repair(flow)

            # A replay by ID repeats the work also if it comes second.
            assert 1 <= paid <= 1 + (_replay in pair), pair
            assert DONE.count(name) == paid, pair


@on_sqlite
def test_a_uuid_is_an_id_in_any_spelling_but_no_key(flow: LocalFlow) -> None:
    sent = UUID(charge.send("a").id)
    given: list[Any] = [sent, str(sent), str(sent).upper()]
    assert {charge.handle(call_id).status for call_id in given} == {"finished"}

    key: Any = uuid4()
    with pytest.raises(TypeError, match="the key must be text"):
        charge.handle(key=key)
    with pytest.raises(TypeError, match="the key must be text"):
        charge.s("a").send(key=key)
