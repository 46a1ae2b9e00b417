"""A cancellation or deletion by tags applies to all runs that were sent before it, also from a task."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from enum import Enum
from typing import Any
from uuid import UUID

import pytest

from flowctl import App, CallFailed, DeletedCalls, LocalFlow, parallel
from flowctl.errors import NotFound, Refused
from flowctl.model.calls.tag_requests import TagAction
from flowctl.services.records import tags
from flowctl.services.runs import request_passes, tag_requests, tagged_cancellations
from flowctl.services.runs.request_passes import RequestPasses
from tests.apps.billing_app import (
    BROKEN,
    DONE,
    PLANS,
    Transfer,
    app,
    await_transfer,
    bill,
    charge,
    end_delays,
    flow,
    forgive,
    notify,
    run_plan,
    summarize,
    transfers,
)
from tests.support.advice import run_command
from tests.unit.client.test_tagged_deletions import GONE, TAG, on_sqlite, places_with

__all__ = ["flow"]
pytestmark = pytest.mark.slow


@contextmanager
def paused(flow: LocalFlow) -> Iterator[None]:
    flow.pause()
    yield
    flow.resume()


def remove_tenant() -> None:
    app.schedules.delete(tags=TAG)
    app.cancel_runs(TAG)
    app.delete_calls(TAG)


def cancel() -> None:
    app.cancel_runs(TAG)


def erase() -> None:
    app.delete_calls(TAG)


def in_task(act: Callable[[], Any]) -> Any:
    PLANS["act"] = act
    return run_plan.send("act")


@pytest.fixture
def as_caller(monkeypatch: pytest.MonkeyPatch) -> None:
    """Senders record no tags of inputs, as with the role `caller`."""
    monkeypatch.setattr(tags, "_with_inputs", lambda *_: set())


def test_a_task_removes_a_tenant(flow: LocalFlow) -> None:
    for tenant in (GONE, "other"):
        notify.send(tenant)
        bill.send(tenant)
        notify.options(delay="3d").send(tenant)
        notify.schedule(tenant, every="30d", tags={"tenant": tenant}).save(tenant)
    DONE.clear()

    in_task(remove_tenant).result()
    end_delays(flow)
    assert DONE == ["other", "other"]
    assert places_with(flow, GONE) == set()
    assert [schedule.key for schedule in app.schedules.list()] == ["other"]
    assert len(app.list_runs({"tenant": "other"})) == 3

    assert notify.call(GONE) == GONE
    flow.advance("1m")
    assert len(app.list_runs(TAG)) == 1


@on_sqlite
@pytest.mark.usefixtures("as_caller")
def test_calls_whose_tags_are_unknown_end_and_are_erased(flow: LocalFlow) -> None:
    with paused(flow):
        earlier = [notify.send(GONE), notify.options(delay="3d").send(GONE)]
        notify.send("other")
        assert app.cancel_runs(TAG) == []
        app.delete_calls(TAG)
        later = notify.send(GONE)
    flow.advance("1m")
    assert DONE == ["other", GONE]
    assert [run.id for run in app.list_runs(TAG)] == [later.id]
    assert not any(places_with(flow, handle.id) & {"call", "timer"} for handle in earlier)


@on_sqlite
@pytest.mark.usefixtures("as_caller")
def test_a_rule_follows_the_new_name_of_its_app(flow: LocalFlow) -> None:
    control = flow._control
    app.cancel_runs(TAG)
    assert run_command(control, ["rename", "app", "tenants", "clients", "--force"])[0] == 0
    _, keys = control.store.traffic.cancels.cancelled_after(0, "clients")
    assert [key.partition("/")[0] for key in keys] == ["tagged"]
    assert len(control.store.traffic.tag_requests.rules("clients")) == 1


@on_sqlite
def test_a_deletion_spares_the_runs_that_were_open_and_not_cancelled(flow: LocalFlow) -> None:
    finishing, cancelled_later, cancelled = (bill.send(GONE) for _ in range(3))
    with paused(flow):
        cancelled.cancel()
        in_task(erase)
    cancelled_later.cancel()
    end_delays(flow)
    assert {run.id for run in app.list_runs(TAG)} == {finishing.id, cancelled_later.id}
    assert finishing.result() == GONE


@on_sqlite
def test_a_late_scheduler_erases_only_what_had_ended(flow: LocalFlow) -> None:
    ended = notify.send(GONE)
    running = bill.send(GONE)
    requests = flow._control.store.traffic.tag_requests
    tag_requests.store(flow._control, TagAction.DELETE, (f"tenant={GONE}",), force=False)
    (request,) = requests.unfinished()
    requests.finish(request)
    end_delays(flow)
    assert len(app.list_runs(TAG)) == 2

    requests.add([request])
    flow.advance("1m")
    assert [run.id for run in app.list_runs(TAG)] == [running.id] != [ended.id]


@on_sqlite
def test_a_new_leader_completes_a_request(flow: LocalFlow, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tags, "_PORTION", 2)
    notify.send_many([GONE] * 5 + ["other"])
    control = flow._control
    tag_requests.store(control, TagAction.DELETE, (f"tenant={GONE}",), force=False)
    RequestPasses(control).run()
    assert len(tags.runs(control, (f"tenant={GONE}",))) == 3

    successor = RequestPasses(control)
    assert [successor.run() for _ in range(3)] == [1, 1, 0]
    assert places_with(flow, GONE) == set()
    assert flow.results(notify) == ["other"]


@on_sqlite
def test_the_scheduler_leaves_a_large_request_to_its_program_for_longer(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch
) -> None:
    notify.send_many([GONE] * 5)
    control, selector = flow._control, (f"tenant={GONE}",)
    assert len(flow.results(notify)) == 5
    tag_requests.store(control, TagAction.DELETE, selector, force=False, passes=1)

    with monkeypatch.context() as patched:
        patched.setattr(request_passes, "_SECONDS_PER_RUN", 3600)
        RequestPasses(control).run_all()
        assert len(tags.runs(control, selector)) == 5

    RequestPasses(control).run_all()
    assert tags.runs(control, selector) == []


@on_sqlite
def test_the_request_of_a_task_ends_no_other_work(flow: LocalFlow) -> None:
    PLANS["strict"] = lambda: bill.map(["a", GONE]) | summarize
    PLANS["lenient"] = lambda: bill.map(["b", GONE], omit_cancelled=True) | summarize
    strict, lenient = run_plan.send("strict"), run_plan.send("lenient")

    def cancel_and_continue() -> Any:
        app.cancel_runs(TAG)
        return charge.options(delay="1h").s("after")

    PLANS["act"] = cancel_and_continue
    own = run_plan.options(tags=TAG).send("act")
    end_delays(flow)
    assert (lenient.result(), own.result()) == ("b", "after")

    with pytest.raises(CallFailed, match="withheld"):
        strict.result()
    assert sorted(DONE) == ["a", "after", "b"]


@on_sqlite
def test_cancelled_work_does_not_run_beside_the_work_of_others_in_its_calls(
    flow: LocalFlow,
) -> None:
    def send_both() -> Any:
        charge.options(delay="1h").send("sent")
        bill.send("other")
        return charge.options(delay="1h").s("step") | charge

    PLANS["both"] = send_both
    PLANS["future"] = lambda: notify.options(delay="1h").s("third") | charge.s("future")
    for plan in ("both", "future"):
        run_plan.options(tags=TAG).send(plan)
    charge.options(delay="1h").send("bystander")

    in_task(cancel)
    end_delays(flow)
    assert sorted(DONE) == ["bystander", "other", "third"]


@on_sqlite
def test_the_requests_of_a_failed_task_have_no_effect(flow: LocalFlow) -> None:
    waiting = notify.options(delay="3d").send(GONE)

    def then(act: Callable[[], Any]) -> None:
        remove_tenant()
        notify.schedule("k", every="1d").save("other")
        act()

    failures: list[tuple[Callable[[], Any], str]] = [
        (lambda: 1 / 0, "division by zero"),
        (lambda: len(app.cancel_runs(TAG)), "cannot read the result"),
        (lambda: app.delete_calls(TAG).count, "cannot read the result"),
        (lambda: app.delete_calls(GONE), "with their names"),
        (lambda: app.cancel_runs({}), "no tag given"),
        (app.schedules.delete, "no schedule is selected"),
        (lambda: notify.schedule("k", cron="never").save("x"), "invalid cron expression"),
        (lambda: App("other").cancel_runs(TAG), "reaches only its app"),
        (app.list_runs, "not in a task"),
    ]
    for act, message in failures:
        with pytest.raises(CallFailed, match=message):
            in_task(lambda act=act: then(act)).result()  # type: ignore[misc]
    assert app.schedules.list() == []
    end_delays(flow)
    assert waiting.result() == GONE


def decline(*_: Any, **__: Any) -> None:
    raise Refused("not confirmed")


def unfinished(flow: LocalFlow) -> int:
    return len(flow._control.store.traffic.tag_requests.unfinished())


@on_sqlite
@pytest.mark.parametrize("repair", ["restart", "replay"])
def test_a_repair_after_a_cancellation_runs(
    flow: LocalFlow, repair: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    requests = flow._control.store.traffic.tag_requests
    monkeypatch.setattr(type(requests), "finish", lambda *_: None)  # as behind a long queue
    BROKEN.add(GONE)
    PLANS["order"] = lambda: notify.send(GONE).id
    failed = run_plan.options(key="k").send("order")
    PLANS["order"] = lambda: notify.options(delay="1h").send(GONE).id
    BROKEN.clear()
    earlier = notify.options(delay="1h").send(GONE)

    with paused(flow):
        app.cancel_runs(TAG)
        if repair == "restart":
            run_plan.options(key="k", restart_failed=True).send("order")
        else:
            assert run_command(flow._control, ["replay", failed.id, "-y"])[0] == 0
    RequestPasses(flow._control, 0).run_all()
    end_delays(flow)
    assert (DONE, earlier.status) == ([GONE], "cancelled")


def test_a_step_counts_as_sent_with_its_run(flow: LocalFlow) -> None:
    def plan(tenant: str) -> Any:
        return charge.options(delay="1h").s("first") | notify.s(tenant)

    for tenant in (GONE, "other"):
        plan(tenant).send()
    PLANS["later"] = lambda: plan(GONE)
    with paused(flow):
        run_plan.send("later")
        assert len(app.cancel_runs(TAG)) == 1
        app.delete_calls(TAG)
        later = run_plan.send("later")
    RequestPasses(flow._control, 0).run_all()

    end_delays(flow)
    assert sorted(DONE) == sorted(["first"] * 4 + ["other", GONE])
    assert later.result() == GONE
    steps = flow._control.store.traffic.calls.of_runs([run.id for run in app.list_runs(TAG)])
    assert [call.run_id for call in steps if call.socket.endswith("notify")] == [later.id]


@on_sqlite
def test_a_future_step_does_not_end_the_branches_beside_it(flow: LocalFlow) -> None:
    first = charge.options(delay="1h").s("first")
    strict = (first | notify.map([GONE, "a"])).send()
    lenient = (first | notify.map([GONE, "b"], omit_cancelled=True)).send()
    with pytest.raises(Refused, match=f"run {strict.id} continues: .* 1 other step would end"):
        app.cancel_runs(TAG)
    end_delays(flow)
    assert (strict.result(), lenient.result()) == ([GONE, "a"], ["b"])


def test_the_calls_of_others_do_not_keep_a_request(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch
) -> None:
    control = flow._control
    passes = RequestPasses(control, 0)
    with paused(flow):
        notify.send("earlier")
        tag_requests.store(control, TagAction.CANCEL, (f"tenant={GONE}",), force=False)
        passes.run_all()
        passes.run_all()
        assert unfinished(flow) == 1
        monkeypatch.setattr(RequestPasses, "run_all", lambda _: None)  # of the local scheduler
        notify.send("later")
    monkeypatch.undo()

    with paused(flow):
        notify.send("queued")
        assert unfinished(flow) == 1
        passes.run_all()
        assert unfinished(flow) == 0
    assert DONE == ["earlier", "later", "queued"]


@on_sqlite
def test_a_held_call_does_not_keep_a_request(flow: LocalFlow) -> None:
    kept = App("contracts")
    signed = kept.event("signed", Transfer, by="order", keep="30d", tags={"tenant": "account"})
    flow.load(kept)
    signed.send({"order": 1, "account": "other"})
    kept.cancel_runs(TAG)
    kept.delete_calls(TAG)
    flow.advance("20s")
    assert (unfinished(flow), [run.status for run in kept.list_runs()]) == (0, ["kept"])


@on_sqlite
def test_a_task_cancels_by_a_key_an_enumeration_or_a_generator(flow: LocalFlow) -> None:
    tenants = Enum("tenants", {"A": "a", "B": "b"}, type=str)
    for name in ("a", "b", "c", "other"):
        notify.options(delay="1d").send(name)
    for key in ("reminder", "other key"):
        charge.options(key=key, delay="1d").send(key)

    def cancel() -> None:
        app.cancel_runs("reminder")
        app.cancel_runs({"tenant": tenants.A})
        app.cancel_runs(term for term in ["tenant=c"])  # type: ignore[arg-type]

    assert len(app.cancel_runs({"tenant": tenants.B})) == 1
    in_task(cancel).result()
    end_delays(flow)
    assert sorted(DONE) == ["other", "other key"]


@on_sqlite
def test_a_stored_request_finds_a_queued_call_by_its_key(flow: LocalFlow) -> None:
    with paused(flow):
        for key in ("reminder", "other"):
            charge.options(key=key).send(key)
        tag_requests.store(flow._control, TagAction.CANCEL, ("reminder",), force=False)
        RequestPasses(flow._control).run_all()
    assert DONE == ["other"]


@on_sqlite
def test_a_refused_run_continues_and_is_not_erased(flow: LocalFlow) -> None:
    PLANS["both"] = lambda: [notify.options(delay="1h").send(name).id for name in (GONE, "other")]
    mixed = run_plan.options(tags=TAG).send("both")
    notify.options(delay="1h").send(GONE)

    with pytest.raises(Refused, match=f"run {mixed.id} continues"):
        app.cancel_runs(TAG)
    in_task(erase)
    flow.advance("1m")
    end_delays(flow)
    assert sorted(DONE) == sorted([GONE, "other"])
    assert [run.id for run in app.list_runs(TAG)] == [mixed.id]
    assert len(flow._control.store.traffic.calls.run(mixed.id)) == 3


@on_sqlite
@pytest.mark.usefixtures("as_caller")
def test_a_cancellation_is_stored_unless_it_is_declined(flow: LocalFlow) -> None:
    control = flow._control
    for _ in range(2):
        charge.options(tags={"tenant": "b"}, delay="1h").send("b")
    assert "not confirmed" in run_command(control, ["cancel", "--tag", "tenant=b"], decline)[1]
    assert control.store.traffic.tag_requests.rules("tenants") == []

    mistyped = replace(control, settings=replace(control.settings, network="tenant"))
    with pytest.raises(NotFound):
        tagged_cancellations.cancel(mistyped, ("tenant=b",))

    # The tags of these calls are not on record.
    for tenant in (GONE, "b", "c", "d", "other"):
        notify.options(delay="1h").send(tenant)
    assert run_command(control, ["cancel", "--tag", f"tenant={GONE}"])[0] == 0
    assert run_command(control, ["cancel", "--tag", "tenant=c", "--only-tagged"])[0] == 0
    assert tagged_cancellations.cancel(control, ("tenant=d",)) == []
    assert run_command(control, ["cancel", "--tag", "tenant=b", "-y"])[0] == 0
    end_delays(flow)
    assert DONE == ["other"]


def test_a_uuid_matches_in_any_spelling(flow: LocalFlow) -> None:
    tenant = UUID("5c1e7a90-3b2d-4f6e-8a41-9d0c2b7e6f13")
    mixed = str(tenant).replace("c", "C")
    for text in (str(tenant), str(tenant).upper(), tenant.hex, tenant.urn, mixed):
        notify.send(text)
        charge.options(tags={"tenant": text}).send("x")
    notify.send(str(tenant)[:-1] + "4")
    notify.schedule("k", every="1d", tags={"tenant": tenant.hex.upper()}).save("x")

    assert app.schedules.delete(tags={"tenant": tenant}) == 1
    assert app.delete_calls({"tenant": mixed}) == DeletedCalls(count=10)
    assert len(app.list_runs()) == 1


@on_sqlite
def test_the_event_that_a_run_has_received_is_erased(flow: LocalFlow) -> None:
    for order, tenant in enumerate((GONE, "other")):
        await_transfer.options(tags={"tenant": tenant}).send(order)
        transfers.send({"order": order, "account": f"{tenant}-account"})
    flow.advance("1m")
    assert not app.delete_calls(TAG).open_runs
    assert places_with(flow, GONE) == set()
    assert len(flow.results(transfers)) == 1


@on_sqlite
def test_the_later_branches_of_a_cancelled_step_end_with_it(flow: LocalFlow) -> None:
    first = notify.options(delay="1h").s(GONE)
    (first | parallel(notify.s(GONE), charge.s("receipt"))).send()
    app.cancel_runs(TAG)
    end_delays(flow)
    assert DONE == []


@on_sqlite
def test_a_later_step_of_another_tenant_is_not_cancelled(flow: LocalFlow) -> None:
    (charge.options(delay="1h").s("first") | notify.s(GONE) | notify.s("other")).send()
    with pytest.raises(Refused, match="1 other step would end"):
        app.cancel_runs(TAG)
    end_delays(flow)
    assert DONE == ["first", GONE, "other"]


@on_sqlite
def test_a_step_after_a_returned_composition_is_not_cancelled(flow: LocalFlow) -> None:
    PLANS["inner"] = lambda: charge.options(delay="1h").s("first") | notify.s(GONE)
    (run_plan.s("inner") | notify.s("other")).send()
    with pytest.raises(Refused, match="1 other step would end"):
        app.cancel_runs(TAG)
    end_delays(flow)
    assert DONE == ["first", GONE, "other"]


@on_sqlite
def test_a_finished_step_does_not_end_the_steps_after_it(flow: LocalFlow) -> None:
    (notify.s(GONE) | charge.options(delay="1h").s("next") | notify.s("other")).send()
    with pytest.raises(Refused, match="1 other step would end"):
        app.cancel_runs(TAG)
    end_delays(flow)
    assert DONE == [GONE, "next", "other"]


@on_sqlite
@pytest.mark.parametrize("is_own", [True, False])
def test_a_restarted_inner_key_has_the_tags_of_its_senders(flow: LocalFlow, is_own: bool) -> None:
    PLANS["order"] = lambda: [notify.send(GONE).id, charge.options(key="pay").send("a").id]
    BROKEN.add("a")
    run_plan.options(tags=TAG if is_own else {}).send("order")
    BROKEN.clear()
    charge.options(key="pay", restart_failed=True, delay="1h").send("a")

    app.cancel_runs(TAG, force=not is_own)
    end_delays(flow)

    assert ("a" in DONE) is not is_own


@on_sqlite
def test_an_erased_event_can_be_sent_again(flow: LocalFlow) -> None:
    event = {"order": 1, "account": "a"}
    for _ in range(2):
        wait = await_transfer.options(tags=TAG).send(1)
        transfers.send(event)
        assert wait.result("1m") == event
        flow.advance("1m")
        assert app.delete_calls(TAG).count


@on_sqlite
def test_the_handler_of_an_item_is_erased_with_the_item(flow: LocalFlow) -> None:
    BROKEN.update((GONE, "other"))
    PLANS["monthly"] = lambda: notify.catch(forgive).map([GONE, "other"])
    run_plan.send("monthly").result()
    assert app.delete_calls(TAG).count == 2
    inputs = repr(flow._control.store.dump()["call"])
    assert (GONE in inputs, "other" in inputs, len(flow.results(forgive))) == (False, True, 1)
