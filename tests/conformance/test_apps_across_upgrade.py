"""What earlier releases have applied keeps its environment, and is a target for a rollback."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.services.control import open_control
from tests.released.table import RELEASES
from tests.support.command import Command
from tests.support.previous_release import PreviousRelease, shared_release
from tests.support.repositories import Repository

RECIPE = """network: shop--eu
processors:
  price:
    source: {project: ., module: tasks}
    sockets: {do: {task: do, every: 1h}}
"""

pytestmark = pytest.mark.slow("releases")


def release_of(version: str) -> PreviousRelease:
    return shared_release(next(one for one in RELEASES if one.version == version))


def environment_in(flowctl: Command) -> str:
    with open_control(load(flowctl.environment)) as control:
        return control.store.environments.of(control.store.flows.network("shop--eu").name)


@pytest.fixture
def recipe(tmp_path: Path) -> Path:
    (project := tmp_path / "project").mkdir()
    (project / "tasks.py").write_text("def do(): return 1\n")
    (project / "shop.yaml").write_text(RECIPE)
    return project / "shop.yaml"


@pytest.mark.parametrize(("version", "environment"), [("0.7.0", ""), ("0.8.0", "eu")])
def test_an_app_with_two_hyphens_stays_what_it_was(
    version: str, environment: str, recipe: Path, tmp_path: Path, postgres_empty_url: str
) -> None:
    old, backup = release_of(version), str(tmp_path / "old.backup")
    flowctl, recovered = Command(tmp_path / "home"), Command(tmp_path / "recovered")
    flowctl.environment["FLOWCTL_STATE"] = postgres_empty_url
    for words in (["db", "init"], ["apply", str(recipe)], ["backup", backup]):
        old.flowctl(flowctl.environment, *words)

    flowctl.ok("db", "migrate")
    flowctl.ok("apply", str(recipe))
    recovered.ok("recover", backup, "-y")  # into SQLite
    assert environment_in(flowctl) == environment_in(recovered) == environment

    again, backup = Command(tmp_path / "again"), str(tmp_path / "new.backup")
    flowctl.ok("backup", backup)
    again.ok("recover", backup, "-y")
    assert environment_in(again) == environment


def test_files_that_0_7_0_has_applied_are_a_rollback(recipe: Path, tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    of_other_job = shutil.copytree(recipe.parent, tmp_path / "elsewhere") / recipe.name
    release_of("0.7.0").flowctl(flowctl.environment, "apply", str(of_other_job))
    flowctl.ok("db", "migrate", "-y")

    repository = Repository(recipe.parent)
    repository.commit(tasks="def do(): return 2\n")
    flowctl.ok("apply", str(recipe))
    flowctl.ok("schedule", "pause", "price.do")

    repository.git("checkout", "-q", repository.first)
    assert "is older than" in flowctl.ok("apply", str(recipe)).err


@pytest.mark.parametrize("has_expired", [False, True])
def test_an_open_rollout_of_0_8_0_continues(
    recipe: Path, tmp_path: Path, has_expired: bool
) -> None:
    flowctl, old = Command(tmp_path / "home"), release_of("0.8.0")
    recipe.write_text(RECIPE.replace("--eu", ""))
    old.flowctl(flowctl.environment, "apply", str(recipe))
    (recipe.parent / "tasks.py").write_text("def do(): return 2\ndef more(): pass\n")
    recipe.write_text(RECIPE.replace("--eu", "").replace("1h}", "2h}, more: {}"))
    old.flowctl(flowctl.environment, "apply", str(recipe), "--canary", "10%")
    if has_expired:
        with (
            closing(
                sqlite3.connect(load(flowctl.environment).state.removeprefix("sqlite:///"))
            ) as file,
            file,
        ):
            file.execute("UPDATE journal SET version = 0, differences = '[]'")

    flowctl.ok("db", "migrate", "-y")
    with open_control(load(flowctl.environment)) as control:
        canary = control.store.flows.processor("price", "shop").spec
        assert [rollout.name for rollout in control.store.rollouts.active()] == ["shop@2"]
        flowctl.ok("apply", str(recipe))
        assert control.store.rollouts.active()

        flowctl.ok("rollout", "abort")
        stable = control.store.flows.processor("price", "shop").spec
    assert stable.source.snapshot != canary.source.snapshot
    # Only the journal has the former schedule.
    assert [socket.schedule.every for socket in stable.sockets] == [7200 if has_expired else 3600]
