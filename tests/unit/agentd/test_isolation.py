"""Which sandbox an app gets, the numbers of users, and what Landlock allows."""

import json
import os
import sqlite3
import stat
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from agentd.execution import ownership
from agentd.execution.identity import Identity
from agentd.execution.landlock_rules import Protected
from agentd.execution.os_user import OsUser, share_tree
from agentd.execution.sandbox import Sandbox
from agentd.host import cache_use, isolation, protected_places, shared_builds
from agentd.host.app_records import AppRecords
from agentd.host.checkout_owners import checkout_of
from agentd.host.isolation import Isolation
from agentd.runtime import confinement
from agentd.worker.executors.executor_setup import mask_of
from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import load
from flowctl.base.daemons.workers import WorkerProcess
from flowctl.base.system import procfs
from flowctl.errors import Denied, Misconfigured
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import NetworkSpec, Source, SourceKind
from flowctl.services.control import open_control
from flowctl.services.values.configuration import set_store
from tests.support import stores
from tests.support.agent_transcript import make_assignment
from tests.support.needs import need, need_root
from tests.support.projects import write

NUMBERS = range(99_990, 99_992)


def test_without_users_and_landlock_an_agent_serves_only_a_single_app(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(procfs, "own_status", lambda _name: "0")
    monkeypatch.setattr(confinement, "landlock_version", lambda: 0)
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    host = Isolation(settings, SystemClock())

    with open_control(settings) as control:
        stores.migrate(control.store)
        stores.apply(control.store, NetworkSpec(name="shop"))
        assert host.sandbox(control, make_assignment(), str) is None

        stores.apply(control.store, NetworkSpec(name="books"))
        with pytest.raises(Denied, match=r"several apps.*lacks CAP_CHOWN.*no Landlock"):
            host.sandbox(control, make_assignment(), str)


def test_a_stored_processor_with_run_as_opens_and_names_its_user(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    spec = NetworkSpec(name="shop", processors=(make_assignment().processor.spec,))

    with open_control(settings) as control:
        store = control.store
        stores.migrate(store)
        stores.apply(store, spec)
        stored = store.flows.spec("shop")
        with closing(sqlite3.connect(settings.paths.data / "state.db", autocommit=True)) as file:
            file.execute("UPDATE processor SET spec = json_set(spec, '$.run_as', 'ann')")

        assert store.flows.spec("shop") == stored
        assert store.flows.former_users() == {"shop": {"ann"}}


def test_a_number_is_used_again_only_after_its_app_and_its_files_are_gone(tmp_path: Path) -> None:
    need_root()
    paths = load({"FLOWCTL_HOME": str(tmp_path)}).paths
    records = AppRecords(paths, SystemClock())

    def number_of(app: str, existing: str) -> int:
        return records.provide(app, NUMBERS, find_checkouts=tuple, find_apps=existing.split).uid

    first, second = number_of("a", "a b"), number_of("b", "a b")
    assert {first, second} == {*NUMBERS}
    assert number_of("a", "a b") == first
    with pytest.raises(Denied, match="all 2 users"):
        number_of("c", "a b c")

    for app, uid in (("a", first), ("b", second)):
        (paths.data / "files" / app).mkdir(parents=True)
        ownership.give(paths.data / "files" / app, uid, uid)

    assert number_of("c", "b c") == first
    assert [ownership.owner_of(paths.data / "files" / app) for app in "ab"] == [0, second]


def test_a_change_of_the_owner_reaches_no_file_through_a_link(tmp_path: Path) -> None:
    need_root()
    (checkout := tmp_path / "checkout").mkdir()
    (foreign := tmp_path / "foreign.py").write_text("code")
    (checkout / "link").symlink_to(foreign)
    (checkout / "folder").symlink_to(tmp_path)
    (checkout / "module.py").hardlink_to(foreign)

    ownership.separate_modules(checkout)
    ownership.give(checkout, NUMBERS[0], NUMBERS[0])

    assert (checkout / "module.py").read_text() == "code"
    owners = map(ownership.owner_of, (checkout / "module.py", foreign, tmp_path))
    assert list(owners) == [NUMBERS[0], 0, 0]


@pytest.mark.parametrize(
    ("source", "readable"),
    [("", ["srv"]), ("home/shop", ["home/shop", "srv"]), ("home", ["home/shop", "srv"])],
)
def test_no_folder_in_a_recipe_opens_the_files_of_flowctl(
    tmp_path: Path, source: str, readable: list[str]
) -> None:
    need(confinement.landlock_version() > 0, "Landlock")
    places = ["home/.ssh", "home/data", "home/shop", "srv"]
    for place in places:
        (tmp_path / place).mkdir(parents=True)
        (tmp_path / place / "file").touch()
    (tmp_path / "home/shop/link").symlink_to(tmp_path / "home/data")

    hidden = tuple(str(tmp_path / place) for place in places[:2])
    protected = Protected(hidden=hidden, read_only=(), home=str(tmp_path / "home"))
    sandbox = Sandbox(
        network="shop",
        folder=str(tmp_path / "app"),
        protected=protected,
        source=source and str(tmp_path / source),
    )

    def is_open(place: str) -> bool:
        return opens(tmp_path / place / "file")

    assert sandbox.run_in_thread(lambda: list(filter(is_open, places))) == readable
    assert all(map(is_open, places))
    with pytest.raises(Denied, match="apps are kept from"):
        sandbox.check_reach(str(tmp_path / "home/shop/link"))


def opens(path: Path, flags: int = os.O_RDONLY) -> bool:
    try:
        os.close(os.open(path, flags))
    except PermissionError:
        return False
    return True


def without_files() -> Assignment:
    return with_source(Source(kind=SourceKind.CODE))


def with_source(source: Source) -> Assignment:
    assignment = make_assignment()
    spec = replace(assignment.processor.spec, source=source)
    return replace(assignment, processor=replace(assignment.processor, spec=spec))


def confined(folder: Path, network: str = "shop", source: str = "", **settings: str) -> Sandbox:
    """Return the sandbox that an agent with Landlock makes."""
    need(confinement.landlock_version() > 0, "Landlock")
    loaded = load({"FLOWCTL_HOME": str(folder / "agent"), **settings})
    protected = protected_places.find(loaded, network, source)
    return Sandbox(network=network, folder=str(folder / "app"), protected=protected, source=source)


@pytest.fixture
def public() -> Iterator[Path]:
    """A folder that all users can read, unlike those of pytest."""
    need_root()
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def has_users(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let an agent give users to apps, wherever the interpreter of the tests is."""
    monkeypatch.setattr(isolation, "PROGRAM", Path("/bin/sh"))
    monkeypatch.setattr(sys, "executable", "/bin/sh")
    monkeypatch.setattr(isolation, "own_interpreter", lambda: SimpleNamespace(path="/bin/sh"))


@pytest.mark.usefixtures("has_users")
@pytest.mark.parametrize(
    ("variable", "place"),
    [("FLOWCTL_DATA", "srv/data"), ("FLOWCTL_HOME", "srv"), ("FLOWCTL_CACHE", "tmp")],
)
def test_an_agent_closes_no_folder_of_other_programs(
    public: Path, variable: str, place: str
) -> None:
    modes = {"srv": 0o755, "srv/www": 0o755, "tmp": 0o1777, "tmp/www": 0o755}
    for name, mode in modes.items():
        (public / name).mkdir()
        (public / name).chmod(mode)
    settings = load({"FLOWCTL_HOME": str(public / "agent"), variable: str(public / place)})
    settings.paths.make()

    Isolation(settings, SystemClock()).open_folders()

    assert {name: stat.S_IMODE((public / name).stat().st_mode) for name in modes} == modes


@pytest.mark.usefixtures("has_users")
def test_no_app_lists_a_present_or_former_store_of_large_values(public: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(public / "agent")})
    settings.paths.make()
    folders = [public / "former", public / "present"]

    with open_control(settings) as control:
        stores.migrate(control.store)
        assignment = without_files()
        stores.apply(control.store, NetworkSpec(name=assignment.processor.network))
        for folder in folders:
            folder.mkdir()
            folder.chmod(0o777)
            set_store(control, str(folder))

        sandbox = Isolation(settings, SystemClock()).sandbox(control, assignment, lambda: "id")

    assert sandbox is not None
    assert sandbox.user is not None
    assert sandbox.run_in_thread(lambda: list(filter(opens, [public, *folders]))) == [public]


@pytest.mark.usefixtures("has_users")
def test_an_app_does_not_take_a_former_checkout_from_its_new_owner(public: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(public / "agent")})
    settings.paths.make()
    host = Isolation(settings, SystemClock())
    own, foreign = (
        str(checkout_of(settings.paths, app, app * 40, datetime.now, SystemClock())) for app in "ab"
    )
    host.records.provide("a", NUMBERS, find_checkouts=lambda: (own, foreign), find_apps=tuple)

    with open_control(settings) as control:
        stores.migrate(control.store)
        sandbox = host.sandbox(control, without_files(), lambda: "a")

    assert sandbox is not None
    assert sandbox.checkouts == (own,)


def test_no_container_mounts_a_folder_that_its_tasks_could_replace(public: Path) -> None:
    user = OsUser("app", NUMBERS[0], NUMBERS[0], (), f"{public}/app/home")
    sandbox = Sandbox(network="shop", folder=f"{public}/app", user=user)
    for name in ("project", "own", "own/inner"):
        (public / name).mkdir(0o755)
    os.chown(public / "own", user.uid, user.gid)
    (public / "own/link").symlink_to(public / "project")

    for name in ("project", "own"):
        sandbox.check_reach(str(public / name), is_mounted=True)
    for name in ("own/inner", "own/link"):
        sandbox.check_reach(str(public / name))
        with pytest.raises(Denied, match="its tasks could replace"):
            sandbox.check_reach(str(public / name), is_mounted=True)


def test_under_landlock_no_container_mounts_a_folder_that_an_app_could_replace(
    tmp_path: Path,
) -> None:
    (inner := tmp_path / "project/inner").mkdir(parents=True)
    sandbox = replace(confined(tmp_path), volumes=(str(inner),))

    sandbox.check_reach(str(inner.parent), is_mounted=True)
    with pytest.raises(PermissionError):
        sandbox.run_in_thread(lambda: inner.parent.rename(tmp_path / "moved"))

    sandbox.check_reach(str(inner))
    with pytest.raises(Denied, match="by a link"):
        sandbox.check_reach(str(inner), is_mounted=True)
    with pytest.raises(Denied, match="by a link"):
        sandbox.container(Container(image="python", volumes=(f"{inner}:/data",)))


@pytest.mark.parametrize("has_user", [True, False])
def test_only_values_that_the_app_can_read_are_masked(public: Path, has_user: bool) -> None:
    project, foreign = public / "project", public / "agent/data/foreign"
    write(public, {"project/.env": "A_TOKEN=own-4711", "agent/data/foreign": "B_TOKEN=other-4711"})
    (project / ".env.guess").symlink_to(foreign)
    for file, group in ((project / ".env", NUMBERS[1]), (foreign, os.getegid())):
        os.chown(file, -1, group)
        file.chmod(0o640)

    user = OsUser("app", NUMBERS[0], NUMBERS[0], (NUMBERS[1],), "")
    with_user = Sandbox(network="shop", folder=f"{public}/app", user=user)
    sandbox = with_user if has_user else confined(public, source=str(project))
    worker = Identity(
        worker="w", deployment="d", network="n", agent="a", python="", status="", sandbox=sandbox
    )
    groups = os.getgroups()

    mask = mask_of(with_source(Source(kind=SourceKind.PATH, path=str(project))), worker, [])

    assert mask.hide("own-4711 other-4711") == "*** other-4711"
    assert os.getgroups() == groups


@pytest.mark.usefixtures("has_users")
def test_builds_that_were_open_to_all_are_closed_when_no_worker_needs_them(
    public: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = load({"FLOWCTL_HOME": str(public / "agent")})
    cache = settings.paths.cache
    folders = [cache / "checkouts/used", cache / "checkouts/unused", cache / "venvs/unused"]
    for folder in folders:
        folder.mkdir(parents=True)
        share_tree(folder)
    cache_use.record(cache, "key", cache_use.Parts(commit="used"))

    former = {"worker": "w", "deployment": "d", "network": "n", "agent": "a", "python": ""}
    (file := public / "w.json").write_text(json.dumps(former | {"status": "", "cache": str(cache)}))
    workers = [WorkerProcess(1, "", file)]
    monkeypatch.setattr(shared_builds, "running_workers", lambda: workers)

    def find_open() -> list[Path]:
        return [folder for folder in folders if folder.stat().st_mode & stat.S_IRWXO]

    host = Isolation(settings, SystemClock())
    host.open_folders()
    assert find_open() == folders[:1]

    workers.clear()
    host.keep_open()
    assert find_open() == []


def test_landlock_hides_the_key_of_a_client_and_each_new_key_of_kubernetes(tmp_path: Path) -> None:
    (volume := tmp_path / "keys").mkdir()
    (volume / "..data").symlink_to("..first")
    (keys := volume / "secret.keys").symlink_to("..data/secret.keys")
    files = [keys, tmp_path / "client.key", tmp_path / "authority.pem"]
    for file in files[1:]:
        file.touch()
    state = f"postgresql://localhost/x?sslkey={files[1]}&sslrootcert={files[2]}"
    sandbox = confined(
        tmp_path,
        FLOWCTL_SECRET_KEYS=str(keys),
        FLOWCTL_STATE=state,
        FLOWCTL_BROKER="amqp://localhost/",
    )

    (volume / "..second").mkdir()
    (volume / "..second/secret.keys").touch()
    (volume / "..data").unlink()
    (volume / "..data").symlink_to("..second")

    assert sandbox.run_in_thread(lambda: list(filter(opens, files))) == files[2:]
    with pytest.raises(Denied, match="kept from /proc"):
        sandbox.check_reach("/proc", is_mounted=True)


@pytest.mark.parametrize(
    ("network", "installation", "may_write"),
    [("shop", ".venv", True), ("shop--pr-1", ".venv", False), ("shop", "flowctl", False)],
)
def test_only_production_writes_beside_the_virtual_environment_of_its_project(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    network: str,
    installation: str,
    may_write: bool,
) -> None:
    project = tmp_path / "project"
    (packages := project / installation / "lib/site-packages").mkdir(parents=True)
    monkeypatch.setattr(sys, "prefix", str(project / installation))
    monkeypatch.setattr(protected_places, "PROGRAM", packages / "agentd/runtime/executor.py")
    sandbox = confined(tmp_path, network, str(project))

    files = [project / "db.sqlite3-journal", project / installation / "pyvenv.cfg"]
    written = sandbox.run_in_thread(lambda: [opens(file, os.O_CREAT | os.O_RDWR) for file in files])

    assert written == [may_write] * 2


def test_an_interpreter_in_the_home_opens_no_other_settings(tmp_path: Path) -> None:
    need(confinement.landlock_version() > 0, "Landlock")
    places = [tmp_path / ".pyenv/3.15", tmp_path / ".ssh"]
    for folder in (*places, tmp_path):
        (folder / "lib/python3.15").mkdir(parents=True)
    hidden = (str(tmp_path / ".pyenv"), str(tmp_path / ".ssh"))
    protected = Protected(hidden=hidden, read_only=(), home=str(tmp_path))

    def readable(prefix: Path) -> list[Path]:
        python = str(prefix / "bin/python")
        own = str(tmp_path / "app")
        sandbox = Sandbox(network="shop", folder=own, protected=protected, interpreter=python)
        return sandbox.run_in_thread(lambda: [it for it in places if opens(it / "file")])

    for folder in places:
        (folder / "file").touch()

    assert (readable(places[0]), readable(tmp_path)) == (places[:1], [])


@pytest.mark.parametrize("text", ["orders", "shop=", "shop*=ann", "shop=ann shop=bo"])
def test_an_invalid_mapping_is_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(Misconfigured, match="app_users"):
        Isolation(load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_APP_USERS": text}), SystemClock())
