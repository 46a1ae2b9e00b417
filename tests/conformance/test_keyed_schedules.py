"""The scheduler fires run-time schedules on both databases, and commands and changes know them."""

import io
import json
from collections.abc import Iterator
from contextlib import nullcontext
from datetime import timedelta
from pathlib import Path
from unittest.mock import Mock
from zoneinfo import ZoneInfoNotFoundError

import pytest
from msgspec.structs import replace

from flowctl import App
from flowctl.base.config.settings import load
from flowctl.client.schedules import ScheduleClient
from flowctl.errors import NotFound, Refused
from flowctl.features.backup.services import backups
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.services import keyed_schedule_checks
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.reports import Fire
from flowctl.model.networks.flow import Argument, NetworkSpec, SocketSpec
from flowctl.model.networks.schedule import Catchup, Overlap, Schedule
from flowctl.model.networks.stored_schedules import ScheduleFilter
from flowctl.model.states import Desired
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Selection
from flowctl.recipe.changes.diff import diff
from flowctl.services.calls import backfills, keyed_schedules, schedules
from flowctl.services.control import Control, open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.networks import affected, affected_schedules, recipes, sockets, undo
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.state.store import Store
from schedulerd.schedules import cron as cron_module
from schedulerd.schedules.cron import Cron
from tests.support import stores
from tests.support.scheduler_fixtures import HandClock

QUEUE = "shop.tasks.report"


def shop(*tasks: str, processor: str = "tasks") -> NetworkSpec:
    return NetworkSpec(name="shop", processors=(stores.processor(processor, *tasks),))


@pytest.fixture
def control(tmp_path: Path, state_url: str, store: Store) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings, name="test", clock=HandClock()) as opened:
        stores.apply(opened.store, shop("other", "report"))
        yield opened.for_user("test")


def save(control: Control, key: str, **options: object) -> None:
    schedule = Schedule(**{"every": 60, "payload": json.dumps({"tenant": key})} | options)
    new = keyed_schedules.NewSchedule(key, schedule, (f"tenant={key}",))
    keyed_schedules.save(control, sockets.find(control, "report"), new)


def declare(control: Control, schedule: Schedule) -> None:
    tick = SocketSpec(name="report", task="report", schedule=schedule)
    processor = replace(stores.processor("tasks", "report"), sockets=(tick,))
    stores.apply(control.store, NetworkSpec(name="shop", processors=(processor,)))


def not_fired(control: Control) -> list[str]:
    findings = keyed_schedule_checks.not_fired(control, control.store.flows.processors(""))
    return [finding.text for finding in findings]


def lateness(control: Control) -> object:
    model = FlowCache(control).fresh()
    monitor = AlertMonitor(control, Mock(), Mock(), 0)
    return monitor._schedules(model, model.processors, control.clock.now())


def lead(control: Control) -> Cron:
    return Cron(control, FlowCache(control), 0)


def fire(control: Control, cron: Cron, seconds: float = 0) -> int:
    """Pass time, and return the number of calls that the leader sends."""
    control.clock.pass_(seconds)
    cron._flow_cache.revision()
    control.broker.declare(cron._flow_cache.fresh().queues)
    calls = cron.fire(control.clock.now())
    while cron.seconds_to_due_time(control.clock.now()) <= 0:
        calls += cron.fire(control.clock.now())
    return calls


def tenants(control: Control, queue: str = QUEUE) -> list[str]:
    messages = control.broker.peek(queue, limit=1000)
    return sorted(json.loads(message.body)["tenant"] for message in messages)


def test_a_new_leader_fires_the_rest_of_a_burst_once(control, monkeypatch) -> None:
    monkeypatch.setattr(cron_module, "BATCH", 4)
    for key in "abcdefghij":
        save(control, key)
    first = lead(control)
    assert fire(control, first) == 0
    control.clock.pass_(60)
    assert first.fire(control.clock.now()) == 4
    for key in "abcdefghij":  # neither the fired nor the overdue ones change
        save(control, key)
    assert fire(control, lead(control)) == 6
    assert fire(control, first) == 0
    assert tenants(control) == list("abcdefghij")


def test_a_burst_delays_no_declared_schedule_and_skips_nothing(control, monkeypatch) -> None:
    monkeypatch.setattr(cron_module, "BATCH", 1)
    declare(control, Schedule(every=620, payload='{"tenant": "declared"}'))
    for key in "abcd":
        save(control, key, every=600, catchup=Catchup.SKIP)
    cron = lead(control)
    control.broker.declare(cron._flow_cache.fresh().queues)

    def batch(seconds: float) -> int:
        control.clock.pass_(seconds)
        return cron.fire(control.clock.now())

    assert [batch(seconds) for seconds in (600, 20, 20)] == [1, 2, 1]
    assert batch(40) == 0  # the leader was interrupted, so this time is missed
    assert len(control.store.events.list("schedule")) == 1


def test_slow_planning_ends_a_batch(control, monkeypatch) -> None:
    for key in "abcde":
        save(control, key)
    plan_step = cron_module.plan_step

    def plan_slowly(*arguments):
        control.clock.pass_(0.3)
        return plan_step(*arguments)

    monkeypatch.setattr(cron_module, "plan_step", plan_slowly)
    cron = lead(control)
    assert fire(control, cron) == 0
    control.clock.pass_(60)
    assert [cron.fire(control.clock.now()) for _ in range(4)] == [2, 2, 1, 0]


def test_overdue_schedules_are_reported(control) -> None:
    save(control, "acme")
    control.clock.pass_(360)
    assert not_fired(control) == ["run-time schedules are up to 5m late, such as tasks.report:acme"]
    assert lateness(control) == {("schedule", "shop", "tasks.report", "late"): 300}
    fire(control, lead(control))
    assert not not_fired(control)
    assert not lateness(control)


def test_missed_times_are_reported_until_the_schedule_is_deleted(control) -> None:
    save(control, "acme")
    fire(control, lead(control), 200)
    events = control.store.events.list("schedule")
    (finding,) = keyed_schedule_checks.missed(control, events)
    assert "backfill shop/tasks.report:acme --from" in finding.remedy
    schedules.take(control, "report:acme")
    assert not list(keyed_schedule_checks.missed(control, events))


def test_a_time_zone_that_the_leader_lacks_is_reported(control, monkeypatch) -> None:
    save(control, "acme", timezone="Europe/Kyiv")
    save(control, "bolt")
    with monkeypatch.context() as patch:
        patch.setattr("flowctl.planning.schedule.ZoneInfo", Mock(side_effect=ZoneInfoNotFoundError))
        assert fire(control, lead(control), 60) == 1
    assert not_fired(control) == [
        "the scheduler cannot read some schedules of tasks.report, which do not fire"
    ]
    assert fire(control, lead(control)) == 1
    assert not not_fired(control)
    control.store.flows.request("shop", "tasks", Desired.PAUSED)
    assert fire(control, lead(control), 600) == 0
    assert not not_fired(control)


@pytest.mark.slow
def test_a_restored_backup_continues_where_it_was_made(control) -> None:
    save(control, "acme", catchup=Catchup.ALL)
    save(control, "paused", paused=True)
    assert fire(control, lead(control), 60) == 1
    saved = control.store.schedules.find(ScheduleFilter())
    file = io.BytesIO()
    backups.write(control, file.write, backups.ignore_progress)
    schedules.delete_keyed(control, "report:*")
    file.seek(0)
    backups.restore(control, file, "backup", replace=True, report=backups.ignore_progress)
    assert control.store.schedules.find(ScheduleFilter()) == saved
    assert fire(control, lead(control), 120) == 2
    assert sum(backfills.plan(control, "report:acme", "150s").staying.values()) == 3


@pytest.mark.parametrize("is_move", [False, True])
@pytest.mark.slow
def test_a_new_name_keeps_the_schedules_that_were_stranded_there(control, is_move) -> None:
    save(control, "stranded")
    save(control, "both")
    stores.apply(control.store, shop("other", processor="slow"))
    stores.apply(control.store, shop("other", "report", processor="slow"))
    save(control, "both", payload='{"tenant": "newer"}')
    if is_move:
        stores.apply(control.store, shop("other", "report"))
    else:
        control.store.renaming.processor("shop", "slow", "tasks")
    assert fire(control, lead(control), 60) == 2
    assert tenants(control) == ["newer", "stranded"]


def test_a_change_after_the_leader_has_read_a_schedule_wins(control, monkeypatch) -> None:
    for key in ("deleted", "paused", "retimed", "same"):
        save(control, key)
    advance = control.store.schedules.advance

    def change_first(steps, *, term):
        monkeypatch.undo()
        schedules.take(control, "report:deleted")
        schedules.pause(control, "report:paused")
        save(control, "retimed", every=600)
        save(control, "same")
        return advance(steps, term=term)

    monkeypatch.setattr(control.store.schedules, "advance", change_first)
    assert fire(control, lead(control), 60) == 1
    assert tenants(control) == ["same"]


@pytest.mark.parametrize("few_calls", [False, True])
@pytest.mark.slow
def test_overlap_concerns_only_the_runs_of_one_schedule(control, monkeypatch, few_calls) -> None:
    monkeypatch.setattr("flowctl.state.calls.runs.FEW_OPEN_CALLS", 0)
    monkeypatch.setattr("flowctl.state.calls.runs._OPEN_CALLS_PER_SCHEDULE", 1 if few_calls else 9)
    save(control, "skips", overlap=Overlap.SKIP)
    save(control, "waits", overlap=Overlap.QUEUE_ONE)
    cron = lead(control)
    assert fire(control, cron, 60) == 2
    save(control, "new", overlap=Overlap.SKIP)
    assert fire(control, cron, 60) == 1
    assert [event.object for event in control.store.events.list("schedule")] == [
        "tasks.report:skips"
    ]
    for message in control.broker.peek(QUEUE):
        commit = stores.finished_commit(message.id, run_id=message.id)
        commit.is_scheduled = True
        control.store.traffic.recorder.commit([commit])
    assert fire(control, cron, 10) == 1
    assert tenants(control) == ["new", "skips", "waits", "waits"]


def test_the_schedules_of_a_paused_task_catch_up_by_their_rules(control) -> None:
    for catchup in Catchup:
        save(control, catchup.value, catchup=catchup)
    cron = lead(control)
    control.store.flows.request("shop", "tasks", Desired.PAUSED)
    assert fire(control, cron, 220) == 0
    assert control.store.schedules.next_check() is None
    control.store.flows.request("shop", "tasks", Desired.RUNNING)
    fire(control, cron)
    assert tenants(control) == ["all", "all", "all", "once"]


def test_the_commands_take_a_key(control) -> None:
    save(control, "a/b:c", cron="0 * * * *", every=0)
    cron = lead(control)
    address = "shop/tasks.report:a/b:c"
    assert backfills.submit(control, backfills.plan(control, address, "2h")).total == 3
    assert fire(control, cron) == 3
    assert sum(backfills.plan(control, address, "2h").staying.values()) == 3
    schedules.fire(control, address)
    row = schedules.put(control, address, None, payload='{"tenant": "new"}', timezone="Asia/Tokyo")
    assert (row.tags, row.schedule.cron) == (("tenant=a/b:c",), "0 * * * *")
    assert fire(control, cron, 3600) == 1
    assert tenants(control) == ["a/b:c"] * 4 + ["new"]
    assert kinds.sheet(control, "schedule", address).document["timezone"] == "Asia/Tokyo"
    assert schedules.pause(control, address).status == "paused"
    assert schedules.take(control, address) == "tasks.report:a/b:c"
    assert control.store.dump()["fire"] == []
    with pytest.raises(NotFound):
        schedules.pause(control, address)


@pytest.mark.parametrize("verb", ["pause", "set", "rm"])
@pytest.mark.slow
def test_undo_after_a_command_does_not_revert_the_change_before_it(control, verb) -> None:
    save(control, "acme")
    schedules.put(control, "other", Schedule(every=60))
    later = control.for_user("test")
    {
        "pause": lambda: schedules.pause(later, "report:acme"),
        "set": lambda: schedules.put(later, "report:acme", Schedule(every=5)),
        "rm": lambda: schedules.take(later, "report:acme"),
    }[verb]()
    with pytest.raises(Refused, match=rf"\(schedule {verb}\), cannot be undone"):
        undo.undo(control)
    assert schedules.scheduled_socket(control, "other").spec.schedule == Schedule(every=60)


@pytest.mark.slow
def test_listings_have_pages_and_filters(control) -> None:
    for number in range(schedules.PAGE_SIZE + 1):
        save(control, f"t{number:03}")
    assert "100 of 101 run-time" in kinds.page(control, "schedule").cuts[0].note
    assert kinds.page(control, "schedule", Selection(page=2)).names == ("tasks.report:t100",)
    tagged = Selection(calls=CallFilter(socket="report", tags=("t007",)))
    assert kinds.page(control, "schedule", tagged).names == ("tasks.report:t007",)
    assert sum(len(table.rows) for table in kinds.whole(control, "schedule", Selection())) == 101


@pytest.mark.slow
def test_schedules_follow_a_move_and_renamings(control) -> None:
    save(control, "acme")
    cron = lead(control)
    assert fire(control, cron, 60) == 1
    moved = shop("other", "report", processor="reports")
    assert not list(
        affected.disturbed_joins(control, diff(control.store.flows.spec("shop"), moved))
    )
    stores.apply(control.store, moved)
    control.store.renaming.processor("shop", "reports", "slow")
    control.store.renaming.network("shop", "saas", [])
    assert fire(control, cron) == 0
    assert fire(control, cron, 60) == 1
    assert tenants(control, "saas.slow.report") == ["acme"]
    assert keyed_schedules.present_network(control, "shop") == "saas"
    assert sum(backfills.plan(control, "report:acme", "90s").staying.values()) == 2


def test_a_removed_task_strands_its_schedules_until_it_returns(control) -> None:
    save(control, "acme")
    cron = lead(control)
    planned = recipes.plan(control, Recipe(spec=shop("other"), source=""))
    with pytest.raises(Refused, match=r"1 run-time schedule calls tasks\.report") as refusal:
        recipes.apply(control, planned)
    assert "flowctl schedule rm 'shop/tasks.report:*'" in refusal.value.remedy
    stores.apply(control.store, shop("other"))
    assert fire(control, cron, 60) == 0
    assert [row.status for row in schedules.list_schedules(control)] == ["stranded"]
    client = ScheduleClient(App("shop"), lambda: nullcontext((control, "shop", None)))
    assert [summary.next_at for summary in client.find(None, ())] == [None]
    assert len(list(keyed_schedule_checks.stranded(control, ""))) == 1
    stores.apply(control.store, shop("other", "report"))
    assert fire(control, cron) == 1
    stores.apply(control.store, shop("other"))
    assert schedules.delete_keyed(control, "report:*") == 1


def test_a_new_network_does_not_inherit_the_schedules_of_a_deleted_one(control) -> None:
    save(control, "acme")
    control.store.flows.delete_network("shop", purge=False)
    (warning,) = affected_schedules.deletion_warnings(control, "shop")
    assert "deletes 1 run-time schedule" in warning
    stores.apply(control.store, shop("report"))
    assert control.store.schedules.count(ScheduleFilter()) == 0


def test_a_plan_counts_the_schedules_whose_arguments_break(control) -> None:
    save(control, "a")
    save(control, "b", payload='{"tenant": 7}')
    text = Argument(name="tenant", position=0, kind="POSITIONAL_OR_KEYWORD")
    text = replace(text, schema='{"type":"string"}')
    warning = affected_schedules.misfit_warning(control, QUEUE, [text], hides_input=False)
    assert "no longer fits the arguments of 1 run-time schedule (b: " in warning


def test_a_declared_schedule_continues_after_a_leader_without_the_table(control) -> None:
    declare(control, Schedule(every=60))
    control.clock.pass_(60)
    earlier = Fire(socket=QUEUE, due_at=control.clock.now(), call_id="earlier")
    control.store.scheduling.fire([(earlier, None)], term=None)
    cron = lead(control)
    assert [fire(control, cron, seconds) for seconds in (59, 1)] == [0, 1]


def test_a_schedule_forgets_old_due_times_by_itself(control, monkeypatch) -> None:
    monkeypatch.setattr("flowctl.state.fleet.scheduling.KEPT_RUNS_OF_KEY", 3)
    monkeypatch.setattr("flowctl.state.fleet.scheduling._TRIM_EVERY", 1)
    save(control, "acme", every=86_400)
    cron = lead(control)
    assert sum(fire(control, cron, 86_400) for _ in range(6)) == 6
    assert control.store.scheduling.expire(control.clock.now() + timedelta(days=9)) == 0
    assert len(control.store.dump()["fire"]) == 3
    assert control.store.schedules.count(ScheduleFilter()) == 1
