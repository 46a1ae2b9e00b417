"""A program saves, lists, pauses and deletes run-time schedules; here in a local flow."""

import asyncio
import importlib
import sys
from datetime import UTC, date, datetime, timedelta

import pytest
from msgspec.structs import replace

from flowctl import LocalFlow
from flowctl.errors import InvalidInput
from flowctl.model.networks.stored_schedules import ScheduleFilter
from flowctl.services.records import tags as run_tags
from tests.support.projects import write

SOURCE = """
from datetime import date
from flowctl import App, Context

app = App("saas")

@app.task(context=True)
def report(context: Context, tenant: str, since: date | None = None) -> str:
    return f"{tenant} {context.due_at:%H:%M%z}"

@app.task(fair={"by": "tenant"})
def export(tenant: str) -> str:
    return tenant

@app.task
def provision(tenant: str) -> None:
    report.schedule(tenant, every="1h").save(tenant)
"""


@pytest.fixture
def saas(tmp_path, monkeypatch):
    write(tmp_path, {"keyed_saas.py": SOURCE})
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("keyed_saas")
    del sys.modules["keyed_saas"]


@pytest.fixture
def local_flow():
    with LocalFlow() as local:
        yield local


def test_each_schedule_fires_with_its_arguments_zone_and_tags(saas, local_flow):
    tags = {"tenant": "acme"}
    daily = saas.report.schedule("acme/daily", cron="0 8 * * *", timezone="Asia/Tokyo", tags=tags)
    saved = daily.save("acme", since=date(2026, 1, 2))
    saas.export.schedule("acme/daily", every="10h").save("bolt")
    assert saved.arguments == {"tenant": "acme", "since": date(2026, 1, 2)}
    assert f"{saved.next_at:%H:%M%z}" == "08:00+0900"
    assert saas.app.schedules.list(tags=tags) == saas.report.schedules.list() == [saved]
    local_flow.advance("2d")
    assert local_flow.results(saas.report) == ["acme 08:00+0900"] * 2
    assert local_flow.results(saas.export) == ["bolt"] * 4
    call = local_flow._calls("finished", "saas", "tasks.report")[0]
    found = run_tags.of_run(local_flow._control, call.run_id)
    assert [(tag.name, tag.value) for tag in found] == [("tenant", "acme")]


def test_a_zone_that_this_machine_lacks_does_not_break_the_list(saas, local_flow):
    for key in ("known", "unknown"):
        saas.export.schedule(key, cron="0 8 * * *", timezone="Asia/Calcutta").save(key)
    schedules = local_flow._control.store.schedules
    (stored,) = schedules.find(ScheduleFilter(key="unknown"))
    schedules.save(replace(stored, schedule=replace(stored.schedule, timezone="Asia/Atlantis")))

    known, unknown = saas.app.schedules.list()

    assert f"{known.next_at:%H:%M%z}" == "08:00+0530"
    assert (unknown.timezone, unknown.next_at) == ("Asia/Atlantis", None)


def test_saving_again_keeps_the_due_times_and_the_pause(saas, local_flow):
    for number in range(7):
        saas.export.schedule("k", every="1h").save(f"v{number}")
        local_flow.advance("25m")
    assert local_flow.results(saas.export) == ["v2", "v4"]
    assert saas.export.schedules.pause("k") == 1
    assert saas.export.schedule("k", every="2h").save("paused").paused
    local_flow.advance("9h")
    assert not saas.export.schedule("k", every="2h", paused=False).save("active").paused
    local_flow.advance("2h")
    assert local_flow.results(saas.export) == ["v2", "v4", "active"]


def test_a_tenant_is_paused_resumed_and_deleted_by_tag(saas, local_flow):
    async def manage():
        for task in (saas.report, saas.export):
            for tenant in ("acme", "Acme"):
                await task.schedule(tenant, every="1h", tags={"tenant": tenant}).asave(tenant)
        schedules = saas.app.schedules
        assert await schedules.apause(tags={"tenant": "acme"}) == 2
        local_flow.advance("3h")
        assert await schedules.aresume(tags={"tenant": "acme"}) == 2
        assert await schedules.adelete(tags={"tenant": "Acme"}) == 2
        assert await schedules.adelete("unknown") == 0
        return [(one.task, one.key) for one in await schedules.alist()]

    assert asyncio.run(manage()) == [("export", "acme"), ("report", "acme")]
    local_flow.advance("1h")
    assert local_flow.results(saas.export) == ["Acme"] * 3 + ["acme"]


@pytest.mark.parametrize(("change", "word"), [("pause", "paused"), ("delete", "removed")])
def test_queued_calls_are_cancelled_with_their_schedule(saas, local_flow, change, word):
    for task in (saas.report, saas.export):
        for key in ("gone", "stays"):
            task.schedule(key, every="1h").save(key)
    local_flow.pause()
    local_flow.advance("61m")
    getattr(saas.app.schedules, change)("gone")
    local_flow.resume()
    assert local_flow.results(saas.export) == ["stays"]
    assert len(local_flow.results(saas.report)) == 1
    reasons = [call.failure.message for call in local_flow._calls("cancelled")]
    assert reasons == [f"its schedule was {word} before it started"] * 2


def test_a_single_time_runs_once_and_can_be_saved_again(saas, local_flow):
    once = saas.export.schedule("k", at=datetime.now(UTC) + timedelta(hours=1))
    once.save("acme")
    local_flow.advance("2h")
    assert once.save("acme").next_at is None
    local_flow.advance("2h")
    assert local_flow.results(saas.export) == ["acme"]


def test_bad_input_is_refused_and_changes_nothing(saas, local_flow):
    before = [saas.export.schedule("k", cron="@daily").save("acme")]
    options = {
        "minute": {"cron": "61 * * * *"},
        "printable": {"cron": "* * * * *\0"},
        "expected a text": {"cron": 5},
        "exactly one": {"cron": "@daily", "every": 60},
        "1 second": {"every": float("nan")},
        "not a duration": {"every": "often"},
        "has passed": {"at": "2001-01-01T00:00"},
        "invalid time": {"at": "tomorrow"},
        'zone "Mars/Olympus"': {"every": 60, "timezone": "Mars/Olympus"},
        'zone "Europe"': {"every": 60, "timezone": "Europe"},
        "`overlap`": {"every": 60, "overlap": "never"},
        "tag": {"every": 60, "tags": {"a b": 1}},
    }
    for message, given in options.items():
        with pytest.raises(InvalidInput, match=message):
            saas.export.schedule("k", **given).save("other")
    for key in ("", "*", "a\nb", "x" * 201, 7, "\ud800"):
        with pytest.raises(InvalidInput, match="invalid key"):
            saas.export.schedule(key, every=60).save("other")
    for arguments in ((7,), (), ("a", "b"), ("x" * 70_000,)):
        with pytest.raises(InvalidInput):
            saas.export.schedule("k", every=60).save(*arguments)
    for selection in ({}, {"tags": {}}, {"key": ""}):
        with pytest.raises(InvalidInput):
            saas.app.schedules.delete(**selection)
    assert saas.app.schedules.list() == before


def test_a_deletion_of_records_warns_of_the_schedules_that_remain(saas, local_flow):
    saas.export.schedule("k", every="1h", tags={"tenant": "acme"}).save("acme")
    local_flow.advance("1h")
    with pytest.warns(UserWarning, match="leaves 1 run-time schedule with these tags"):
        saas.app.delete_calls({"tenant": "acme"})
    assert local_flow.results(saas.export) == []


def test_a_task_saves_a_schedule(saas, local_flow):
    saas.provision.call("acme")
    assert [(one.key, one.every) for one in saas.app.schedules.list()] == [("acme", 3600)]
    local_flow.advance("1h")
    assert len(local_flow.results(saas.report)) == 1
