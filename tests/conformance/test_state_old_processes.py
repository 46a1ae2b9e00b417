"""A migration is refused while daemons or workers run that it excludes, on each schema."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from flowctl import __version__
from flowctl.errors import Refused
from flowctl.state.db.drivers import Mode
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import server_time
from flowctl.state.schema import Schema, required_version
from flowctl.state.store import Store, open_store
from tests.released.table import RELEASES, Release
from tests.support.previous_release import PREVIOUS

WORKER = "a1.shop.parse.worker.1"
LISTED_WORKER = f"worker {WORKER} on host h1, pid 9"
HOUR = 3600
EXCLUDED = RELEASES[-2]


class OldDatabase:
    """Writes rows as the programs of earlier releases did; times are seconds from now."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self._database = store.scheduling.database

    def create(self, schema: int) -> None:
        self._database.driver.create()
        Schema(self._database).migrate_to(schema)

    def sql(self, statement: str) -> None:
        self._database.run(lambda: self._database.execute(statement), Mode.WRITE)

    def at(self, seconds: float) -> int:
        now = self._database.run(lambda: server_time(self._database), Mode.READ)
        return micros(now) + int(seconds * 1_000_000)

    def insert(self, table: str, **values: Any) -> None:
        """Insert a row; the text "0" fits the columns of every type that are not given."""

        def work() -> None:
            cursor = self._database.cursor()
            names = self._database.driver.columns(cursor, table)
            generated = {"seq", "written_by", "stable"}
            row = {name: "0" for name in names if name not in generated} | values
            marks = ", ".join(self._database.driver.parameter for _ in row)
            quoted = ", ".join(f'"{name}"' for name in row)
            self._database.execute(
                f'INSERT INTO "{table}" ({quoted}) VALUES ({marks})', [*row.values()]
            )

        self._database.run(work, Mode.WRITE)

    def leader(self, expires: float = 10) -> None:
        self.insert("lease", name="leader", holder="s1#abcdef", term=2, expires_at=self.at(expires))

    def agent(self, version: str, beat: float = -1, status: str = "running") -> None:
        self.insert("node", name="a1.node", hostname="h1")
        self.insert(
            "agent", name="a1", node="a1.node", pid=7, version=version, status=status, heartbeat_at=self.at(beat)
        )  # fmt: skip

    def worker(self, beat: float = -1) -> None:
        self.insert("network", name="shop")
        self.insert("processor", network="shop", name="parse")
        self.insert(
            "deployment", network="shop", name="parse.deploy1", processor="parse", agent="a1"
        )
        self.insert(
            "worker", name=WORKER, network="shop", deployment="parse.deploy1", agent="a1", processor="parse",
            pid=9, heartbeat_at=self.at(beat),
        )  # fmt: skip

    def confirmation(self, expires: float, release: str = EXCLUDED.version) -> None:
        until = self.at(expires)
        if self.store.schema()[0] < 24:
            name = "cancelled/shop/parse.deploy1"
            self.insert("lease", name=name, holder=f"{WORKER}:9", expires_at=until)
        else:
            values = {"release": release} if self.store.schema()[0] >= 43 else {}
            self.insert("worker_report", worker=WORKER, pid=9, expires_at=until, **values)

    def scheduler(self, name: str, release: str) -> None:
        process = {"holder": f"{name}#abcdef", "name": name, "hostname": "h1", "pid": 5}
        self.insert("scheduler", **process, release=release, expires_at=self.at(10))

    def refusal(self) -> Refused:
        """Return the error of a migration, after checking that it has changed nothing."""
        before = self.store.schema()
        with pytest.raises(Refused) as caught:
            self.store.migrate()
        assert self.store.schema() == before
        return caught.value

    def listed(self) -> list[str]:
        return [line.strip() for line in self.refusal().message.splitlines()[1:]]

    def check_migrates(self) -> None:
        self.store.migrate()
        assert self.store.schema()[0] == required_version()


@pytest.fixture
def old(state_url: str, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[OldDatabase]:
    """An empty database."""
    url = f"sqlite:///{tmp_path / 'old.db'}"
    if not state_url.startswith("sqlite"):
        url = request.getfixturevalue("postgres_empty_url")
    with closing(open_store(url)) as store:
        yield OldDatabase(store)


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES[:-1], ids=lambda release: release.version)
def test_running_processes_are_named_until_they_have_stopped(
    old: OldDatabase, release: Release
) -> None:
    old.create(release.schema)
    old.leader()
    old.agent(release.version)
    old.worker()
    assert old.listed() == [
        "scheduler s1",
        f"agent a1 on host h1, pid 7, release {release.version}",
        LISTED_WORKER,
    ]
    assert f"release {EXCLUDED.version} or earlier" in old.refusal().message
    assert "flowctl down" in old.refusal().remedy
    old.sql("DELETE FROM worker")
    old.sql("UPDATE agent SET status = 'stopped'")
    old.sql(f"UPDATE lease SET expires_at = {old.at(0)}")
    old.check_migrates()


@pytest.mark.slow
@pytest.mark.parametrize("schema", [39, EXCLUDED.schema, PREVIOUS.schema])
def test_a_worker_without_its_agent_runs_while_it_confirms(old: OldDatabase, schema: int) -> None:
    old.create(schema)
    old.agent(EXCLUDED.version, beat=-60)
    old.worker(beat=-60)
    old.confirmation(50)
    (listed,) = old.listed()
    assert listed.startswith(LISTED_WORKER)
    assert old.refusal().remedy.startswith("upgrade one release at a time, or run `kill PID`")
    old.sql(f"UPDATE worker_report SET expires_at = {old.at(-1)}")
    old.check_migrates()


def test_any_lease_on_an_old_schema_refuses_until_it_expires(old: OldDatabase) -> None:
    old.create(19)
    old.confirmation(50)
    assert old.listed() == [f"process {WORKER}:9"]
    old.sql(f"UPDATE lease SET expires_at = {old.at(-1)}")
    old.check_migrates()


@pytest.mark.slow
@pytest.mark.parametrize("schema", [35, EXCLUDED.schema, PREVIOUS.schema])
def test_a_worker_of_a_lost_host_is_found_by_its_confirmation(
    old: OldDatabase, schema: int
) -> None:
    old.create(schema)
    old.confirmation(50)
    (listed,) = old.listed()
    assert listed.startswith(f"worker {WORKER}, pid 9")


def test_records_from_before_the_clock_was_set_back_do_not_count(old: OldDatabase) -> None:
    old.create(35)
    old.leader(24 * HOUR)
    old.agent("0.4.0", beat=24 * HOUR)
    old.worker(beat=24 * HOUR)
    old.check_migrates()


def test_a_worker_with_a_long_lease_runs_while_its_agent_reports_it(old: OldDatabase) -> None:
    old.create(35)
    old.agent("0.4.0", status="stopped")
    old.worker()
    old.confirmation(2 * HOUR)
    assert old.listed() == [LISTED_WORKER]


def test_processes_of_the_previous_release_may_run(old: OldDatabase) -> None:
    old.create(PREVIOUS.schema)
    old.leader()
    old.scheduler("s1", PREVIOUS.version)
    old.agent(PREVIOUS.version)
    old.worker()
    old.confirmation(50, PREVIOUS.version)
    old.check_migrates()


@pytest.mark.parametrize(
    ("schema", "release"), [(43, "0.6.0"), (PREVIOUS.schema, EXCLUDED.version)]
)
@pytest.mark.slow
def test_a_scheduler_that_does_not_lead_is_named(
    old: OldDatabase, schema: int, release: str
) -> None:
    old.create(schema)
    old.leader()
    old.scheduler("s1", release)
    old.scheduler("s2", release)
    assert old.listed() == [f"scheduler s{n} on host h1, pid 5, release {release}" for n in (1, 2)]
    old.sql(f"UPDATE scheduler SET expires_at = {old.at(0)}")
    old.check_migrates()


def test_an_excluded_agent_is_named_on_the_previous_schema(old: OldDatabase) -> None:
    old.create(PREVIOUS.schema)
    old.agent(EXCLUDED.version)
    assert old.listed() == [f"agent a1 on host h1, pid 7, release {EXCLUDED.version}"]


@pytest.mark.slow
@pytest.mark.parametrize("expires", [-5, 50, 2 * HOUR])
def test_a_worker_that_outlived_the_upgrade_of_its_agent_is_named(
    old: OldDatabase, expires: int
) -> None:
    old.create(PREVIOUS.schema)
    old.agent(PREVIOUS.version)
    old.worker()
    old.confirmation(expires)
    assert old.listed() == [f"{LISTED_WORKER}, release {EXCLUDED.version}"]
    old.sql("UPDATE worker SET pid = 10")
    old.sql("DELETE FROM worker_report")
    old.check_migrates()


def test_a_socket_without_a_scope_of_keys_gets_its_queue(old: OldDatabase) -> None:
    old.create(43)
    old.insert("network", name="shop")
    old.insert("processor", network="shop", name="parse")
    old.insert("socket", network="shop", processor="parse", queue="shop.parse.rows", key_scope="")
    old.check_migrates()
    (socket,) = old.store.dump()["socket"]
    assert socket["key_scope"] == "shop.parse.rows"


def test_a_backup_does_not_replace_the_database_of_old_processes(
    old: OldDatabase, store: Store
) -> None:
    dump: list[bytes] = []
    store.dumps.dump(dump.append)
    old.create(35)
    old.confirmation(50)
    lines = iter(b"".join(dump).decode().splitlines())
    with pytest.raises(Refused, match=f"worker {WORKER}"):
        old.store.dumps.restore(lines, "dump", replace=True)
    assert old.store.schema()[0] == 35


def test_a_feature_is_refused_only_while_an_older_process_runs(old: OldDatabase) -> None:
    old.create(required_version())
    old.agent(__version__)
    old.scheduler("new", __version__)
    old.worker()
    old.confirmation(10, release=PREVIOUS.version)

    with pytest.raises(Refused) as caught:
        old.store.fleet.refuse_older_daemons("a new rule")
    assert caught.value.message.splitlines() == [
        f"a new rule needs flowctl {__version__} on every host, but these still run:",
        f"  {LISTED_WORKER}, release {PREVIOUS.version}",
    ]

    old.sql("DELETE FROM worker_report")
    old.store.fleet.refuse_older_daemons("a new rule")


@pytest.mark.slow
def test_a_migration_names_the_backup_that_locks_its_tables(postgres_empty_url: str) -> None:
    with closing(open_store(postgres_empty_url)) as store:
        old = OldDatabase(store)
        old.create(PREVIOUS.schema)
        old.insert("lease", name="backup", expires_at=old.at(120))

        with closing(psycopg2.connect(postgres_empty_url)) as backup:
            backup.cursor().execute("LOCK TABLE schema_version IN EXCLUSIVE MODE")
            assert "a backup is reading it" in old.refusal().message

        old.check_migrates()
