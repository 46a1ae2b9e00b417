"""Environments built from real packages (made here), shared, moved into place, and pruned."""

import os
import shutil
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from agentd import environments
from agentd.environments import build, check_requirements, log_path, prune
from agentd.machine.inputs import BuiltEnvironment
from agentd.provisioning import installers
from agentd.provisioning.builds import BuildLog
from agentd.provisioning.interpreters import own_interpreter
from agentd.provisioning.packages import CodePackages
from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import Settings, load
from flowctl.errors import BuildFailed
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Processor, ProcessorSpec, Source, SourceKind
from flowctl.model.states import DeploymentStatus, Desired, ProcessorStatus
from tests.support.inbox import TIMEOUT
from tests.support.needs import SERVERS, need_program
from tests.support.projects import write
from tests.support.repositories import Repository
from tests.support.wheels import local_package, wheel

AT = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    return load({"FLOWCTL_HOME": str(tmp_path / "home")})


def assignment(*requirements: str, source: Source | None = None) -> Assignment:
    spec = ProcessorSpec(
        name="parse",
        source=source or Source(kind=SourceKind.CODE, code="def f(x): return x\n"),
        requirements=requirements,
    )
    record = {"id": "i", "receipt": "r", "created_at": AT, "updated_at": AT, "network": "shop"}
    return Assignment(
        deployment=Deployment(
            name="parse.deploy1",
            processor="parse",
            agent="a",
            concurrency=1,
            requested_status=Desired.RUNNING,
            status=DeploymentStatus.PENDING,
            **record,
        ),
        processor=Processor(
            name="parse",
            spec=spec,
            generation=1,
            restarts=0,
            requested_status=Desired.RUNNING,
            status=ProcessorStatus.READY,
            **record,
        ),
        sockets=(),
        inbound=(),
        outbound=(),
        targets=(),
    )


@pytest.fixture
def package(tmp_path: Path) -> str:
    """A wheel with a module and a program, as a requirement."""
    return f"tinypkg @ file://{wheel(tmp_path)}"


def run_python(environment: BuiltEnvironment, code: str) -> str:
    done = subprocess.run(
        [environment.python, "-s", "-c", code], capture_output=True, text=True, check=True, cwd="/"
    )
    return done.stdout.strip()


def test_without_requirements_the_base_interpreter_is_used_in_isolation(
    settings: Settings,
) -> None:
    built = build(assignment(), settings=settings)
    assert built.paths == ()
    probe = (
        "import importlib.util as u; print([n for n in ('msgspec', 'flowctl') if u.find_spec(n)])"
    )
    assert run_python(built, probe) == "[]"


@pytest.mark.slow
def test_an_installation_without_a_venv_hides_its_packages_behind_an_empty_one(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(environments, "_is_clean", lambda: False)
    built = build(assignment(), settings=settings)
    assert Path(built.python).is_relative_to(settings.paths.cache)
    assert run_python(built, "import sys; print(sys.prefix != sys.base_prefix)") == "True"


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["uv", pytest.param("pip", marks=pytest.mark.slow)])
def test_requirements_are_installed_once_and_moved_into_place(
    settings: Settings, package: str, monkeypatch: pytest.MonkeyPatch, tool: str
) -> None:
    if tool == "pip":
        monkeypatch.setattr(installers, "find_uv", lambda: "")
    built = build(assignment(package), settings=settings)
    assert run_python(built, "import tinypkg; print(tinypkg.ANSWER)") == "42"
    script = Path(built.python).with_name("tiny")
    assert subprocess.check_output([script], text=True) == "tiny 42\n"
    assert ".tmp-" not in script.read_text()
    cached = list(Path(built.python).parents[1].rglob("tinypkg.*.pyc"))
    assert cached, "bytecode is compiled at install"
    before = Path(built.python).parents[1].stat().st_ino
    again = build(assignment(package), settings=settings)
    assert again == built
    assert Path(again.python).parents[1].stat().st_ino == before
    log = log_path(assignment(package).processor.spec, settings).read_text()
    assert log.count("installing") == 0
    assert log.count("$ ") == 2, "the second time nothing is run"


@pytest.mark.slow
def test_builders_at_the_same_time_share_one_environment(settings: Settings, package: str) -> None:
    built: list[BuiltEnvironment] = []
    threads = [
        threading.Thread(target=lambda: built.append(build(assignment(package), settings=settings)))
        for _ in range(3)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(built) == 3
    assert len(set(built)) == 1
    venvs = [path for path in (settings.paths.cache / "venvs").iterdir() if path.is_dir()]
    assert len(venvs) == 1


@pytest.mark.slow
def test_processors_of_one_source_are_built_at_the_same_time(settings: Settings) -> None:
    barrier, found = threading.Barrier(4), []

    def many() -> None:
        for _ in range(50):
            barrier.wait(TIMEOUT)
            try:
                found.append(build(assignment(), settings=settings).key)
            except BuildFailed as error:
                found.append(str(error))

    threads = [threading.Thread(target=many) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(found) == 200
    assert set(found) == {build(assignment(), settings=settings).key}


@pytest.mark.slow
def test_failed_install_leaves_nothing_and_reports_the_last_lines(
    settings: Settings, tmp_path: Path
) -> None:
    desired = assignment(f"nothing @ file://{tmp_path}/nothing-1.0-py3-none-any.whl")
    with pytest.raises(BuildFailed) as caught:
        build(desired, settings=settings)
    assert str(caught.value).startswith("installing the requirements failed: ")
    assert "nothing-1.0" in str(caught.value)
    assert Path(caught.value.log) == log_path(desired.processor.spec, settings)
    assert "failed: installing" in Path(caught.value.log).read_text()
    assert [p for p in (settings.paths.cache / "venvs").iterdir() if p.is_dir()] == []


@pytest.mark.slow
def test_cache_key_depends_only_on_relevant_inputs(
    settings: Settings, package: str, tmp_path: Path
) -> None:
    path = Source(kind=SourceKind.PATH, path=str(tmp_path), module="m")
    plain, other, desired = (
        build(assignment(), settings=settings),
        build(assignment(source=path), settings=settings),
        build(assignment(package, "# a comment"), settings=settings),
    )
    assert len({plain.key, other.key, desired.key}) == 3
    assert other.paths == (str(tmp_path),)
    assert build(assignment("", "# only words"), settings=settings).key == plain.key


@pytest.mark.slow
def test_an_edited_local_package_is_installed_again(settings: Settings, tmp_path: Path) -> None:
    def answer() -> str:
        python = build(assignment(f"tinypkg @ file://{tmp_path}/src"), settings=settings).python
        command = [python, "-c", "import tinypkg; print(tinypkg.ANSWER)"]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    local_package(tmp_path / "src", "ANSWER = 1")
    assert answer() == "1\n"
    local_package(tmp_path / "src", "ANSWER = 2")
    assert answer() == "2\n"


@pytest.mark.parametrize(
    "line",
    [
        "--index-url file:///nowhere",
        "-e .",
        "-r other.txt",
        "requests --global-option=--evil",
        "requests\n--index-url file:///nowhere",
        "requests --hash sha256:0",
    ],
)
def test_options_among_the_requirements_are_refused(settings: Settings, line: str) -> None:
    with pytest.raises(
        BuildFailed, match=r"requirements: a requirement .*names a package"
    ) as caught:
        build(assignment(line), settings=settings)
    assert caught.value.log


def test_hashes_are_allowed_and_comments_are_ignored() -> None:
    spec = assignment(" a==1 --hash=sha256:00  # via -r base.in", "", "# no").processor.spec
    assert check_requirements(spec) == ("a==1 --hash=sha256:00",)


@pytest.mark.slow
@pytest.mark.parametrize("line", ["./my libs/common", "tinypkg @ my libs/common"])
def test_a_relative_requirement_starts_in_the_checkout(
    settings: Settings, tmp_path: Path, line: str
) -> None:
    local_package(tmp_path / "repository/my libs/common", "ANSWER = 7")
    source = Source(kind=SourceKind.GIT, url=Repository(tmp_path / "repository").url, module="m")
    built = build(assignment(line, source=source), settings=settings)
    command = [built.python, "-c", "import tinypkg; print(tinypkg.ANSWER)"]
    assert subprocess.run(command, check=True, capture_output=True, text=True).stdout == "7\n"
    with pytest.raises(BuildFailed, match=r'the repository has no "\./other"'):
        build(assignment("./other", source=source), settings=settings)


def test_missing_source_fails_the_build(settings: Settings) -> None:
    gone = Source(kind=SourceKind.PATH, path="/nowhere/at/all", module="m")
    with pytest.raises(BuildFailed, match="this host has no folder"):
        build(assignment(source=gone), settings=settings)


def test_the_cache_that_cannot_be_written_is_a_failed_build(
    settings: Settings, package: str
) -> None:
    settings.paths.cache.parent.mkdir(parents=True, exist_ok=True)
    settings.paths.cache.write_text("a file in the way")
    with pytest.raises(BuildFailed, match="cannot be built"):
        build(assignment(package), settings=settings)


class Later:
    """A clock that is ahead."""

    def __init__(self, ahead: timedelta) -> None:
        self.ahead = ahead

    def now(self) -> datetime:
        return SystemClock().now() + self.ahead

    def monotonic(self) -> float:
        return SystemClock().monotonic()


@pytest.mark.slow
def test_pruning_keeps_used_and_recent_entries(settings: Settings, package: str) -> None:
    built = build(assignment(package), settings=settings)
    half = settings.paths.cache / "venvs" / f"{24 * 'a'}.tmp-1"
    half.mkdir()
    assert prune(set(), settings=settings) == [f"{24 * 'a'}.tmp-1"]
    later = Later(timedelta(days=8))
    (downloads,) = (settings.paths.cache / "downloads").glob("[!.]*")
    assert prune({built.key}, settings=settings, clock=later) == [downloads.name]
    assert prune(set(), settings=settings, clock=later) == []  # an agent that shares the cache
    assert Path(built.python).exists()
    later = Later(timedelta(days=16))
    assert prune(set(), settings=settings, clock=later) == [Path(built.python).parents[1].name]
    assert not Path(built.python).exists()
    again = build(assignment(package), settings=settings)
    assert again == built
    assert Path(built.python).exists()


@pytest.fixture
def repository(tmp_path: Path) -> Source:
    """A git repository with a module."""
    need_program("git", SERVERS)
    repository = tmp_path / "repository"
    env = dict(os.environ, GIT_CONFIG_GLOBAL="/dev/null")
    who = ["git", "-c", "user.name=a", "-c", "user.email=a@example.org", "-C", str(repository)]
    subprocess.run(["git", "init", "-q", str(repository)], check=True, env=env)
    (repository / "job.py").write_text("def f(x): return x\n")
    subprocess.run([*who, "add", "."], check=True, env=env)
    subprocess.run([*who, "commit", "-qm", "x"], check=True, env=env)
    return Source(kind=SourceKind.GIT, url=f"file://{repository}", module="job")


@pytest.mark.slow
def test_pruned_repository_is_fetched_again(settings: Settings, repository: Source) -> None:
    built = build(assignment(source=repository), settings=settings)
    assert (Path(built.paths[0]) / "job.py").exists()
    assert len(prune(set(), settings=settings, clock=Later(timedelta(days=8)))) == 2
    assert not Path(built.paths[0]).exists()
    assert build(assignment(source=repository), settings=settings) == built


@pytest.mark.slow
def test_an_old_checkout_is_not_pruned_while_packages_are_installed_for_it(
    settings: Settings, repository: Source, package: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    build(assignment(source=repository), settings=settings)
    for item in settings.paths.cache.glob("*/*"):
        os.utime(item, (0, 0))
    install = environments.install_on_host

    def slow(*words: Any) -> None:
        install(*words)
        prune(set(), settings=settings)

    monkeypatch.setattr(environments, "install_on_host", slow)
    built = build(assignment(package, source=repository), settings=settings)
    assert (Path(built.paths[0]) / "job.py").exists()


def test_uv_is_found_beside_flowctl_or_on_the_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(installers.importlib.util, "find_spec", lambda name: None)
    monkeypatch.setattr(shutil, "which", lambda name: "/opt/uv")
    assert installers.find_uv() == "/opt/uv"
    monkeypatch.undo()
    assert own_interpreter().path == sys._base_executable  # type: ignore[attr-defined]


def test_other_content_of_the_cache_folder_is_not_pruned(settings: Settings) -> None:
    files = [
        settings.paths.cache / name for name in ("git/thesis/a", "venvs/ml.tmp-1/a", "uses/a.json")
    ]
    for file in files:
        file.parent.mkdir(parents=True)
        file.touch()
    assert prune(set(), settings=settings, clock=Later(timedelta(days=800))) == []
    assert all(file.exists() for file in files)


def test_a_change_of_dynamic_dependencies_needs_another_environment(tmp_path: Path) -> None:
    table = '[project]\nname = "shop"\ndynamic = ["dependencies"]\n'
    table += '[tool.setuptools.dynamic]\ndependencies = {file = ["deps/main.in"]}'
    source = Source(kind=SourceKind.PROJECT, module="shop", dependencies="auto")
    code = SimpleNamespace(checkout="c", paths=())

    def inputs(files: dict[str, str]) -> tuple[object, ...]:
        write(tmp_path / "checkouts" / "c", {"pyproject.toml": table, **files})
        needs = CodePackages(source, code, tmp_path, BuildLog(tmp_path / "log"))
        return needs.packages((), "3.12.1", ()).inputs

    first = inputs({"deps/main.in": "own==1", "notes.txt": "a"})
    assert inputs({"notes.txt": "b"}) == first
    assert inputs({"deps/main.in": "own==2"}) != first
