"""The copy of the agent's Python that runs programs in containers."""

import platform
import subprocess
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from msgspec import structs

from agentd.containers import images, interpreter
from agentd.environments import build, prune
from agentd.provisioning.builds import BuildLog
from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import load
from flowctl.errors import BuildFailed
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import Source, SourceKind
from tests.servers.podman import Podman
from tests.support.agent_transcript import make_assignment
from tests.support.needs import need_root

pytestmark = pytest.mark.slow("containers")

SCRIPT = """
import importlib, pathlib, platform, sys
for path in sys.path:
    for file in pathlib.Path(path).glob("*.so"):
        importlib.import_module(file.name.partition(".")[0])
print(platform.python_version())
"""


class Later(SystemClock):
    """A clock that is some days ahead."""

    def __init__(self, days: int) -> None:
        self._ahead = timedelta(days=days)

    def now(self) -> datetime:
        return super().now() + self._ahead


def test_interpreter_runs_in_an_empty_image(tmp_path: Path) -> None:
    need_root()
    log = BuildLog(tmp_path / "build.log")
    folder = Path(interpreter.prepare(tmp_path / "cache", log, SystemClock()))
    python = interpreter.command(f"/{folder.name}")
    done = subprocess.run(
        ["chroot", folder.parent, *python, "-W", "ignore", "-c", SCRIPT],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.stderr == ""
    assert done.stdout.strip() == platform.python_version()
    made = folder.stat().st_ino
    assert interpreter.prepare(tmp_path / "cache", log, SystemClock()) == str(folder)
    assert folder.stat().st_ino == made


def test_interpreter_is_kept_while_in_use(
    engine: Podman, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in engine.environ.items():
        monkeypatch.setenv(name, value)
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    source = Source(kind=SourceKind.COMMAND, command=("busybox", "cat"))
    container = Container(image=engine.static_image, network="none")
    assignment = make_assignment(container=container)
    spec = structs.replace(assignment.processor.spec, source=source)
    processor = structs.replace(assignment.processor, spec=spec)
    built = build(structs.replace(assignment, processor=processor), settings=settings)
    assert prune({built.key}, settings=settings, clock=Later(8)) == []
    assert Path(built.python, "bin", "python3").exists()
    assert prune(set(), settings=settings, clock=Later(16)) == [Path(built.python).name]
    assert not Path(built.python).exists()


def test_an_image_with_an_old_python_is_refused_also_from_its_record(
    engine: Podman, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in engine.environ.items():
        monkeypatch.setenv(name, value)
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    container = Container(image=engine.static_image, network="none")
    log = BuildLog(tmp_path / "log")

    for _ in range(2):
        with pytest.raises(BuildFailed, match=r"contains Python 3\.6, which is too old"):
            images.prepare(
                container,
                "",
                cache=settings.paths.cache,
                log=log,
                clock=SystemClock(),
                is_strict=False,
            )
