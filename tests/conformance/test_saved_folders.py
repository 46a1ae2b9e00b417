"""A backup has the files that tasks keep, and a host that lacks them gets them back."""

import gzip
import io
import os
import shutil
import sqlite3
import threading
import zlib
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from socket import gethostname

import pytest

from agentd.host import lasting_folders
from flowctl.base.config.settings import load
from flowctl.base.system import users
from flowctl.base.system.folder_archive import CACHE_TAG
from flowctl.base.system.users import Account
from flowctl.broker.connect import open_broker
from flowctl.errors import Unavailable
from flowctl.features.backup.services import backups, task_files
from flowctl.model.cluster.fleet import Resources
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control, LazyBroker
from flowctl.services.maintenance import saved_folders
from flowctl.state.backup.saved_folders import FolderKey
from flowctl.state.store import Store
from tests.support import stores

pytestmark = pytest.mark.slow


class Host:
    """An agent with a home of its own."""

    def __init__(self, store: Store, home: Path, name: str) -> None:
        self.name = name
        settings = load({"FLOWCTL_HOME": str(home)})
        settings.paths.make()
        self.control = Control(settings, store, LazyBroker(lambda: open_broker(settings.broker)))
        stores.beat(store, name)

    def start(self, network: str = "shop") -> Path:
        return Path(lasting_folders.prepare(self.control, network, self.name))

    def save(self) -> list[str]:
        return saved_folders.save_all(self.control, self.name)

    def mark(self, status: AgentStatus) -> None:
        self.control.store.fleet.mark_agents([self.name], status, term=None)

    def lose_disk(self) -> None:
        shutil.rmtree(self.control.settings.paths.data)


@pytest.fixture
def host(store: Store, tmp_path: Path) -> Callable[[str], Host]:
    stores.apply(store, stores.shop())
    stores.apply(store, NetworkSpec(name="other"))
    return lambda name: Host(store, tmp_path / name, name)


def contents(folder: Path) -> dict[str, object]:
    def describe(path: Path) -> object:
        if path.is_symlink():
            return path.readlink()
        status = path.stat()
        return path.is_file() and (path.read_bytes(), status.st_mode, int(status.st_mtime))

    return {str(path.relative_to(folder)): describe(path) for path in folder.rglob("*")}


def test_a_backup_restores_each_folder_as_it_was(host, tmp_path: Path) -> None:
    one = host("one")
    folder = one.start()
    (folder / "empty").mkdir()
    (folder / "März\n2027").mkdir()
    (folder / "März\n2027/large").write_bytes(os.urandom(2_500_000))
    (folder / "script").touch(0o775)
    (folder / "script").chmod(0o775)
    (tmp_path / "outside").write_text("not of this app")
    (folder / "link").symlink_to(tmp_path / "outside")
    (one.start("other") / "bystander").touch()
    before = contents(folder)

    # The command finds the files of its own host after `flowctl down`.
    stores.beat(one.control.store, "one", hostname=gethostname(), status=AgentStatus.STOPPED)
    with closing(one.control.lazy_broker):
        file = io.BytesIO()
        assert backups.write(one.control, file.write, bool).missing_files == []
        one.lose_disk()
        one.control.settings.paths.make()
        backups.restore(one.control, io.BytesIO(file.getvalue()), "", replace=True, report=bool)

    assert contents(one.start()) == before
    assert list(contents(one.start("other"))) == ["bystander"]


def test_only_one_host_takes_over_and_only_from_a_host_that_is_gone(host) -> None:
    one, two, three, four = map(host, ("one", "two", "three", "four"))
    (one.start() / "ledger").touch()
    one.save()

    assert contents(two.start()) == {}
    (two.start() / "own").touch()
    one.mark(AgentStatus.LOST)
    assert list(contents(two.start())) == ["own"]
    assert list(contents(three.start())) == ["ledger"]
    assert contents(four.start()) == {}


def test_a_host_with_an_empty_folder_takes_over_once(host) -> None:
    one, two = map(host, ("one", "two"))
    (one.start() / "ledger").touch()
    one.save()
    mounted = two.start().stat().st_ino
    stores.beat(one.control.store, "one", resources=Resources(networks_with_files=("shop",)))
    one.mark(AgentStatus.LOST)

    assert (list(contents(two.start())), two.start().stat().st_ino) == (["ledger"], mounted)
    (two.start() / "ledger").unlink()
    assert contents(two.start()) == {}

    two.mark(AgentStatus.STOPPED)
    assert task_files.renew_copies(two.control, bool) == []


def test_the_command_copies_only_for_the_agent_of_its_data_folder(host, store: Store) -> None:
    one, two = map(host, ("one", "two"))
    for each in (one, two):
        (each.start() / each.name).touch()
        stores.beat(store, each.name, hostname=gethostname(), status=AgentStatus.STOPPED)
    two.save()

    assert task_files.renew_copies(one.control, bool) == []

    for each in (one, two):
        each.lose_disk()
        assert list(contents(each.start())) == [each.name]


def test_a_copy_that_is_cut_off_restores_nothing_and_stays(host, store: Store) -> None:
    one, two = map(host, ("one", "two"))
    for number in range(3):
        (one.start() / str(number)).touch()
    one.save()
    one.mark(AgentStatus.LOST)

    key = FolderKey("shop", "one")
    whole = store.saved_folders.piece(key, store.saved_folders.stamp(key), 0)
    packer = zlib.compressobj(wbits=31)
    cut = packer.compress(gzip.decompress(whole)[:1536]) + packer.flush(zlib.Z_SYNC_FLUSH)
    store.saved_folders.add(key, "cut", 0, cut, is_last=True)

    with pytest.raises(Unavailable, match="cannot unpack"):
        two.start()
    assert (two.save(), store.saved_folders.copied()) == ([], [key])

    store.saved_folders.add(key, "whole", 0, whole, is_last=True)
    assert sorted(contents(two.start())) == ["0", "1", "2"]


def test_a_damaged_database_is_copied_as_it_is(host) -> None:
    one = host("one")
    (one.start() / "damaged.db").write_bytes(b"SQLite format 3\0" + bytes(5000))
    before = contents(one.start())

    assert one.save() == []
    one.lose_disk()
    assert contents(one.start()) == before


def test_unused_pieces_are_deleted_and_complete_no_copy(host, store: Store) -> None:
    one, key = host("one"), FolderKey("shop", "one")
    (one.start() / "ledger").touch()
    one.save()
    store.saved_folders.add(key, "later", 0, b"part", is_last=False)

    one.save()

    assert store.saved_folders.piece(key, "later", 0) == b""
    with pytest.raises(Unavailable, match="has changed the copy"):
        store.saved_folders.add(key, "later", 1, b"end", is_last=True)
    one.lose_disk()
    assert list(contents(one.start())) == ["ledger"]


def test_the_copy_follows_the_folder_and_never_replaces_it(host, store: Store) -> None:
    one = host("one")
    (ledger := one.start() / "ledger").write_text("1")
    one.save()
    ledger.write_text("22")
    assert (one.start() / "ledger").read_text() == "22"

    one.save()
    one.lose_disk()
    one.save()
    assert (one.start() / "ledger").read_text() == "22"

    ledger.unlink()
    one.save()
    assert store.saved_folders.copied() == []


def test_an_interrupted_copy_leaves_the_earlier_one(host, store: Store) -> None:
    one = host("one")
    (one.start() / "ledger").write_text("1")
    one.save()
    store.saved_folders.add(FolderKey("shop", "one"), "later", 0, b"part", is_last=False)

    one.lose_disk()

    assert (one.start() / "ledger").read_text() == "1"


@pytest.mark.parametrize("journal", ["wal", "delete"])
def test_a_database_is_copied_between_two_transactions(host, journal: str) -> None:
    one = host("one")
    path = one.start() / "ledger.db"
    is_filled, ending = threading.Event(), threading.Event()

    def book() -> None:
        with closing(sqlite3.connect(path, timeout=60)) as ledger:
            ledger.execute(f"PRAGMA journal_mode = {journal}")
            ledger.execute("CREATE TABLE entry (amount, filler)")
            while not ending.wait(0.001):
                with ledger:
                    ledger.executemany("INSERT INTO entry VALUES (?, zeroblob(9000))", [[1], [-1]])
                is_filled.set()

    (thread := threading.Thread(target=book)).start()
    is_filled.wait()
    problems = one.save()
    ending.set()
    thread.join()
    one.lose_disk()

    assert (problems, list(contents(one.start()))) == ([], ["ledger.db"])
    with closing(sqlite3.connect(path)) as ledger:
        assert ledger.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert ledger.execute("SELECT sum(amount), count(*) > 1 FROM entry").fetchall() == [(0, 1)]


def test_the_largest_files_are_named_and_left_out_unless_they_are_a_cache(
    host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(saved_folders, "LIMIT", 1000)
    one = host("one")
    folder = one.start()
    (folder / "ledger").write_text("1")
    (folder / "models").mkdir()
    (folder / "models/weights").write_bytes(bytes(1000))

    problem = f"{folder} is too large, so models/weights did not fit"
    assert (one.save(), one.save()) == ([problem], [problem])
    (folder / "models" / CACHE_TAG).touch()
    assert one.save() == []

    one.lose_disk()
    assert sorted(contents(one.start())) == ["ledger", "models", f"models/{CACHE_TAG}"]


def test_a_silent_host_is_named_unless_it_is_gone_and_has_a_copy(
    host, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(task_files, "BEGIN", 0)
    monkeypatch.setattr(task_files, "BEGIN_WITH_FILES", 0)
    copied, never_copied, silent, _bystander = map(host, ("a", "b", "c", "d"))
    for each in (copied, never_copied, silent):
        (each.start() / "ledger").touch()
        stores.beat(store, each.name, resources=Resources(networks_with_files=("shop", "gone")))
    copied.save()
    silent.save()
    copied.mark(AgentStatus.LOST)
    never_copied.mark(AgentStatus.LOST)

    assert task_files.renew_copies(copied.control, bool) == [
        "on b: its agent does not answer for shop",
        "on c: its agent does not answer for shop",
    ]


def test_the_files_of_a_person_who_runs_the_agent_are_copied_once(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    person = Account("ann", os.geteuid(), os.getegid(), str(tmp_path))
    monkeypatch.setattr(users, "own_account", lambda: person)
    settings = load({"HOME": person.home, "FLOWCTL_APP_USERS": f"*={person.uid}"})
    control = Control(settings, store, LazyBroker(lambda: open_broker(settings.broker)))
    stores.apply(store, stores.shop())
    Path(lasting_folders.prepare(control, "shop", "laptop"), "ledger").touch()

    assert saved_folders.save_all(control, "laptop") == []
    assert list(store.saved_folders.copied()) == [FolderKey("shop", "laptop", "")]
