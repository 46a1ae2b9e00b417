"""What a change reports is what it reached, not what it asked for."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.errors import RecipeError, Refused, TimedOut
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.networks.flow import PlugSpec, SocketSpec, Source, SourceKind
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.schedule import Schedule
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired, WorkerStatus
from flowctl.output.render.networks.history import history, undo_status
from flowctl.services import change_log
from flowctl.services.calls import schedules
from flowctl.services.cluster import fleet, health, processors
from flowctl.services.control import Control
from flowctl.services.networks import applying, network_edits, recipe_reading
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.repairs import retry_letters

PLUG = "shop.parse.rows-store.save"
DEAD = "shop.store.save.dead"


def serve(
    control: Control, name: str, status: DeploymentStatus, reason: str = "", busy: int = 0
) -> None:
    """Have an agent report a deployment of a processor, with its worker."""
    processor = control.store.flows.processor(name, "shop")
    slots = processor.spec.concurrency
    deployment = f"{name}.deploy1"
    if not control.store.fleet.deployments("shop", name):
        step = Create(
            network="shop", processor=name, agent="h1", deployment=deployment, concurrency=slots
        )
        assert control.store.fleet.place([step], term=None) == []
    failed_version = processor.version if status is DeploymentStatus.ERROR else -1
    control.store.fleet.report(deployment, "shop", status, reason, failed_version)
    state = WorkerStatus.PAUSED if status is DeploymentStatus.PAUSED else WorkerStatus.RUNNING
    control.store.fleet.beat_worker(
        WorkerBeat(
            name=f"h1.shop.{deployment}.worker.1", network="shop", processor=name,
            deployment=deployment, agent="h1", pid=1, executors=slots, status=state, busy=busy,
            restarts=0, cpu_percent=0.0, memory=0, commit="", reason="",
        )
    )  # fmt: skip


@pytest.fixture
def control(control: Control) -> Control:
    """A control of a person, with the network `shop` on one agent."""
    stores.apply(control.store, stores.shop())
    stores.beat(control.store, "h1")
    return control.for_user("cli", "flowctl test")


def test_a_disabled_processor_is_not_started(control: Control) -> None:
    store = stores.processor("store", "save", concurrency=2, enabled=False)
    spec = stores.shop(processors=(stores.processor("parse", "rows", "tick"), store))
    stores.apply(control.store, spec)
    with pytest.raises(Refused, match="store is disabled: its recipe says `enabled: false`"):
        processors.request(control, "store", Desired.RUNNING)
    assert processors.find(control, "store").requested_status is Desired.STOPPED
    progress = health.check_progress(control, "shop", "store")
    assert progress.done
    assert progress.sentence == "store is stopped: disabled in its recipe (`enabled: false`)"


def test_a_wait_ends_when_calls_are_taken_again(control: Control) -> None:
    serve(control, "parse", DeploymentStatus.RUNNING)
    assert health.check_progress(control, "shop", "parse").done
    processors.request(control, "parse", Desired.PAUSED)
    assert health.check_progress(control, "shop", "parse").sentence == "parse is being paused"
    serve(control, "parse", DeploymentStatus.PAUSED)
    assert health.check_progress(control, "shop", "parse").sentence == "parse is paused"
    processors.request(control, "parse", Desired.RUNNING)
    assert not health.check_progress(control, "shop", "parse").done, "its worker is paused still"
    serve(control, "parse", DeploymentStatus.RUNNING)
    assert health.await_processors(control, [("shop", "parse")], timeout=9) == "parse: running"


def test_wait_fails_on_an_existing_error_only_if_nothing_changed(control: Control) -> None:
    serve(control, "parse", DeploymentStatus.ERROR, "ImportError: no x")
    names, since = [("shop", "parse")], health.before(control)
    processors.request(control, "parse", Desired.RUNNING)  # it was asked to run before
    with pytest.raises(Refused, match="parse is in error"):
        health.await_processors(control, names, since=since, timeout=9)
    processors.restart(control, "parse")
    with pytest.raises(TimedOut, match="parse is starting"):
        health.await_processors(control, names, since=since, timeout=0.01)


def test_wait_ends_with_the_status_of_every_processor(control: Control) -> None:
    serve(control, "parse", DeploymentStatus.RUNNING)
    processors.request(control, "store", Desired.STOPPED)
    assert health.await_network(control, "shop", timeout=9) == "parse: running; store: stopped"


def test_dead_letters_never_go_to_the_queue_of_a_deleted_plug(control: Control) -> None:
    queues.ensure(control, [PLUG, DEAD])
    stores.enqueue(control, [stores.outgoing("a", PLUG), stores.outgoing("b", DEAD, origin=PLUG)])
    stores.apply(control.store, stores.shop(plugs=()))
    assert queues.count_waiting(control, [PLUG]) == {PLUG: 1}, "the queue is there, with what waits"
    assert retry_letters(control, DEAD, []) == {"shop.store.save": 1}
    assert queues.count_waiting(control, [PLUG, "shop.store.save"]) == {
        PLUG: 1,
        "shop.store.save": 1,
    }
    with pytest.raises(Refused, match=f"{PLUG} has no consumer"):
        queues.move(control, "shop.store.save", PLUG, [])
    assert queues.move(control, PLUG, "shop.store.save", []) == 1


def test_dead_letters_of_a_deleted_socket_stay(control: Control) -> None:
    gone = "shop.old.do.dead"
    stores.enqueue(control, [stores.outgoing("a", gone)])
    with pytest.raises(Refused, match=f"the socket of {gone} was removed"):
        retry_letters(control, gone, [])
    assert queues.count_waiting(control, [gone]) == {gone: 1}


def test_empty_move_records_no_change(control: Control) -> None:
    queues.ensure(control, ["shop.parse.rows", "shop.store.save", DEAD])
    assert retry_letters(control, DEAD, []) == {}
    assert queues.move(control, "shop.parse.rows", "shop.store.save", []) == 0
    assert queues.purge(control, "shop.store.save") == 0
    assert change_log.history(control) == []


def test_a_restart_is_on_record_as_done(control: Control) -> None:
    processors.restart(control, "parse")
    (entry,) = change_log.history(control)
    assert (entry.result, undo_status(entry)) == ("new workers for processor parse", "for good")
    (row,) = history([entry], control.clock.now()).rows
    assert "cut off" not in row


def test_request_to_a_stopped_agent_reports_that_it_is_deferred(control: Control) -> None:
    serve(control, "parse", DeploymentStatus.RUNNING)
    requested = fleet.request_agent(control, "h1", Desired.STOPPED)
    assert fleet.describe_effect(requested) == "agent h1 was asked to stop"
    stores.beat(control.store, "h1", status=AgentStatus.STOPPED)
    found = fleet.request_agent(control, "h1", Desired.RUNNING)
    assert fleet.describe_effect(found).startswith(
        "agent h1 is stopped: it accepts new work when it is"
    )
    with pytest.raises(Refused, match="agent h1 is stopped"):
        fleet.kill_worker(control, "h1.shop.parse.deploy1.worker.1")


def test_schedule_reports_whether_it_fires(control: Control) -> None:
    hourly, name = Schedule(every=3600), "parse.tick"
    assert schedules.put(control, name, hourly).outlook.startswith("parse.tick: next call at")
    held = "the schedule of parse.tick is paused; flowctl schedule resume parse.tick"
    assert schedules.pause(control, name).outlook == held
    assert schedules.put(control, name, Schedule(every=60)).outlook == held
    processors.request(control, "parse", Desired.STOPPED)
    resumed = schedules.pause(control, name, paused=False)
    assert resumed.outlook == "parse.tick is not called: processor parse is not running"
    assert schedules.put(control, name, hourly).outlook == resumed.outlook


@pytest.fixture
def code(control: Control, tmp_path: Path) -> Path:
    """The file behind two processors of a `path` source, with a plug to an argument."""
    file = tmp_path / "work.py"
    file.write_text("def rows(x): return x\n\ndef save(row, rate=1): return row\n")
    source = Source(kind=SourceKind.PATH, module="work", path=str(tmp_path))
    changed = (
        stores.processor("parse", "rows", source=source),
        stores.processor("store", "save", source=source),
    )
    plug = PlugSpec(source="parse.rows", target="store.save", argument="rate")
    stores.apply(control.store, stores.shop(processors=changed, plugs=(plug,)))
    return file


def refusal(control: Control, change: network_edits.Edit) -> str:
    """Return the problem because of which an edit is refused."""
    with pytest.raises(RecipeError) as caught:
        network_edits.edit(control, "shop", change)
    (problem,) = caught.value.problems
    return problem.message


def test_a_plug_feeds_only_arguments_that_the_file_has(control: Control, code: Path) -> None:
    wrong = PlugSpec(source="parse.rows", target="store.save", argument="colour")
    assert refusal(control, network_edits.with_plug(wrong)) == 'save has no argument "colour"'
    more = SocketSpec(name="more", task="load")
    assert 'no function "load" in the code' in refusal(
        control, network_edits.with_socket("store", more)
    )


def test_a_file_that_changed_stops_no_other_edit(control: Control, code: Path) -> None:
    code.write_text("def rows(x): return x\n\ndef save(row): return row\n")
    more = SocketSpec(name="more", task="rows")
    network_edits.carry_out(
        control, network_edits.edit(control, "shop", network_edits.with_socket("parse", more))
    )
    name = plug_name(PlugSpec(source="parse.rows", target="store.save", argument="rate"))
    network_edits.carry_out(
        control, network_edits.edit(control, "shop", network_edits.without_plug(name))
    )
    again = PlugSpec(source="parse.rows", target="store.save", argument="rate")
    assert refusal(control, network_edits.with_plug(again)) == 'save has no argument "rate"'


@pytest.mark.parametrize("is_network", [False, True])
def test_a_wait_fails_when_another_command_reverses_its_change(
    control: Control, is_network: bool
) -> None:
    serve(control, "parse", DeploymentStatus.RUNNING)
    serve(control, "store", DeploymentStatus.RUNNING)
    processors.request(control, "parse", Desired.STOPPED)
    wait = health.await_network if is_network else health.await_processors
    with pytest.raises(
        Refused, match=r"another command .* parse: it is to be running.*not stopped"
    ):
        wait(
            control,
            "shop" if is_network else [("shop", "parse")],
            timeout=9,
            on_change=lambda _: processors.request(control, "parse", Desired.RUNNING),
        )


def test_a_wait_lasts_while_more_calls_run_than_the_concurrency_allows(control: Control) -> None:
    serve(control, "store", DeploymentStatus.RUNNING, busy=3)
    with pytest.raises(TimedOut, match="3 running calls, more than its concurrency of 2"):
        health.await_processors(control, [("shop", "store")], timeout=0.01)
    serve(control, "store", DeploymentStatus.RUNNING, busy=2)
    assert health.await_processors(control, [("shop", "store")], timeout=9) == "store: running"


@pytest.mark.slow
def test_a_release_that_cannot_start_names_the_version_to_restore(control: Control) -> None:
    def release(description: str, *, wait: bool) -> None:
        spec = replace(stores.shop(), description=description)
        plans = applying.plan(control, [recipe_reading.Recipe(spec=spec, source="shop.yaml")])
        applying.carry_out(control, plans, wait=wait, timeout=9)

    release("good", wait=False)
    good = change_log.history(control)[0].version
    serve(control, "parse", DeploymentStatus.ERROR, "ImportError: no x")
    with pytest.raises(Refused, match="parse is in error") as refusal:
        release("broken", wait=True)
    assert refusal.value.remedy.endswith(f"flowctl restore shop@{good}")
