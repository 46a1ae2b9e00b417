"""What an agent keeps in its cache, what it removes, and when it builds again."""

import errno
import os
import shutil
import time
from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from agentd import environments
from agentd.execution.temporary_folders import register_place
from agentd.host import cache_cleaning, cache_use, written_copies
from agentd.host.cache_cleaning import Cleaning
from agentd.machine.inputs import BuiltEnvironment, CanaryBuild, EnvironmentDeleted, Version
from agentd.runtime import temporary_cleanup
from agentd.runtime.temporary_cleanup import SUSPECTS, TIME, folder_name
from agentd.supervisor.cache_keeper import PRUNE_INTERVAL, CacheKeeper
from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import Settings, load
from flowctl.base.daemons.workers import agent_folder
from flowctl.errors import BuildFailed
from flowctl.model.cluster.findings import Severity
from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import DeploymentSpec
from flowctl.model.states import WorkerStatus
from flowctl.planning import findings
from flowctl.services.control import Control
from tests.support import fleets, stores
from tests.support.agent_transcript import Playbook, make_assignment
from tests.unit.agentd.test_canaries import KEY, PARSE, side

MIB = 1 << 20
HOUR = 3600.0


class Ahead:
    """The clock of the system, set ahead."""

    seconds = 0.0

    def now(self) -> datetime:
        return SystemClock().now() + timedelta(seconds=self.seconds)

    def monotonic(self) -> float:
        return SystemClock().monotonic() + self.seconds


def name(number: int) -> str:
    return f"{number:024x}"


def add_folder(cache: Path, kind: str, number: int, *, size: int = 0, age: float = 0.0) -> Path:
    folder = cache / kind / name(number)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "module.py").write_bytes(b"#" * size)
    os.utime(folder, (time.time() - age,) * 2)
    return folder


def present(cache: Path, kind: str = "venvs") -> list[int]:
    return sorted(int(folder.name, 16) for folder in (cache / kind).glob("0*"))


def build_folder(
    assignment: Assignment,
    *,
    settings: Settings,
    claim: Callable[[BuiltEnvironment], None],
    isolation: object,
) -> BuiltEnvironment:
    """Build an environment whose folder has the number of its generation."""
    cache = settings.paths.cache
    folder = add_folder(cache, "venvs", assignment.processor.generation)
    built = BuiltEnvironment(python=f"{folder}/bin/python", key=folder.name)
    cache_use.record(cache, built.key, cache_use.Parts(folder.name, is_claimed=True))
    claim(built)
    return built


class Agent:
    """The machine and the keeper of an agent, with one deployment."""

    def __init__(self, settings: Settings, name: str = "h1", processor_id: str = "") -> None:
        self.processor_id = processor_id
        self.play = Playbook(name)
        self.clock = Ahead()
        self.deleted: list[EnvironmentDeleted] = []
        self.keeper = CacheKeeper(settings, self.play.machine, self.deleted.append, self.clock)

    def release(self, generation: int, *pids: int, **spec: Any) -> None:
        """Run a new version; `pids` are the executors afterwards, old ones included."""
        assignment = make_assignment(generation=generation, **spec)
        processor = replace(assignment.processor, id=self.processor_id or assignment.processor.id)
        assignment = replace(assignment, processor=processor)
        self.play.lists(assignment)
        self.play.builds(PARSE, self.keeper.build(assignment))
        if not self.play.machine.deployments[KEY].running_version:
            self.play.spawns(PARSE)
        self.report(generation, *pids)

    def report(self, generation: int, *pids: int, canary: str = "") -> None:
        self.play.writes(
            PARSE, WorkerStatus.RUNNING, generation=generation, built_generation=generation,
            executor_generation=generation, executor_pids=pids, canary=canary,
        )  # fmt: skip
        self.check()

    def check(self) -> None:
        self.clock.seconds += 5
        self.keeper.check()

    def collect(self) -> None:
        self.check()
        self.keeper.unused_folders(1.0, True)


@pytest.fixture
def settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    monkeypatch.setattr(environments, "build", build_folder)
    monkeypatch.setattr(cache_cleaning, "LEAST_FREE", 0)  # whatever the disk of this host has free
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    return settings


@pytest.fixture
def cache(settings: Settings) -> Path:
    return settings.paths.cache


@pytest.fixture
def small_disk(cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the cache a disk of 20 MiB, which is short below 4 MiB."""

    def usage(_path: Path) -> SimpleNamespace:
        sizes = {file.stat().st_ino: file.stat().st_size for file in cache.rglob("*.py")}
        return SimpleNamespace(total=20 * MIB, free=20 * MIB - sum(sizes.values()))

    monkeypatch.setattr(cache_cleaning, "LEAST_FREE", 1024 * MIB)
    monkeypatch.setattr(shutil, "disk_usage", usage)


def test_the_previous_version_and_that_of_a_long_call_stay(settings: Settings, cache: Path) -> None:
    agent = Agent(settings)
    agent.release(1, 10)
    for generation in range(2, 6):
        agent.release(generation, 10, 10 * generation)
    agent.collect()
    assert present(cache) == [1, 4, 5]

    agent.report(5, 50)
    agent.collect()
    assert present(cache) == [4, 5]


def test_releases_between_two_checks_keep_only_the_last_two(
    settings: Settings, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    agent = Agent(settings)
    with monkeypatch.context() as patch:
        patch.setattr(agent, "check", lambda: None)
        for generation in (1, 2, 3, 4):
            agent.release(generation, 10 * generation)

    agent.collect()
    assert present(cache) == [3, 4]


def test_claims_hold_for_other_agents_and_across_a_restart(settings: Settings, cache: Path) -> None:
    first = Agent(settings)
    first.release(1, 10)
    for generation in (2, 3, 4):
        first.release(generation, 10, 10 * generation)

    other = Agent(settings, "h2")
    other.play.lists()
    other.collect()
    assert present(cache) == [1, 3, 4]

    restarted = Agent(settings)
    restarted.play.adopts(PARSE, Version(1, 0))
    restarted.collect()
    restarted.release(4, 10, 40)
    restarted.collect()
    assert present(cache) == [1, 3, 4]


def test_a_draining_worker_keeps_its_environment_until_it_ends(
    settings: Settings, cache: Path, control: Control
) -> None:
    agent = Agent(settings)
    agent.release(1, 10)
    agent.release(2, 20)
    assert f"drain {PARSE}" in agent.play.lists()
    agent.collect()
    assert present(cache) == [1, 2]

    agent.play.exits(PARSE, 0)
    agent.keeper.follow_processors(control, ())
    agent.collect()
    assert present(cache) == []


@pytest.mark.parametrize("ending", ["week", "deletion", "other host"])
def test_the_versions_of_a_stopped_processor_stay(
    settings: Settings, cache: Path, control: Control, ending: str
) -> None:
    store = control.store
    stores.apply(store, stores.shop())
    stores.apply(store, stores.shop(name="other"))
    stores.beat(store, "h2")

    def place(network: str) -> None:
        pinned = DeploymentSpec(name="parse.deploy9", processor="parse", agent="h2", concurrency=1)
        stores.apply(store, stores.shop(name=network, deployments=(pinned,)))

    def collect(agent: Agent) -> list[int]:
        agent.keeper.follow_processors(control, ())
        agent.play.lists()
        agent.check()
        agent.collect()
        return present(cache)

    place("other")
    agent = Agent(settings, processor_id=store.flows.processor("parse", "shop").id)
    for generation in (1, 2, 3):
        agent.release(generation, 10 * generation)
    agent.play.lists()
    agent.play.exits(PARSE, 0)
    assert collect(agent) == [2, 3]

    restarted = Agent(settings)
    assert collect(restarted) == [2, 3]

    if ending == "week":
        restarted.clock.seconds += cache_use.KEEP_UNUSED + HOUR
        collect(restarted)
        assert cache_use.read_claims(next(cache.glob("claims/*.json"))).deployments == {}
    elif ending == "deletion":
        stores.apply(store, stores.shop(processors=(), plugs=()))
    else:
        place("shop")
    assert collect(restarted) == []


def test_a_canary_stays_until_its_executors_have_ended(settings: Settings, cache: Path) -> None:
    agent = Agent(settings)
    agent.release(1, 10)
    rollout = replace(make_assignment(), canary=side())
    agent.play.lists(rollout)
    agent.play.receives(CanaryBuild(KEY, "r1", agent.keeper.build(rollout.of_canary())))
    agent.report(1, 10, 20, canary="r1")
    agent.collect()
    assert present(cache) == [1, 2]

    agent.play.lists(make_assignment())
    agent.report(1, 10, 20)
    agent.collect()
    assert present(cache) == [1, 2]

    agent.report(1, 10)
    agent.collect()
    assert present(cache) == [1]


def test_an_idle_deployment_keeps_its_environment_and_builds_a_deleted_one(
    settings: Settings, cache: Path
) -> None:
    agent = Agent(settings)
    agent.release(1, 10, idle_after=60.0)
    agent.play.exits(PARSE, 0, was_idle=True)
    agent.collect()
    assert (present(cache), agent.deleted) == ([1], [])

    shutil.rmtree(cache)
    agent.check()
    assert agent.play.receives(agent.deleted[0]) == [f"build {PARSE} v1.0"]


@pytest.mark.parametrize("is_built_by_another", [False, True])
def test_a_worker_is_replaced_after_its_deleted_environment_is_built_again(
    settings: Settings, cache: Path, is_built_by_another: bool
) -> None:
    agent = Agent(settings)
    agent.release(1, 10)
    cache.rename(cache.with_name("trash"))
    if is_built_by_another:
        add_folder(cache, "venvs", 1)

    agent.check()
    (deleted,) = agent.deleted
    assert f"build {PARSE} v1.0" in agent.play.receives(deleted)
    assert agent.play.reasons[PARSE].startswith("its environment was deleted from the cache")
    assert f"drain {PARSE}" in agent.play.builds(PARSE, agent.keeper.build(make_assignment()))
    agent.play.exits(PARSE, 0)
    agent.play.spawns(PARSE)

    agent.check()
    assert agent.deleted == [deleted]
    assert agent.play.receives(deleted) == []


def test_the_claims_of_a_private_instance_end_with_it(settings: Settings, cache: Path) -> None:
    home = cache.with_name("private")
    private = load({"FLOWCTL_HOME": str(home), "FLOWCTL_CACHE": str(cache)})
    private.paths.make()
    private.paths.private_mark.touch()
    Agent(private).release(1, 10)

    agent = Agent(settings)
    agent.collect()
    assert present(cache) == [1]

    shutil.rmtree(home)
    agent.collect()
    assert present(cache) == []


def test_what_a_running_build_or_an_earlier_release_uses_stays(cache: Path) -> None:
    clock = Ahead()
    clock.seconds = 30
    for number in (1, 2):
        add_folder(cache, "venvs", number, age=HOUR)
    cache_use.record(cache, name(2), cache_use.Parts(name(2)))

    with cache_use.running_build(cache, clock):
        (cache / "downloads" / name(3)).mkdir(parents=True)
        assert list(Cleaning(cache, (), clock).remove_older(0)) == [f"venvs/{name(1)}"]
    assert list(Cleaning(cache, (), clock).remove_older(0)) == [f"downloads/{name(3)}"]

    clock.seconds = 3 * HOUR
    assert list(Cleaning(cache, (), clock).remove_older(0)) == [f"venvs/{name(2)}"]


def test_a_dry_run_counts_the_bytes_that_a_removal_frees(cache: Path) -> None:
    downloads = add_folder(cache, "downloads", 1, age=HOUR)
    for number in (2, 3):
        venv = add_folder(cache, "venvs", number, size=number * MIB, age=HOUR)
        (downloads / f"{number}.py").hardlink_to(venv / "module.py")
    os.utime(downloads, (0, 0))
    cache_use.record(cache, "in-use", cache_use.Parts(name(3), is_claimed=True))

    listed = Cleaning(cache, {"in-use"}, SystemClock()).remove_older(60, is_dry_run=True)
    assert round(sum(listed.values()) / MIB) == 2
    assert present(cache) == [2, 3]

    assert Cleaning(cache, {"in-use"}, SystemClock()).remove_older(60) == listed
    assert (present(cache), present(cache, "downloads")) == ([3], [])


@pytest.mark.usefixtures("small_disk")
def test_a_short_disk_loses_the_oldest_folders_and_the_downloads_last(
    settings: Settings, cache: Path
) -> None:
    add_folder(cache, "downloads", 1, size=3 * MIB, age=9 * HOUR)
    for number in range(2, 7):
        add_folder(cache, "venvs", number, size=3 * MIB, age=(8 - number) * HOUR)
    written = add_folder(cache, "checkouts", 7)
    written_copies.record_new(cache, written.name)
    (written / "ledger").touch()
    os.utime(written, (0, 0))

    agent = Agent(settings)
    agent.check()
    assert (present(cache), present(cache, "downloads")) == ([4, 5, 6], [1])

    (cache / "foreign.py").write_bytes(b"#" * 17 * MIB)
    agent.check()
    assert (present(cache), present(cache, "downloads")) == ([], [])
    assert (written / "ledger").exists()
    assert agent.keeper.shortage == 0

    agent.check()
    resources = Resources(cache_shortage=agent.keeper.shortage)
    (finding,) = findings.of_agent(replace(fleets.agent("h1", 2), resources=resources), ())
    assert finding.severity is Severity.WARNING
    assert finding.text.startswith("the disk of agent h1 is short: less than 4 MiB is free")

    (cache / "foreign.py").unlink()
    agent.check()
    assert agent.keeper.shortage == 0


def test_expired_folders_and_oversized_downloads_go_each_hour(
    settings: Settings, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cache_cleaning, "MOST_DOWNLOADED", MIB)
    agent = Agent(settings)
    agent.release(1, 10)
    add_folder(cache, "venvs", 2, age=8 * 24 * HOUR)
    add_folder(cache, "venvs", 3, age=6 * 24 * HOUR)
    add_folder(cache, "downloads", 4, size=2 * MIB)
    add_folder(cache, "downloads", 5, size=MIB // 2)
    agent.check()
    assert present(cache) == [1, 2, 3]

    agent.clock.seconds += PRUNE_INTERVAL
    agent.check()
    assert (present(cache), present(cache, "downloads")) == ([1, 3], [5])


def test_a_cache_that_cannot_be_cleaned_is_logged(
    settings: Settings, cache: Path, caplog: pytest.LogCaptureFixture
) -> None:
    agent = Agent(settings)
    cache.rmdir()
    cache.write_text("a file in the way")
    agent.check()
    assert "cannot clean the cache" in caplog.text


@pytest.mark.parametrize(
    "error",
    [
        OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)),
        BuildFailed("installing failed: No space left on device (os error 28)"),
    ],
)
def test_a_build_without_space_is_repeated_after_a_clean_up(
    settings: Settings, cache: Path, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    unused = add_folder(cache, "downloads", 9, age=HOUR)

    def build(assignment: Assignment, **options: Any) -> BuiltEnvironment:
        if unused.exists():
            raise error
        return build_folder(assignment, **options)

    monkeypatch.setattr(environments, "build", build)
    assert Agent(settings).keeper.build(make_assignment()).key == name(1)


def test_what_a_killed_call_left_long_ago_is_deleted(
    settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = Agent(settings)
    parent = tmp_path / "tmp"
    (record := parent / folder_name("a" * 32) / SUSPECTS).parent.mkdir(parents=True)
    (left := parent / "left").touch()
    (bystander := parent / "bystander").touch()
    record.write_bytes(TIME.pack(0) + bytes(left))
    (folder := agent_folder(settings.paths, "h1")).mkdir(parents=True)
    register_place(folder / "worker.scratch", {"TMPDIR": str(parent)}, None)

    host.clock.seconds += PRUNE_INTERVAL
    host.keeper.check()
    assert left.exists()

    host.clock.seconds += PRUNE_INTERVAL
    monkeypatch.setattr(temporary_cleanup, "UNUSED_SECONDS", 0)
    host.keeper.check()
    assert list(parent.iterdir()) == [bystander]
