"""The pause of a socket outlasts changes of its network, and has a history, on both databases."""

import io
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Conflict
from flowctl.features.backup.services import backups
from flowctl.recipe.load.parse import parse
from flowctl.services import change_log, deletions, operations
from flowctl.services.calls import schedules
from flowctl.services.cluster import health
from flowctl.services.control import Control, open_control
from flowctl.services.editing import copies
from flowctl.services.networks import (
    network_requests,
    recipe_reading,
    recipes,
    renaming,
    restoring,
    undo,
)
from flowctl.services.networks.plans import Plan
from flowctl.services.sources.planned_code import Origin
from flowctl.state.store import Store

RECIPE = """
network: shop
processors:
  tasks:
    source: &code {{code: "def charge(x): return x\\ndef mail(x): return x"}}
    sockets: {{mail: mail, {tasks}}}
  other:
    source: *code
    sockets: {{mail: mail, {other}}}
{further}
"""
CHARGE = "charge: {every: 1h}"
BANK = "  bank: {source: *code, sockets: {charge: {every: 1h}}}"
REPORTS = "  reports: {source: *code, sockets: {nightly: {task: mail, every: 1d}}}"


def apply(control: Control, tasks: str = CHARGE, other: str = "", further: str = "") -> Plan:
    text = RECIPE.format(tasks=tasks, other=other, further=further)
    recipe = recipe_reading.from_spec(parse(text))
    planned = recipes.plan(control, recipe, origin=Origin.RECIPE)
    recipes.apply(control.for_user("cli"), planned)
    return planned


def request(control: Control, verb: str, address: str = "tasks.charge") -> None:
    operations.find(verb, "socket").run(control.for_user("cli"), address, "")


def paused(control: Control) -> list[str]:
    found = [f"{own.network}/{own.name}" for own in control.store.flows.sockets() if own.paused]
    processors = control.store.flows.processors()
    assert found == [f"{own.network}/{name}" for own in processors for name in own.paused_sockets]
    return found


@pytest.fixture
def control(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    """A control of a network whose task `tasks.charge` is paused."""
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        apply(opened)
        request(opened, "pause")
        yield opened.for_user("cli")


def test_a_pause_is_one_entry_that_makes_no_version_and_can_be_undone(control: Control) -> None:
    request(control, "pause")
    entry, applied = change_log.history(control)
    assert (entry.action, entry.result) == ("pause", "socket tasks.charge running > paused")
    assert (entry.objects, entry.version, applied.version) == (("socket/tasks.charge",), 0, 1)
    assert "paused" not in recipes.export(control, "shop")
    undo.undo(control)
    assert paused(control) == []
    undo.redo(control)
    assert paused(control) == ["shop/tasks.charge"]
    request(control, "resume")
    with pytest.raises(Conflict, match=r"socket tasks\.charge changed since then"):
        undo.undo(control, entry.id)


def test_it_outlasts_apply_undo_and_restore(control: Control) -> None:
    planned = apply(control, "charge: {timeout: 5s}")
    assert "tasks.charge stays paused: flowctl resume shop/tasks.charge" in planned.warnings
    undo.undo(control)
    restoring.restore(control, "shop@2")
    assert paused(control) == ["shop/tasks.charge"]


def test_it_follows_new_names_and_a_move(control: Control) -> None:
    planned = apply(control, tasks="", other=CHARGE)
    assert "other.charge stays paused: flowctl resume shop/other.charge" in planned.warnings
    renaming.rename_processor(control, "other", "bank")
    renaming.rename_network(control, "shop", "store")
    assert paused(control) == ["store/bank.charge"]


def held(control: Control) -> dict[str, str]:
    processors = control.store.flows.processors("shop")
    return {
        one.name: one.requested_status for one in processors if one.requested_status != "running"
    }


def hold_app(control: Control, verb: str) -> None:
    network_requests.request(control.for_user("cli"), "shop", verb)


@pytest.mark.parametrize(("verb", "status"), [("pause", "paused"), ("stop", "stopped")])
@pytest.mark.slow
def test_an_added_processor_is_held_with_its_app(control: Control, verb: str, status: str) -> None:
    hold_app(control, verb)
    planned = apply(control, further=REPORTS)
    assert held(control) == dict.fromkeys(("tasks", "other", "reports"), status)
    assert f"reports begins {status}: flowctl start shop/reports" in planned.warnings

    hold_app(control, "start")
    assert held(control) == {}


@pytest.mark.parametrize(("verb", "status"), [("pause", "paused"), ("stop", "stopped")])
@pytest.mark.slow
def test_an_app_is_held_until_its_last_processor_runs(
    control: Control, verb: str, status: str
) -> None:
    hold_app(control, verb)
    operations.find("start", "processor").run(control, "other", "")
    planned = apply(control, further=REPORTS)
    assert held(control) == dict.fromkeys(("tasks", "reports"), status)
    assert f"reports begins {status}: flowctl start shop/reports" in planned.warnings

    apply(control)
    operations.find("start", "processor").run(control, "tasks", "")
    operations.find(verb, "processor").run(control, "other", "")
    apply(control, further=REPORTS)
    assert held(control) == {"other": status}


@pytest.mark.slow
def test_a_processor_that_returns_is_paused_with_its_app(control: Control) -> None:
    apply(control, further=REPORTS)
    apply(control)
    removal = change_log.history(control)[0]
    hold_app(control, "pause")

    undo.undo(control, removal.id)
    assert held(control)["reports"] == "paused"

    apply(control, further=REPORTS.replace("source:", "enabled: false, source:"))
    restoring.restore(control, "shop@2")
    assert held(control)["reports"] == "paused"


def test_a_task_takes_the_pause_of_its_processor_along(control: Control) -> None:
    request(control, "resume")
    operations.find("pause", "processor").run(control, "tasks", "")

    apply(control, tasks="", further=f"{BANK}\n{REPORTS}")
    assert (held(control), paused(control)) == ({"tasks": "paused", "bank": "paused"}, [])

    planned = apply(control, tasks="", other=CHARGE)
    assert (held(control), paused(control)) == ({"tasks": "paused"}, ["shop/other.charge"])
    assert "other.charge stays paused: flowctl resume shop/other.charge" in planned.warnings


def test_it_follows_a_move_to_other_code(control: Control) -> None:
    apply(control, tasks="", further=BANK.replace("*code", '{code: "def charge(x): return -x"}'))
    assert (held(control), paused(control)) == ({}, ["shop/bank.charge"])


def test_it_returns_with_a_deleted_socket_but_no_new_socket_has_it(control: Control) -> None:
    copies.copy_network(control, "shop", "trial")
    deleting = control.for_user("cli", "flowctl delete network shop")
    list(deletions.prepare(deleting, "network", "shop").carry_out())
    undo.undo(control)
    assert paused(control) == ["shop/tasks.charge"]
    planned = apply(control, "pay: charge")
    assert any("its pause ends with it" in warning for warning in planned.warnings)
    apply(control)
    assert paused(control) == []


@pytest.mark.slow
def test_a_backup_contains_exactly_its_pauses(control: Control) -> None:
    file = io.BytesIO()
    backups.write(control, file.write, print)
    request(control, "resume")
    request(control, "pause", "tasks.mail")
    file.seek(0)
    backups.restore(control, file, "backup", replace=True, report=print)
    assert paused(control) == ["shop/tasks.charge"]


def test_its_queue_and_its_schedule_name_the_pause(control: Control) -> None:
    assert (
        health.unserved_queue(control, "shop.tasks.charge") == "tasks.charge is paused on request"
    )
    assert "paused" not in health.unserved_queue(control, "shop.tasks.mail")
    (row,) = schedules.list_schedules(control)
    assert row.next is None
    assert (
        row.outlook
        == "tasks.charge is not called while it is paused; flowctl resume shop/tasks.charge"
    )
