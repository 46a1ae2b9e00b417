"""Which sandbox an app gets, the numbers of users, and what Landlock allows."""

import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from agentd.execution import ownership
from agentd.execution.landlock_rules import Protected
from agentd.execution.sandbox import Sandbox
from agentd.host.app_records import AppRecords
from agentd.host.isolation import Isolation
from agentd.runtime import confinement
from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import load
from flowctl.base.system import procfs
from flowctl.errors import Denied, Misconfigured
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.control import open_control
from tests.support import stores
from tests.support.agent_transcript import make_assignment
from tests.support.needs import need, need_root

NUMBERS = range(99_990, 99_992)


def test_without_users_and_landlock_an_agent_serves_only_a_single_app(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(procfs, "own_status", lambda _name: "0")
    monkeypatch.setattr(confinement, "landlock_version", lambda: 0)
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    isolation = Isolation(settings, SystemClock())

    with open_control(settings) as control:
        stores.migrate(control.store)
        stores.apply(control.store, NetworkSpec(name="shop"))
        assert isolation.sandbox(control, make_assignment(), str) is None

        stores.apply(control.store, NetworkSpec(name="books"))
        with pytest.raises(Denied, match=r"several apps.*lacks CAP_CHOWN.*no Landlock"):
            isolation.sandbox(control, make_assignment(), str)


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

    def opens(place: str) -> bool:
        try:
            os.close(os.open(tmp_path / place / "file", os.O_RDONLY))
        except PermissionError:
            return False
        return True

    assert sandbox.run_in_thread(lambda: list(filter(opens, places))) == readable
    assert all(map(opens, places))
    with pytest.raises(Denied, match="apps are kept from"):
        sandbox.check_reach(str(tmp_path / "home/shop/link"))


@pytest.mark.parametrize("text", ["orders", "shop=", "shop*=ann", "shop=ann shop=bo"])
def test_an_invalid_mapping_is_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(Misconfigured, match="app_users"):
        Isolation(load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_APP_USERS": text}), SystemClock())
