"""Builds an environment as the user of its processor, on a host that requires `run_as`.

The builds of packages run foreign code. So a process of that user does all the work, and the agent
neither reads nor changes what it leaves. The folder of such an environment has these parts:

    build/     the job, the tools and their caches; only the user can read it, until it is removed
    env/       the virtual environment, which belongs to the user
    complete   written last, by the agent

This module is also the program of that process: `python -m agentd.host.user_builds JOB`.
"""

import os
import pickle
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from agentd.execution.os_user import OsUser, check_access, share
from agentd.provisioning import builds
from agentd.provisioning.builds import BuildLog, build_lock
from agentd.provisioning.installation import INSTALL_SECONDS, add_child_hook, install, on_host
from agentd.provisioning.packages import Packages
from flowctl.base.clock import Clock, SystemClock
from flowctl.errors import FlowError

_SECONDS = 3 * INSTALL_SECONDS
_CACHES = ("XDG_CACHE_HOME", "PIP_CACHE_DIR", "UV_CACHE_DIR", "POETRY_CACHE_DIR")


@dataclass(frozen=True)
class Job:
    """What the process of the user installs."""

    folder: Path
    base: str
    """The interpreter on which the environment is based."""
    packages: Packages
    env: Mapping[str, str]
    """Further variables of the tools."""


def provide(job: Job, user: OsUser, cache: Path, log: BuildLog, clock: Clock) -> str:
    """Return the interpreter of an environment, after building it if it is missing.

    Raises:
        BuildFailed: a tool fails, or this host does not allow a locked package.
        Denied: the user cannot reach flowctl, Python or the cache.
    """
    complete = job.folder / "complete"
    with build_lock(job.folder, clock=clock):
        if not complete.exists():
            shutil.rmtree(job.folder, ignore_errors=True)
            try:
                _build(job, user, cache, log)
            finally:
                shutil.rmtree(job.folder / "build", ignore_errors=True)
            builds.flush(job.folder)
            complete.touch()
        os.utime(job.folder)
    return str(job.folder / "env" / "bin" / "python")


def _build(job: Job, user: OsUser, cache: Path, log: BuildLog) -> None:
    job.folder.mkdir(mode=0o700)
    checkout = job.packages.project.checkout
    has_checkout = checkout != cache / "checkouts"
    share(cache, [str(job.folder), *([str(checkout)] if has_checkout else [])])

    scratch = job.folder / "build"
    check_access(user, [sys.executable, job.base, __file__, str(scratch)])

    scratch.mkdir(mode=0o700)
    file = scratch / "job"
    file.write_bytes(pickle.dumps((job, log.secrets)))
    (job.folder / "env").mkdir()
    (job.folder / "env").chmod(0o755)
    for path in (file, scratch, job.folder / "env"):
        os.chown(path, user.uid, user.gid)

    variables = user.environment() | {"HOME": str(scratch)}
    variables |= {name: str(scratch / name.lower()) for name in _CACHES}
    if search_path := os.environ.get("PYTHONPATH"):  # flowctl may be found through it
        variables["PYTHONPATH"] = search_path

    command = [sys.executable, "-P", "-m", __name__, str(file)]
    what = f'the build as user "{user.name}"'
    ids = builds.UserIds(user.uid, user.gid, user.groups)
    builds.run(command, what, log=log, timeout=_SECONDS, env=variables, user=ids)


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
    os.umask(0o022)
    job, secrets = pickle.loads(Path(file).read_bytes())
    log = _PrintedLog(secrets)
    site = on_host(job.base, job.folder / "build" / "tools", log, job.env)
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
