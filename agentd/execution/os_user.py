"""The operating-system user that executors run as, if their processor has `run_as`.

The administrator of a host allows users by name (`allowed_users`). The worker must run as root, or
have the capabilities to change its user and to handle files and processes of others.
"""

import os
import shutil
import stat
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from flowctl.base.config.settings import Settings
from flowctl.base.system import file_locks, procfs
from flowctl.base.system.users import find_account, own_account, own_id
from flowctl.errors import Denied, Misconfigured
from flowctl.model.cluster.task_users import TaskUsers
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.planning.refused_users import refusal
from flowctl.portable.tasks.lasting_folder import IN_HOME

_CAPABILITIES = {
    "CAP_CHOWN": 0,
    "CAP_DAC_OVERRIDE": 1,
    "CAP_KILL": 5,
    "CAP_SETGID": 6,
    "CAP_SETUID": 7,
    "CAP_SYS_PTRACE": 19,
}
"""The necessary capabilities with their numbers."""


@dataclass(frozen=True, slots=True)
class OsUser:
    """A user with its groups."""

    name: str
    uid: int
    gid: int
    groups: tuple[int, ...]
    home: str
    shell: str

    def environment(self) -> dict[str, str]:
        """Return the variables that a login sets."""
        home = {"HOME": self.home, "SHELL": self.shell or "/bin/sh"}
        return {"USER": self.name, "LOGNAME": self.name, **home}

    def lasting_folder(self, of_agent: str) -> str:
        """Return the user's replacement for an agent's lasting folder, which it cannot enter."""
        return str(Path(self.home, IN_HOME, Path(of_agent).name))

    def may_enter(self, folder: Path) -> bool:
        """Return whether the permissions of a folder let the user enter it."""
        status = folder.stat()
        if status.st_uid == self.uid:
            shift = 6  # the bits of the owner
        elif status.st_gid in self.groups:
            shift = 3
        else:
            shift = 0
        if self.uid == 0 or status.st_mode >> shift & 1:
            return True
        with suppress(OSError):  # an access control list may allow it
            return bool(os.getxattr(folder, "system.posix_acl_access"))
        return False


def task_users(settings: Settings) -> TaskUsers:
    """Return the users as which this agent runs code.

    Raises:
        Misconfigured: it requires `run_as`, but could run no code, or code with its own rights.
    """
    account = own_account()
    own = account.name if account else ""
    allowed = settings.allowed_users
    if settings.require_run_as and (not allowed or {own, "root"}.intersection(allowed)):
        raise Misconfigured(
            "require_run_as needs allowed_users, without root and the user of the agent",
            remedy='allowed_users = ["orders"]',
        )
    return TaskUsers(allowed=allowed, is_required=settings.require_run_as, of_agent=own)


def find_user(spec: ProcessorSpec, users: TaskUsers) -> OsUser | None:
    """Return the user as which a processor runs; None for the user of this process.

    Raises:
        Denied: the host does not allow it or has no such user, or this process may not change its
            user.
    """
    name = users.user_of(spec)
    if not name and not users.is_required:
        return None

    entry = find_account(name)
    is_own = entry is not None and entry.uid == own_id()
    if is_own and not users.is_required:
        return None

    if is_own or not users.accepts(spec):
        message, remedy = refusal(users, spec, "this host")
        raise Denied(message, remedy=remedy)
    if entry is None:
        raise Denied(f'run_as: this host has no user "{name}"', remedy=f"useradd {name}")
    if missing := _missing_capabilities():
        raise Denied(
            f'run_as: the agent may not run code as "{name}": it lacks {", ".join(missing)}',
            remedy="run agentd as root or with these capabilities",
        )

    return OsUser(
        name=name,
        uid=entry.uid,
        gid=entry.gid,
        groups=tuple(os.getgrouplist(name, entry.gid)),
        home=entry.home,
        shell=entry.shell,
    )


def _missing_capabilities() -> list[str]:
    """Return the necessary capabilities that this process lacks."""
    effective = int(procfs.own_status("CapEff") or "0", 16)
    return [name for name, number in _CAPABILITIES.items() if not effective >> number & 1]


def check_access(user: OsUser, paths: Iterable[str]) -> None:
    """Check that the user can reach the files that an executor needs.

    Raises:
        Denied: a folder above one of them is closed.
    """
    for path in paths:
        for place in (Path(path), Path(path).resolve()):
            closed = [parent for parent in place.parents if not user.may_enter(parent)]
            if closed:
                raise Denied(
                    f'run_as: user "{user.name}" cannot enter {closed[-1]}, which contains {place}',
                    remedy="install flowctl, Python and the code where all users can read them, "
                    "and set FLOWCTL_CACHE to such a folder",
                )


def share(cache: Path, paths: Iterable[str]) -> None:
    """Let all users read these parts of the cache: an environment, and a checkout.

    The other parts of the cache stay closed, and none can be listed.
    """
    for path in paths:
        if not Path(path).is_relative_to(cache):
            continue
        subfolder, name = Path(path).relative_to(cache).parts[:2]
        for folder in (cache, cache / subfolder):
            _allow(folder, 0o011)
        share_tree(cache / subfolder / name)


def share_tree(top: Path) -> None:
    """Let all users read a folder of the cache, if they can reach it."""
    if top.stat().st_mode & 0o001:
        return
    # `top` comes last: its permissions show that this is complete.
    for folder, _, files in os.walk(top, topdown=False):
        for file in files:
            path = Path(folder, file)
            if not path.is_symlink():
                _allow(path, 0o055 if path.stat().st_mode & 0o100 else 0o044)
        _allow(Path(folder), 0o055)


def _allow(path: Path, bits: int) -> None:
    mode = stat.S_IMODE(path.stat().st_mode)
    if mode & bits != bits:
        path.chmod(mode | bits)


def make_scratch(user: OsUser, token: str) -> Path:
    """Return the folder for files of a worker's executors that run as `user`.

    It is outside of the folders of the agent, which others cannot enter.

    Raises:
        Denied: another user created a folder of this name.
    """
    top = _scratch(token)
    top.mkdir(exist_ok=True)
    status = top.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != own_id():
        raise Denied(f"{top} belongs to another user", remedy="remove it")
    top.chmod(0o711)  # only now: it could have been a link
    _hold(top)
    folder = top / str(user.uid)
    if not folder.exists():
        folder.mkdir(mode=0o700)
        os.chown(folder, user.uid, user.gid)
    return folder


@cache
def _hold(top: Path) -> int:
    """Lock a folder as long as this process runs: systemd-tmpfiles deletes old files in others."""
    number = os.open(top, os.O_RDONLY | os.O_DIRECTORY)
    file_locks.lock(number, is_shared=True)
    return number


def remove_scratch(token: str) -> None:
    """Remove the folders that `make_scratch` created for a worker."""
    shutil.rmtree(_scratch(token), ignore_errors=True)


def _scratch(token: str) -> Path:
    return Path(tempfile.gettempdir(), f"flowctl-{token}")
