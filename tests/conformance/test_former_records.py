"""The state of runs in which 0.6.0 has taken part, whose workers wrote no rows for them."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.model.calls.call_events import AS_NEW_CALL
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Event
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.calls.runs import RunStatus
from flowctl.model.networks.flow import PlugSpec, Track
from flowctl.model.states import CallStatus
from flowctl.services.calls import run_states
from flowctl.services.control import Control, open_control
from flowctl.services.queues import queues
from flowctl.state.calls import commit as commits
from flowctl.state.calls import run_rows
from flowctl.state.db.bulk_sql import non_empty
from flowctl.state.db.drivers import Mode
from flowctl.state.db.rows import insert
from flowctl.state.db.traffic_tables import FireRow, SchedulerRow
from flowctl.state.schema import Schema
from schedulerd.queues.former_queues import DrainWatch
from tests.support.previous_release import RELEASE
from tests.support.stores import NOON, apply, finished_commit, outgoing, processor, shop

SAVE = "shop.parse.rows-store.save"
LOG = "shop.parse.tick-log.line"
LATER_COLUMNS = {"rollout": "leftovers", "call": "sender"}
SHOP = shop(
    processors=(processor("log", "line", track=Track.NONE), *shop().processors),
    plugs=(*shop().plugs, PlugSpec(source="parse.tick", target="log.line")),
)


@pytest.fixture
def unmigrated(state_url: str, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Control]:
    """A network that was applied before the migration that added the rows of runs."""
    fresh_url = f"sqlite:///{tmp_path / 'previous.db'}"
    if not state_url.startswith("sqlite"):
        fresh_url = request.getfixturevalue("postgres_empty_url")
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": fresh_url})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        database = opened.store.scheduling.database
        database.driver.create()
        Schema(database).migrate_to(46)
        # Today's code, which stands in for that of the earlier release, reads these.
        for table, column in LATER_COLUMNS.items():
            database.execute(f"ALTER TABLE {table} ADD COLUMN {column} TEXT")
        database.execute("CREATE TABLE parked_message (queue TEXT)")
        apply(opened.store, SHOP)
        yield opened


def migrate(control: Control) -> None:
    database = control.store.scheduling.database
    for table, column in LATER_COLUMNS.items():
        database.execute(f"ALTER TABLE {table} DROP COLUMN {column}")
    database.execute("DROP TABLE parked_message")
    control.store.migrate()


@pytest.fixture
def control(unmigrated: Control) -> Control:
    migrate(unmigrated)
    return unmigrated


def commit(control: Control, outcome: Finished) -> None:
    control.store.traffic.recorder.commit([outcome])
    control.store.traffic.outbox.mark_sent(outcome.outgoing)


def commit_as_previous(control: Control, outcome: Finished) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(run_rows, "open_calls", lambda *_: None)
        patch.setattr(commits, "close_calls", lambda *_: None)
        patch.setattr(commits, "count_finished", lambda *_: None)
        commit(control, outcome)


def to_save(id_: str) -> Outgoing:
    return outgoing(id_, SAVE, parent="run")


def saved(id_: str) -> Finished:
    return finished_commit(id_, parent="run", socket="store.save", plug="parse.rows-store.save")


def numbers(control: Control, run_id: str = "run") -> tuple[RunStatus, int, int]:
    state = control.store.traffic.runs.state(run_id)
    assert state is not None
    return state.status, state.finished, state.open


def check_twice(control: Control) -> None:
    watch = DrainWatch(control)
    watch.check()
    watch.check()


def test_outputs_are_open_until_either_release_records_them(control: Control) -> None:
    commit_as_previous(control, finished_commit("run", to_save("a"), to_save("b")))
    assert numbers(control) == (RunStatus.QUEUED, 1, 2)
    assert control.store.traffic.runs.state("run").queues(RunStatus.QUEUED) == [SAVE]
    commit_as_previous(control, saved("a"))
    assert numbers(control) == (RunStatus.QUEUED, 2, 1)
    commit(control, saved("b"))
    assert numbers(control) == (RunStatus.DONE, 3, 0)
    check_twice(control)
    assert numbers(control) == (RunStatus.DONE, 3, 0)


def test_an_output_with_a_row_counts_once(control: Control) -> None:
    commit(control, finished_commit("run", to_save("a")))
    assert numbers(control) == (RunStatus.QUEUED, 1, 1)
    commit_as_previous(control, saved("a"))
    assert numbers(control) == (RunStatus.DONE, 2, 0)
    check_twice(control)
    assert control.store.dump()["queued_call"] == []


def test_a_lost_output_is_awaited_until_its_queue_is_drained(control: Control) -> None:
    commit_as_previous(control, finished_commit("run", to_save("a")))
    queues.ensure(control, [SAVE])
    control.broker.publish([to_save("a")])
    check_twice(control)
    control.broker.purge(SAVE)
    watch = DrainWatch(control)
    watch.check()
    assert numbers(control) == (RunStatus.QUEUED, 1, 1)
    watch.check()
    assert numbers(control) == (RunStatus.DONE, 1, 0)


def test_untracked_calls_do_not_keep_a_run_open(control: Control) -> None:
    sent = outgoing("a", LOG, parent="run")
    commit(control, finished_commit("run", sent, socket="parse.tick"))
    commit_as_previous(control, replace(finished_commit("a", parent="run"), record=False))
    assert numbers(control) == (RunStatus.DONE, 1, 0)
    assert control.store.traffic.runs.unrecorded("run") == []
    DrainWatch(control).check()
    assert (numbers(control), control.store.dump()["queued_call"]) == ((RunStatus.DONE, 1, 0), [])


def test_a_later_run_does_not_depend_on_its_queues(control: Control) -> None:
    watch = DrainWatch(control)
    watch.check()
    later = control.clock.now() + timedelta(minutes=1)
    sent = to_save("a"), outgoing("b", LOG, parent="run")
    first = finished_commit("run", *sent, received_at=later, finished_at=later)
    commit(control, replace(first, call=replace(first.call, outputs=5)))
    assert numbers(control) == (RunStatus.QUEUED, 1, 2)
    check_twice(control)
    watch.check()
    assert numbers(control) == (RunStatus.QUEUED, 1, 2)


@pytest.mark.parametrize("has_rows", [True, False])
@pytest.mark.slow
def test_the_migration_notices_a_return_to_0_6_0(unmigrated: Control, has_rows: bool) -> None:
    control = unmigrated
    Schema(control.store.scheduling.database).migrate_to(RELEASE["0.7.0"].schema)
    check_twice(control)
    if not has_rows:
        DrainWatch(control).check()
    database = control.store.scheduling.database
    tables = database.run(lambda: non_empty(database, ["previous_queue"]), Mode.SNAPSHOT)
    assert bool(tables) is has_rows
    now = control.clock.now()
    process = {"holder": "s1#1", "name": "s1", "hostname": "h1", "pid": 7}
    row = process | {"release": "0.6.0", "heartbeat_at": now, "expires_at": now}
    database.run(lambda: insert(database, SchedulerRow, [row]), Mode.WRITE)
    commit_as_previous(
        control, finished_commit("run", to_save("a"), received_at=now, finished_at=now)
    )
    migrate(control)
    assert numbers(control) == (RunStatus.QUEUED, 1, 1)
    watch = DrainWatch(control)
    watch.check()
    assert numbers(control) == (RunStatus.QUEUED, 1, 1)
    watch.check()
    assert numbers(control) == (RunStatus.DONE, 1, 0)


def test_a_queued_retry_keeps_its_run_open(control: Control) -> None:
    failure = Failure(type="ValueError", message="broken")
    commit_as_previous(control, finished_commit("run", status=CallStatus.FAILED, failure=failure))
    note = AS_NEW_CALL + "again"
    event = Event(id=0, at=NOON, kind="call", object="run", action="sent again", note=note)
    control.store.events.add([event])
    assert numbers(control) == (RunStatus.QUEUED, 0, 1)
    commit(control, finished_commit("again", replays="run"))
    assert numbers(control) == (RunStatus.DONE, 1, 0)


def test_a_cancelled_run_has_ended(control: Control) -> None:
    commit_as_previous(control, finished_commit("run", to_save("a")))
    control.store.traffic.cancels.cancel_run("run")
    assert numbers(control) == (RunStatus.CANCELLED, 1, 0)


def test_the_last_run_of_a_schedule_holds_it(control: Control) -> None:
    database = control.store.scheduling.database
    row = {"socket": "shop.parse.rows", "due_at": NOON, "call_id": "run", "backfill": False}
    database.run(lambda: insert(database, FireRow, [row]), Mode.WRITE)
    commit_as_previous(control, finished_commit("run", to_save("a")))
    assert [run.id for run in run_states.holding_schedule(control, "shop.parse.rows")] == ["run"]
    commit(control, saved("a"))
    assert run_states.holding_schedule(control, "shop.parse.rows") == []


def test_the_queues_are_forgotten_with_the_last_record(control: Control) -> None:
    commit_as_previous(control, finished_commit("run"))
    check_twice(control)
    DrainWatch(control).check()
    assert len(control.store.dump()["previous_queue"]) == 6
    control.store.traffic.calls.delete(CallFilter(call_id="run"))
    DrainWatch(control).check()
    assert control.store.dump()["previous_queue"] == []
