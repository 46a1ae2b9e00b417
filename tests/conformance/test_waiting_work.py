"""No change removes a task or plug for which work waits, and a late call shows in the errors."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Refused
from flowctl.model.calls.messages import SendOptions
from flowctl.services.calls import calls, cancellations
from flowctl.services.control import Control, open_control
from flowctl.services.networks import applying, recipes, release_checks, restoring
from flowctl.services.networks.recipe_reading import Recipe, from_values
from flowctl.services.queues import queues
from flowctl.services.queues.unrun_calls import end_waiting
from flowctl.services.repairs import failed_calls, failures, retrying
from flowctl.state.store import Store
from tests.support import stores

OLD, KEPT = "shop.tasks.old", "shop.tasks.kept"
PLUG = "tasks.old -> tasks.kept"
ONE_AT_A_TIME = {"limit": {"concurrency": 1}}


def shop(*tasks: str, plugs: tuple[str, ...] = (), **keys: object) -> Recipe:
    code = "".join(f"def {task}(x): return x\n" for task in ("kept", "old", "new"))
    processor = {"source": {"code": code}, "sockets": dict.fromkeys(tasks, keys)}
    values = {"network": "shop", "processors": {"tasks": processor}, "plugs": list(plugs)}
    return from_values(values, "shop.yaml")


def release(control: Control, recipe: Recipe, *, force: bool = False) -> None:
    request = release_checks.Request(force=force)
    plans = release_checks.review(control, applying.plan(control, [recipe]), request)
    applying.carry_out(control, plans)
    queues.ensure(control, queues.model_queue_names(control))


def send(control: Control, task: str, delay: float = 0.0) -> str:
    socket = control.store.flows.socket(f"tasks.{task}", "shop")
    return calls.send(control, socket, [calls.json_payload("1")], SendOptions(delay=delay))[0]


def tasks(control: Control) -> list[str]:
    return [socket.spec.name for socket in control.store.flows.sockets("shop")]


def errors(control: Control) -> list[str]:
    return [call.id for call in failed_calls.failures(control, failed_calls.Choice(with_left=True))]


@pytest.fixture
def control(store: Store, tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        user = replace(opened, store=store).for_user("cli", "flowctl test")
        release(user, shop("kept"))
        release(user, shop("kept", "old", plugs=(PLUG,)))
        yield user


@pytest.mark.slow
@pytest.mark.parametrize("delay", [0.0, 3600.0])
def test_a_waiting_call_stops_each_change_until_it_is_moved(control: Control, delay: float) -> None:
    send(control, "old", delay)
    send(control, "kept")

    changes = {
        "add --force": lambda: release(control, shop("kept", "new")),
        "afterwards, add --force": lambda: restoring.restore(control, "shop@1"),
        "delete socket shop/tasks.old --force": lambda: recipes.apply(
            control, recipes.plan(control, shop("kept"))
        ),
    }
    for forcing, change in changes.items():
        with pytest.raises(Refused, match=f"behind: 1 message waits in {OLD}$") as refusal:
            change()
        assert f"flowctl queue move {OLD}" in refusal.value.remedy
        assert refusal.value.remedy.endswith(forcing)
    assert tasks(control) == ["kept", "old"]

    queues.move(control, OLD, KEPT, [])
    release(control, shop("kept", "new"))
    assert tasks(control) == ["kept", "new"]
    assert queues.count_waiting(control, [OLD, KEPT]) == {KEPT: 2}


@pytest.mark.slow
def test_a_waiting_value_stops_the_removal_of_its_plug_but_a_dead_letter_nothing(
    control: Control,
) -> None:
    queue = "shop.tasks.old-tasks.kept"
    stores.enqueue(control, [stores.outgoing("a", queue), stores.outgoing("b", f"{OLD}.dead")])
    with pytest.raises(Refused, match=f"behind: 1 message waits in {queue}$"):
        release(control, shop("kept", "old"))

    queues.purge(control, queue)
    release(control, shop("kept"))
    assert tasks(control) == ["kept"]


@pytest.mark.slow
def test_a_call_without_its_task_is_an_error_until_it_is_moved(control: Control) -> None:
    left = send(control, "old")
    cancellations.cancel(control, send(control, "kept", 3600))
    release(control, shop("kept", "new"), force=True)
    end_waiting(control, OLD, [queues.all_messages(control, OLD)])

    assert errors(control) == [left]
    (group,) = failures.groups(control)
    assert (group.socket, group.type, group.calls) == ("tasks.old", "removed", 1)
    with pytest.raises(Refused, match="its task or plug was removed"):
        retrying.retry(control, failures.of_group(control, "shop", "tasks.old", "removed"))

    queues.move(control, OLD, "shop.tasks.new", [])
    assert errors(control) == []


@pytest.mark.slow
def test_queued_calls_stop_another_priority_only_if_they_keep_an_order(control: Control) -> None:
    send(control, "kept")
    release(control, shop("kept", priority="low"))
    release(control, shop("kept", priority="low", **ONE_AT_A_TIME))

    with pytest.raises(Refused, match="1 queued message, so later calls could overtake"):
        release(control, shop("kept", priority="high", **ONE_AT_A_TIME))
    release(control, shop("kept", priority="high", **ONE_AT_A_TIME), force=True)
    assert control.store.flows.socket("tasks.kept", "shop").spec.priority == "high"
