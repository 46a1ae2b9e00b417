"""A small file system is filled under load, and freed again."""

from pathlib import Path
from tempfile import gettempdir

from tests.faults import servers
from tests.faults.hosts import enlarge, fill_disk, small_disk
from tests.faults.scenario import open_site
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer

Place = tuple[Path, str, str]


def test_full_database_disk(tmp_path: Path, broker: RabbitServer) -> None:
    with (
        small_disk(Path(gettempdir(), "database-disk"), 200) as disk,
        servers.postgres(parent=disk) as database,
        open_site(tmp_path, *map(servers.for_hosts, (database.database(), broker.url))) as site,
    ):
        site.start(spare=False)
        with fill_disk(disk):
            site.begin("the disk of Postgres is full")
            site.reports("^! .*No space left on device")
            site.lasts(30)
            site.reports("^! .*No space left on device")
        site.begin("freed")
        site.nothing_is_lost()


def test_full_write_ahead_log_disk(tmp_path: Path, broker: RabbitServer) -> None:
    with (
        small_disk(Path(gettempdir(), "database-disk"), 200) as disk,
        servers.postgres(parent=disk) as database,
        open_site(tmp_path, *map(servers.for_hosts, (database.database(), broker.url))) as site,
    ):
        site.start(spare=False)
        with fill_disk(disk):
            site.begin("Postgres has no room for its write-ahead log")
            servers.exhaust_log(database)
            site.reports("Connection refused", code=7)
            site.lasts(30)
        database.recover()
        site.begin("freed, and Postgres started")
        site.nothing_is_lost()


def test_full_broker_disk(tmp_path: Path, database: PostgresServer) -> None:
    with (
        small_disk(Path(gettempdir(), "broker-disk"), 400) as disk,
        servers.rabbit(parent=disk) as broker,
        open_site(tmp_path, *map(servers.for_hosts, (database.database(), broker.url))) as site,
    ):
        site.start(spare=False)
        with fill_disk(disk, leave=30):  # its limit is 50 MB
            site.begin("the disk of RabbitMQ is nearly full")
            site.reports("^! the broker accepts no messages: low on disk")
            site.lasts(15)
        site.begin("freed")
        site.nothing_is_lost()


def test_full_disk_under_the_embedded_files(tmp_path: Path) -> None:
    with small_disk(tmp_path / "home", 64) as disk, open_site(tmp_path) as site:
        site.start(spare=False)
        with fill_disk(disk):
            site.begin("the disk of the SQLite files is full")
            site.reports("^! .*disk.* is full")
            site.lasts(45)
            site.reports("^! .*disk.* is full")
        enlarge(disk)
        site.begin("freed")
        site.nothing_is_lost()


def test_full_agent_disk(place: Place) -> None:
    with small_disk(place[0] / "a1", 64) as disk, open_site(*place) as site:
        site.host("a1").env["FLOWCTL_ORPHAN_AFTER"] = "20"  # instead of ten minutes
        site.start()
        workers = {worker.pid for worker in site.control.store.fleet.workers()}
        with fill_disk(disk):
            site.begin("the disk of a1 is full")
            site.reports("^! the disk of agent a1 is full")
            site.catches_up()
            site.lasts(45)  # longer than agent and workers wait for each other's files
            site.catches_up()
            assert workers <= {process.pid for process in site.host("a1").processes()}
            site.begin("a worker on the full disk is killed")
            for number, file in enumerate([path for path in disk.rglob("*") if path.is_file()]):
                if file.name != "ballast":  # removing the files of the worker must free nothing
                    (disk / f"kept{number}").hardlink_to(file)
            site.kill_worker("a1")
            site.catches_up()
            assert "a2" in site.agents_at_work()
        enlarge(disk)
        site.begin("freed")
        site.nothing_is_lost()
