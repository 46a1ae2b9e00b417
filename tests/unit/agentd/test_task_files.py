"""Files of tasks on a host: copies that they wrote into, lasting folders, and watched files."""

import os
import shutil
from datetime import timedelta
from pathlib import Path

import pytest

from agentd.environments import prune
from agentd.host import watched_files, written_copies
from flowctl.model.networks.flow import ProcessorSpec, Source, SourceKind
from flowctl.planning import written_copies as findings
from flowctl.services.control import Control, open_control
from flowctl.services.editing import copies
from flowctl.services.local import private_instances
from flowctl.services.networks import networks, renaming, undo
from tests.support.projects import write
from tests.unit.agentd.test_environments import Later
from tests.unit.services.test_service_projects import TASKS, apply, built

MUCH_LATER = Later(timedelta(days=30))


@pytest.fixture
def project(control: Control, tmp_path: Path) -> Path:
    folder = write(tmp_path / "project", {TASKS: "def f(): return 1\n", "stock.csv": "fig,3"})
    apply(control, folder)
    return folder


def checkout(control: Control) -> Path:
    return Path(built(control).paths[0])


def written(control: Control) -> list[str]:
    found = written_copies.find(control.settings.paths.cache)
    return [file for copy in found for file in copy.files]


@pytest.mark.parametrize("name", ["out/ledger", "stock.csv", "build/report", "made.py", "\udcff"])
def test_a_copy_with_a_written_file_is_kept(control: Control, project: Path, name: str) -> None:
    folder = write(checkout(control), {name: "fig,4"})
    os.utime(folder / name, (0, 0))
    assert prune(set(), settings=control.settings, clock=MUCH_LATER) == []
    assert written(control) == [name.replace("\udcff", "\\xff")]
    (folder / name).unlink()
    assert prune(set(), settings=control.settings, clock=MUCH_LATER) == [folder.name]
    assert not any((control.settings.paths.cache / "manifests").iterdir())


def test_bytecode_times_and_the_output_of_builds_are_no_writes(
    control: Control, project: Path
) -> None:
    started, cache = control.clock.now().timestamp(), control.settings.paths.cache
    made = ("src/shop/__pycache__/tasks.pyc", "shop.egg-info/PKG-INFO", "build/lib/a.py", "ledger")
    folder = write(checkout(control), dict.fromkeys(made, ""))
    os.utime(folder / "stock.csv", (0, 0))
    written_copies.record_build_output(cache, folder.name, started)
    assert written(control) == ["ledger"]


def test_a_copy_of_an_earlier_release_is_kept_and_compared_with_its_upload(
    control: Control, project: Path
) -> None:
    write(checkout(control), {"ledger": "x", "stock.csv": "fig,4"})
    shutil.rmtree(control.settings.paths.cache / "manifests")
    assert prune(set(), settings=control.settings, clock=MUCH_LATER) == []
    checkout(control)
    assert written(control) == ["ledger", "stock.csv"]


def test_one_finding_names_all_copies_of_a_network(control: Control, project: Path) -> None:
    old = write(checkout(control), {"ledger": ""})
    os.utime(old / "ledger", (0, 0))
    apply(control, write(project, {TASKS: "def f(): return 2\n"}))
    new = write(checkout(control), dict.fromkeys("abcde", ""))
    (finding,) = findings.of_agent("a1", written_copies.find(control.settings.paths.cache))
    assert finding.text == (
        f"tasks of n wrote a, b, c and 2 more into a copy of their code: a1:{new}, "
        f"and into 1 earlier version beside it: {old.name}"
    )


def test_networks_with_the_same_code_have_their_own_copies(control: Control, project: Path) -> None:
    me = control.for_user("cli")
    first = write(checkout(control), {"invoice": ""})
    copies.copy_network(me, "n", "staging")
    second = Path(built(control, "staging").paths[0])
    assert not (second / "invoice").exists()
    (found,) = written_copies.find(control.settings.paths.cache)
    assert (found.network, found.folder) == ("n", str(first))

    renaming.rename_network(me, "n", "prod")
    assert built(control, "prod").paths[0] == str(first)
    (first / "invoice").unlink()
    removed = prune(set(), settings=control.settings, clock=MUCH_LATER)
    assert set(removed) == {first.name, second.name}
    assert not any((control.settings.paths.data / "checkout-owners").iterdir())


def test_networks_that_shared_a_copy_in_an_earlier_release_keep_its_files(
    control: Control, project: Path
) -> None:
    me, paths = control.for_user("cli"), control.settings.paths
    copies.copy_network(me, "n", "staging")
    first = write(checkout(control), {"invoice": "7"})
    shutil.rmtree(paths.cache / "manifests")
    shutil.rmtree(paths.data / "checkout-owners")
    assert checkout(control) == first
    second = Path(built(control, "staging").paths[0])
    assert second != first
    assert (second / "invoice").read_text() == "7"
    assert written(control) == ["invoice", "invoice"]

    copies.copy_network(me, "n", "later")
    assert not Path(built(control, "later").paths[0], "invoice").exists()


@pytest.mark.slow
def test_private_instances_use_no_copy_of_the_cluster(control: Control, project: Path) -> None:
    folders = set()
    for _ in range(2):
        with private_instances.private_home(control.settings.environment()) as settings:
            private_instances.create_state(settings)
            with open_control(settings, name="test") as private:
                apply(private, project)
                folders.add(checkout(private))
    (folder,) = folders
    assert folder.parent == checkout(control).parent
    assert folder != checkout(control)


@pytest.mark.slow
def test_the_lasting_folder_belongs_to_its_network(control: Control, project: Path) -> None:
    me, first = control.for_user("cli"), built(control).files
    apply(control, write(project, {TASKS: "def f(): return 2\n"}))
    renaming.rename_network(me, "n", "renamed")
    assert built(control, "renamed").files == first
    names = control.settings.paths.data / "files/by-name"
    assert {link.name: str(link.resolve()) for link in names.iterdir()} == {"renamed": first}

    copies.copy_network(me, "renamed", "n")
    second = built(control).files
    assert second != first
    networks.delete(me, "n")
    deletion = control.store.journal.entries()[0]
    apply(control, project)
    assert built(control).files not in (first, second)

    networks.delete(me, "n")
    undo.undo(me, deletion.id)
    assert built(control).files == second
    prune(set(), settings=control.settings, clock=MUCH_LATER)
    assert Path(first).is_dir()


def test_watched_files_and_installed_packages_count_as_code(tmp_path: Path) -> None:
    site = "env/lib/python3.11/site-packages"
    before = {
        "app/shop.conf": "a",
        "app/data.csv": "a",
        "library/tool.py": "a",
        f"{site}/rebuilt-1.dist-info/RECORD": "a",
        f"{site}/same-1.dist-info/RECORD": "a",
    }
    watch = ("shop.conf", str(tmp_path / "library"), "missing")
    source = Source(kind=SourceKind.PATH, path=str(tmp_path / "app"), watch=watch)
    spec = ProcessorSpec(name="p", source=source, python=str(tmp_path / "env/bin/python"))
    write(tmp_path, before)
    loaded = watched_files.read(watched_files.source_of(spec))
    after = dict.fromkeys([*before][:-1], "b") | {f"{site}/new-2.dist-info/METADATA": ""}
    write(tmp_path, after)
    present = watched_files.read(watched_files.source_of(spec))
    assert loaded
    assert present
    changed = {os.path.relpath(path, tmp_path) for path in present.changed_paths(loaded)}
    assert changed == after.keys() - {"app/data.csv"}


def test_only_a_checkout_with_known_originals_counts_as_unchanged(tmp_path: Path) -> None:
    for network in ("clean", "written", "earlier"):
        write(tmp_path / "checkouts" / network, {"tasks.py": ""})
        if network != "earlier":
            written_copies.record_new(tmp_path, network)
        written_copies.record_use(tmp_path, network, network, None)
    (tmp_path / "checkouts" / "written" / "counter").touch()
    found = written_copies.search(tmp_path)
    assert found.unchanged_networks == ("clean",)
    assert [copy.network for copy in found.written] == ["written"]
