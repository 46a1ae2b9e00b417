"""A deletion by tags leaves nothing of a customer's ended runs, and spares other customers."""

import asyncio
from base64 import b64encode
from typing import Any

import pytest

from flowctl import DeletedCalls, LocalFlow
from flowctl.errors import InvalidInput
from flowctl.services.queues import queues
from flowctl.services.values import collection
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
from tests.support.advice import run_command

__all__ = ["flow"]
on_sqlite = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
GONE = "erased-tenant"
TAG = {"tenant": GONE}


def places_with(flow: LocalFlow, text: str) -> set[str]:
    """Return the tables, the queues and the stored files that contain a text."""
    control = flow._control
    # A dump has bytes as base64, in which a text has three forms.
    forms = [text, *(b64encode(text[skip:].encode()).decode()[:12] for skip in range(3))]
    tables = {name: repr(rows) for name, rows in control.store.dump().items()}
    places = {name for name, rows in tables.items() if any(form in rows for form in forms)}
    is_sqlite = control.settings.state.startswith("sqlite")
    files = [
        path for path in control.store.values.home.glob("**/*") if is_sqlite and path.is_file()
    ]
    places |= {"files" for path in files if text.encode() in path.read_bytes()}
    for queue in queues.every_queue(control):
        if any(text.encode() in message.body for message in queues.all_messages(control, queue)):
            places.add(queue)
    return places


@pytest.mark.slow
def test_nothing_of_the_ended_runs_remains(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(collection, "LEAST_AGE", 0.0)
    notify.options(key=GONE).send(GONE, GONE * 100_000)
    other = notify.send("other", "o" * 2_000_000)
    bill.send(GONE)
    notify.options(delay="1d").send(GONE)
    BROKEN.add(GONE)
    notify.send(GONE)
    bill.send(GONE)
    provision.send(GONE)
    assert {"call", "run_tag", "canvas", "tenants.tasks.notify.dead"} <= places_with(flow, GONE)
    assert len(flow._control.store.values.list_values()) == 4

    assert len(app.delete_calls(TAG).open_runs) == 2
    app.cancel_runs(TAG)
    deleted = asyncio.run(app.adelete_calls(TAG))
    assert deleted == DeletedCalls(count=3)
    end_delays(flow)
    # The manual names what remains: the messages of exceptions, in the stream of events.
    assert places_with(flow, GONE) == {"event"}
    events = repr(flow._control.store.dump()["event"])
    assert GONE not in events.replace(f"ValueError: {GONE}", "")
    assert len(flow._control.store.values.list_values()) == 2
    assert len(notify.handle(other.id).result()) == 2_000_000
    assert app.delete_calls(TAG) == DeletedCalls()


@on_sqlite
def test_a_shared_run_keeps_the_calls_of_others(flow: LocalFlow) -> None:
    PLANS["monthly"] = lambda: bill.map(["a", GONE]) | summarize
    month = run_plan.send("monthly")
    assert app.delete_calls(TAG) == DeletedCalls(open_runs=(month.id,))
    flow.advance("2h")
    assert app.delete_calls(TAG) == DeletedCalls(count=2, shared_runs=(month.id,))
    assert flow.results(bill) == ["a"]
    assert month.run_summary().status == "done"
    assert places_with(flow, GONE) == {"call", "result", "run_tag"}  # the summary, and its input

    questions: list[str] = []
    words = ["delete", "calls", "--tag", f"tenant={GONE}"]
    code, output = run_command(flow._control, words)
    assert (code, month.id in output, flow.results(bill)) == (0, True, ["a"])
    run_command(flow._control, [*words, "--force"], lambda _, text, **__: questions.append(text))
    assert questions == ["Delete 5 recorded calls, including the other work of 1 run?"]
    flow.advance("1s")  # the scheduler ends the request
    assert places_with(flow, GONE) <= {"journal"}


@on_sqlite
def test_the_key_of_a_deleted_run_starts_again(flow: LocalFlow) -> None:
    composition = bill.s(GONE).options(tags=TAG)
    bill.options(key="k").send(GONE)
    composition.send(key="k")
    app.cancel_runs(TAG)
    assert not app.delete_calls(TAG).open_runs
    assert bill.options(key="k").call(GONE) == composition.call(key="k") == GONE


@pytest.mark.slow
@on_sqlite
@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("task", [notify, bill])
def test_the_former_calls_of_a_restarted_key_are_deleted(
    flow: LocalFlow, task: Any, is_shared: bool
) -> None:
    PLANS["send"] = lambda: task.options(key="k", restart_failed=True).send(GONE).id
    send = (lambda: run_plan.send("send")) if is_shared else PLANS["send"]
    BROKEN.add(GONE)
    send()
    send()
    BROKEN.clear()
    send()
    end_delays(flow)
    assert not app.delete_calls(TAG).open_runs
    assert places_with(flow, GONE) == ({"event", "run_tag"} if is_shared else {"event"})


@on_sqlite
def test_the_shell_fails_for_open_runs_and_vague_selections(flow: LocalFlow) -> None:
    run = bill.send(GONE)
    words = ["delete", "calls", "--tag", f"tenant={GONE}"]
    code, output = run_command(flow._control, words)
    assert code
    assert f"the runs {run.id} keep their records" in output
    assert run_command(flow._control, [*words, "--before", "1d"])[0] == 2
    with pytest.raises(InvalidInput, match="with their names"):
        app.delete_calls(GONE)
