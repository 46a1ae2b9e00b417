"""Leaders of the previous and of this release take turns, and each due time runs once."""

import subprocess
from collections.abc import Iterator
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.model.networks.schedule import Catchup, Schedule
from flowctl.services.calls import keyed_schedules
from flowctl.services.control import Control, open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.networks import sockets
from flowctl.state.db.drivers import Mode
from schedulerd.schedules.cron import Cron
from tests.support import stores
from tests.support.previous_release import PREVIOUS, PreviousStore, shared_release
from tests.support.scheduler_fixtures import HandClock

QUEUE = "shop.tasks.report"
LEAD_ONCE = """
from types import SimpleNamespace
from flowctl.base.config.settings import load
from flowctl.services.control import open_control
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.schedules.cron import Cron

now = datetime.fromisoformat({now!r})
clock = SimpleNamespace(now=lambda: now, monotonic=now.timestamp)
with open_control(load({variables!r}), name="old", clock=clock) as control:
    Cron(control, FlowCache(control), 0).fire(now)
"""


@pytest.fixture(scope="module")
def interpreter() -> Iterator[subprocess.Popen[str]]:
    with shared_release(PREVIOUS).interpreter() as process:
        yield process


def declare(control: Control, schedule: Schedule) -> None:
    report = SocketSpec(name="report", task="report", schedule=schedule)
    processor = replace(stores.processor("tasks", "report"), sockets=(report,))
    stores.apply(control.store, NetworkSpec(name="shop", processors=(processor,)))
    control.broker.declare(FlowCache(control).fresh().queues)


@pytest.mark.slow("releases")
@pytest.mark.parametrize("system", ["sqlite", "postgres"])
def test_no_due_time_is_lost_or_repeated(
    interpreter: subprocess.Popen[str], system: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    url = f"sqlite:///{tmp_path / 'state.db'}"
    url = url if system == "sqlite" else request.getfixturevalue("postgres_empty_url")
    variables = {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": url}
    settings = load(variables)
    settings.paths.make()
    old = PreviousStore(interpreter, url)
    old("store.migrate()")
    clock = HandClock()
    began = clock.now()

    def lead_as_previous(seconds: float) -> None:
        clock.pass_(seconds)
        code = LEAD_ONCE.format(now=clock.now().isoformat(), variables=variables)
        old(f"exec({code!r}, globals())")

    with open_control(settings, name="test", clock=clock) as control:
        # Today's code, which applies the network for the previous release, reads this column.
        database = control.store.scheduling.database
        alter = partial(database.run, mode=Mode.WRITE)
        alter(lambda: database.execute("ALTER TABLE rollout ADD COLUMN leftovers TEXT"))
        declare(control, Schedule(every=60, catchup=Catchup.ALL))
        alter(lambda: database.execute("ALTER TABLE rollout DROP COLUMN leftovers"))

        lead_as_previous(130)
        assert len(control.broker.peek(QUEUE, limit=99)) == 2
        control.store.migrate()
        keyed = Schedule(every=60, catchup=Catchup.ALL, payload="{}")
        new = keyed_schedules.NewSchedule("acme", keyed)
        keyed_schedules.save(control, sockets.find(control, "report"), new)
        for seconds in (0, 60, 130, 0):
            lead_as_previous(seconds)
            clock.pass_(seconds)
            Cron(control, FlowCache(control), 0).fire(clock.now())
        messages = control.broker.peek(QUEUE, limit=99)
        records = control.store.due_records.between(QUEUE, began, clock.now())

    def due_seconds(*, of_key: bool) -> list[float]:
        times = (sent.due for sent in messages if bool(sent.schedule_id) is of_key)
        return sorted((datetime.fromisoformat(due) - began) / timedelta(seconds=1) for due in times)

    assert due_seconds(of_key=False) == list(range(60, 511, 60))
    assert due_seconds(of_key=True) == list(range(190, 511, 60))
    assert [record.outcome for record in records] == ["running"] * 8
