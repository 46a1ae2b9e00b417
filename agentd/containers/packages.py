"""Packages of processors in containers: tools run in the image and fill a folder of the cache.

So the packages fit the Python and the libraries of the image, whatever this host has.
"""

import os
import re
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import structs

from agentd.containers.engine import engine_name, mount_option, run_command, run_for_build
from agentd.containers.images import Image, has_no_python
from agentd.containers.interpreter import IN_IMAGE
from agentd.execution.sandbox import ConfinedContainer, Sandbox
from agentd.provisioning import installation
from agentd.provisioning.builds import PROXIES, BuildLog, build_once, tool_environment
from agentd.provisioning.index_settings import IndexSettings
from agentd.provisioning.installers import Site, bundled_pip
from agentd.provisioning.packages import Packages
from flowctl.base.clock import Clock
from flowctl.errors import BuildFailed
from flowctl.model.networks.container import Container
from flowctl.recipe.syntax.requirements import local_package

_PASSED = ("PIP_", "UV_INDEX", "UV_EXTRA_INDEX_URL", "POETRY_HTTP_BASIC_")
"""Beginnings of the variables of the agent that the tools get."""


def install(
    folder: Path,
    packages: Packages,
    image: Image,
    container: Container,
    log: BuildLog,
    clock: Clock,
    sandbox: Sandbox | None = None,
) -> None:
    """Install packages into a folder of the cache, unless it exists.

    Raises:
        BuildFailed: a tool fails, or the image cannot run it.
    """

    def fill(work: Path) -> None:
        scratch = work.resolve() / "flowctl-build"
        scratch.mkdir()
        runner = _Runner(scratch, packages, image, container, log, checkouts)
        if sandbox is None:
            _fill(work, runner.run, packages, log, clock)
            return

        for place in runner.local_packages():
            if place not in checkouts:
                sandbox.check_reach(place, is_mounted=True)
        sandbox.give(work)

        # The tools may leave links to anywhere, so only the engine gets the agent's rights.
        with ThreadPoolExecutor(1, "build") as agent, log.writer() as write:
            agent.submit(int).result()  # a thread that started later would be confined

            def run(*arguments: Any) -> str:
                return agent.submit(runner.run, *arguments).result()

            filling = partial(_fill, work, run, packages, _OpenLog(log, write), clock)
            sandbox.run_in_thread(filling, [work])

    checkouts = sandbox.checkouts if sandbox else ()
    build_once(folder, fill, clock=clock)
    if sandbox:
        sandbox.give(folder)  # a rollback of the host takes it away


def _fill(
    work: Path, run: Callable[..., str], packages: Packages, log: BuildLog, clock: Clock
) -> None:
    scratch = work.resolve() / "flowctl-build"
    site = Site(IN_IMAGE, run, tools=scratch / "tools", is_host=False)
    installation.install(site, scratch / "environment", packages, log, clock)
    _take_packages(scratch / "environment", work)
    shutil.rmtree(scratch)


class _OpenLog(BuildLog):
    """A log for a thread that may not open its file."""

    def __init__(self, log: BuildLog, write: Callable[[str], None]) -> None:
        self._log = log
        self._write = write
        super().__init__(log.path, log.secrets)

    def hide(self, secrets: Sequence[str]) -> None:
        super().hide(secrets)
        self._log.hide(secrets)

    @contextmanager
    def writer(self) -> Iterator[Callable[[str], None]]:
        yield self._write


@dataclass(frozen=True)
class _Runner:
    """Runs each program in a new container, which has the folder `scratch` at the same path."""

    scratch: Path
    packages: Packages
    image: Image
    container: Container
    log: BuildLog
    checkouts: Sequence[str]
    """Those that belong to the app."""

    def run(self, program: Sequence[str], what: str, more: Mapping[str, str], cwd: Path) -> str:
        host = tool_environment()
        settings, files = IndexSettings(host).for_container()
        passed = {
            name: value
            for name, value in host.items()
            if name.startswith(_PASSED) or name.lower() in PROXIES
        }

        variables = {**passed, **settings, **more}
        engine = self.image.engine
        command = self._command(program, list(variables), [*files, *self._local()], cwd)

        try:
            return run_for_build(
                engine,
                command,
                f"{what} in the image",
                log=self.log,
                variables=variables,
                timeout=installation.INSTALL_SECONDS,
                shown=[engine_name(engine), "run", self.container.image, *program],
            )
        except BuildFailed as error:
            if has_no_python(error):
                raise self.log.fail(
                    f"the image {self.container.image} contains no python3 to install "
                    "the requirements",
                    remedy=(
                        "remove `requirements`, and install the packages when the image is built"
                    ),
                ) from error
            raise

    def _command(
        self, program: Sequence[str], names: Sequence[str], files: Sequence[str], cwd: Path
    ) -> list[str]:
        # With both engines, the files belong to the user of the agent, who must be able to remove
        # them.
        is_podman = engine_name(self.image.engine) == "podman"
        user = "0" if is_podman else f"{os.getuid()}:{os.getgid()}"
        writable = str(self.scratch)
        if isinstance(self.container, ConfinedContainer):
            user = self.container.user
            writable = str(self.scratch.parent)  # a task could replace `scratch` by a link
        # Code without a network needs its packages all the same.
        network = "" if self.container.network == "none" else self.container.network

        return run_command(
            self.image.engine,
            self.image.id,
            structs.replace(self.container, network=network, user=user, volumes=(), entrypoint=""),
            program,
            mounts={file: file for file in files},
            options=[
                mount_option(writable, writable, is_writable=True),
                f"--workdir={cwd}",
                f"--env=XDG_CACHE_HOME={self.scratch}/cache",
                *(f"--env={name}" for name in names),
            ],
        )

    def _local(self) -> Iterator[str]:
        """Yield the places of this host that contain pip and required packages."""
        if wheel := bundled_pip():
            yield str(wheel)
        yield from self.local_packages()

    def local_packages(self) -> Iterator[str]:
        """Yield the folders of this host that contain required packages.

        A checkout is taken whole, as a task could replace a folder in it by a link.
        """
        for local in filter(None, map(local_package, self.packages.requirements)):
            path = Path(local.path)
            around = filter(Path(os.path.normpath(path)).is_relative_to, self.checkouts)
            yield next(around, str(path if path.is_dir() else path.parent))


def _take_packages(environment: Path, folder: Path) -> None:
    """Move a virtual environment's packages and programs into a folder for the image's Python."""
    for entry in next(environment.glob("lib/*/site-packages")).iterdir():
        shutil.move(entry, folder)
    (folder / "bin").mkdir(exist_ok=True)
    path = re.escape(os.fsencode(environment))
    interpreter = re.compile(rb"\A#!(?:/bin/sh\n'''exec' .?)?%b/bin/python.*(?:\n' ''')?" % path)
    for program in (environment / "bin").iterdir():
        if program.is_file() and not program.is_symlink():
            program.write_bytes(interpreter.sub(b"#!/usr/bin/env python3", program.read_bytes()))
            if not program.name.lower().startswith("activate"):
                shutil.move(program, folder / "bin" / program.name)
