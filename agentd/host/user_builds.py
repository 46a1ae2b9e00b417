"""Builds an environment in the sandbox of its app.

The builds of packages run foreign code. So a process in the sandbox does all the work, and the
agent does not read what it leaves. The folder of such an environment has these parts:

    build/     the job, and the home of the tools; it is removed afterwards
    env/       the virtual environment, which belongs to the app
    complete   written last, by the agent

This module is also the program of that process: `python -m agentd.host.user_builds JOB`.
"""

import os
import pickle
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from agentd.execution import ownership
from agentd.provisioning import builds, download_caches
from agentd.provisioning.builds import BuildLog, build_lock
from agentd.provisioning.index_settings import files_of_user
from agentd.provisioning.installation import INSTALL_SECONDS, add_child_hook, install, on_host
from agentd.provisioning.packages import Packages
from flowctl.base.clock import Clock, SystemClock
from flowctl.errors import FlowError
lazy from agentd.execution.sandbox import Sandbox

_SECONDS = 3 * INSTALL_SECONDS
_FOLDERS_OF_HOME = {
    "XDG_CACHE_HOME": ".cache",
    "XDG_CONFIG_HOME": ".config",
    "XDG_DATA_HOME": ".local/share",
    "XDG_STATE_HOME": ".local/state",
}


@dataclass(frozen=True)
class Job:
    """What the process in the sandbox installs."""

    folder: Path
    base: str
    """The interpreter on which the environment is based."""
    packages: Packages
    env: Mapping[str, str]
    """Further variables of the tools."""
    downloads: Path = Path()
    """The folder of the app for the caches of the tools, and for missing tools."""


def provide(job: Job, sandbox: Sandbox, cache: Path, log: BuildLog, clock: Clock) -> str:
    """Return the interpreter of an environment, after building it if it is missing.

    Raises:
        BuildFailed: a tool fails, or this host does not allow a locked package.
    """
    complete = job.folder / "complete"
    with build_lock(job.folder, clock=clock):
        if not complete.exists():
            shutil.rmtree(job.folder, ignore_errors=True)
            downloads = download_caches.folder_of(cache, sandbox.folder, clock)
            try:
                _build(replace(job, downloads=downloads), sandbox, log)
            finally:
                shutil.rmtree(job.folder / "build", ignore_errors=True)
            builds.flush(job.folder)
            complete.touch()

        sandbox.give(job.folder / "env")  # a rollback of the host takes it away
        os.utime(job.folder)
    return str(job.folder / "env" / "bin" / "python")


def _build(job: Job, sandbox: Sandbox, log: BuildLog) -> None:
    home = job.folder / "build"
    ownership.open_passage(job.folder)
    for folder in (home, job.folder / "env"):
        folder.mkdir(mode=0o700)

    # All caches are those of the app, so a login needs no further one.
    file = home / "job"
    file.write_bytes(
        pickle.dumps((replace(job, packages=replace(job.packages, owner="")), log.secrets))
    )
    _copy_index_settings(home)

    writable = [home, job.folder / "env", job.downloads]
    for folder in writable:
        sandbox.give(folder)

    variables = sandbox.variables() | {"HOME": str(home)} | download_caches.variables(job.downloads)
    variables |= {name: str(home / folder) for name, folder in _FOLDERS_OF_HOME.items()}
    if search_path := os.environ.get("PYTHONPATH"):  # flowctl may be found through it
        variables["PYTHONPATH"] = search_path

    builds.run(
        [sys.executable, "-P", "-m", __name__, str(file)],
        "the build",
        log=log,
        timeout=_SECONDS,
        env=variables,
        starting=partial(sandbox.starting, writable=writable),
    )


def _copy_index_settings(home: Path) -> None:
    """Give the tools the indexes of the agent's user; else they would take public namesakes."""
    for name, file in files_of_user(builds.tool_environment()).items():
        if file.is_file():
            (home / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, home / name)


class _PrintedLog(BuildLog):
    """Prints its lines; the agent writes them to the log."""

    def __init__(self, secrets: Sequence[str]) -> None:
        super().__init__(Path(os.devnull), secrets)

    @contextmanager
    def writer(self) -> Iterator[Callable[[str], None]]:
        def write(line: str) -> None:
            # Marked, so that the agent takes only the last line for the cause of a failure.
            sys.stdout.write(f"| {self.redact(line.rstrip())}\n")
            sys.stdout.flush()

        yield write


def main(file: str) -> int:
    """Carry out the job in a file, and return the exit status."""
    job, secrets = pickle.loads(Path(file).read_bytes())
    log = _PrintedLog(secrets)
    site = on_host(job.base, job.downloads / "tools", log, job.env)
    try:
        install(site, job.folder / "env", job.packages, log, SystemClock())
    except FlowError as error:
        reason = "; ".join(filter(None, (error.message.partition("\n")[0], error.remedy)))
        sys.stdout.write(f"error: {log.redact(reason)}\n")
        return 1
    add_child_hook(job.folder / "env")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
