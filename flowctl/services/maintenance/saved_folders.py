"""Copies the folders `FLOWCTL_FILES` of this host into the database, and restores missing ones.

Backups contain these copies. Hosts share nothing but the database, so each agent makes its own.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from tempfile import TemporaryFile, gettempdir
from typing import IO, cast
from urllib.parse import quote

from msgspec import Struct

from flowctl.base.config import app_settings
from flowctl.base.system import folder_archive
from flowctl.base.system.users import Account, find_account, find_user, own_id
from flowctl.errors import FlowError, Unavailable
from flowctl.model.states import ALIVE
from flowctl.portable.tasks.lasting_folder import IN_DATA, IN_HOME
from flowctl.services.control import Control
from flowctl.state.backup.saved_folders import FolderKey

LIMIT = 1 << 30
"""The most bytes of one folder; more would endanger the disk of the database."""
_PIECE = 1 << 20
_AGENTS = ".agents"
_ATTEMPTS = 3
"""A copy fails if a task moves a file at the moment at which it is opened."""


class SavingAnswer(Struct, frozen=True, kw_only=True):
    """An agent's response to a backup: one when it begins, and one when it is done."""

    agent: str
    is_done: bool = False
    problems: tuple[str, ...] = ()
    """What the copies lack."""


def save_all(control: Control, agent: str) -> list[str]:
    """Renew the copies of the folders that have changed on this host; return what they lack."""
    users = filter(None, map(find_user, app_settings.values_in(control.settings.app_users)))
    owners = [None, *(user for user in users if user.uid != own_id())]

    problems = []
    for network in control.store.flows.networks():
        for owner in owners:
            folder = _folder(control, network.id, owner)
            # The copy of a missing folder stays: the folder is restored when the app starts.
            if os.path.isdir(folder):  # noqa: PTH112 - also if the agent may not look
                key = FolderKey(network.name, agent, owner.name if owner else "")
                problems += _try_to_save(control, key, folder, owner)
    return problems


def restore_missing(control: Control, network: str, agent: str, user: str = "") -> None:
    """Fill a missing folder from the copy of this agent, or from that of one that is gone.

    The latter also fills an empty folder, which any processor of the network may have created.

    Raises:
        Unavailable: the folder cannot be written, or the copy is damaged.
    """
    copies = control.store.saved_folders
    owner = find_account(user) if user else None
    folder = _folder(control, control.store.flows.network(network).id, owner)
    if (user and not owner) or folder_archive.has_content(folder):
        return

    key = FolderKey(network, agent, user)
    if copies.stamp(key):
        if not os.path.lexists(folder):  # else tasks have emptied it
            _restore(control, key, folder, owner)
    elif (former := _left_copy(control, key)) and _restore(control, former, folder, owner):
        copies.take_over(key, former)  # last, so that a failure leaves it to other hosts


def note_agent(data: Path, agent: str) -> None:
    """Record that an agent uses the folders in a data folder."""
    mark = _mark(data, agent)
    if not mark.exists():
        mark.parent.mkdir(mode=0o700, exist_ok=True)
        mark.touch()


def is_data_of(control: Control, agent: str) -> bool:
    """Return whether this process has the data folder of an agent that runs on this host."""
    data = control.settings.paths.data
    mark = _mark(data, agent)
    if mark.parent.exists():
        return mark.exists()

    # An earlier release leaves no mark, and no copy that the files of another agent could replace.
    return (data / IN_DATA).is_dir() and not control.store.saved_folders.ever_copied(agent)


def _mark(data: Path, agent: str) -> Path:
    return data / IN_DATA / _AGENTS / quote(agent, safe="")


def _left_copy(control: Control, key: FolderKey) -> FolderKey | None:
    """Return the copy of the same folder on a host that is gone."""
    copied = control.store.saved_folders.copied()
    others = [other for other in copied if other._replace(agent=key.agent) == key]
    if not others:
        return None

    running = {agent.name for agent in control.store.fleet.agents() if agent.status in ALIVE}
    return next((other for other in others if other.agent not in running), None)


def _restore(control: Control, key: FolderKey, folder: Path, owner: Account | None) -> bool:
    """Unpack a copy; return False if the folder has got other content meanwhile."""
    copies = control.store.saved_folders
    stamp = copies.stamp(key)

    if owner is None and _user_of_app(folder):  # it gets the folder again with its next executor
        os.chown(folder, own_id(), -1)

    with _archiver(owner, ["unpack", str(folder)], []) as (archive, answer):
        with suppress(BrokenPipeError), archive:
            for position in count():
                if not (piece := copies.piece(key, stamp, position)):
                    break
                archive.write(piece)
        return bool(answer.read())


def _folder(control: Control, network_id: str, owner: Account | None) -> Path:
    of_agent = control.settings.paths.data / IN_DATA / network_id
    return Path(owner.home, IN_HOME, of_agent.resolve().name) if owner else of_agent


def _user_of_app(folder: Path) -> Account | None:
    """Return the owner of a folder, if the agent has given it to an app."""
    with suppress(OSError):
        status = folder.stat()
        if status.st_uid != own_id():
            return Account("", status.st_uid, status.st_gid, "")
    return None


def _try_to_save(
    control: Control, key: FolderKey, folder: Path, owner: Account | None
) -> list[str]:
    failures = []
    for _ in range(_ATTEMPTS):
        try:
            try:
                return _save(control, key, folder, owner)
            finally:
                control.store.saved_folders.prune(key)
        except FlowError as error:
            failures.append(error.message)
    return failures[-1:]


def _save(control: Control, key: FolderKey, folder: Path, owner: Account | None) -> list[str]:
    copies = control.store.saved_folders
    known = copies.stamp(key)
    problems: list[str] = []

    owner = owner or _user_of_app(folder)
    with _archiver(owner, ["pack", str(folder), known, str(LIMIT)], problems) as (_, stream):
        stamp = stream.readline().decode().strip()
        position, piece = 0, stream.read(_PIECE)
        while following := stream.read(_PIECE):
            copies.add(key, stamp, position, piece, is_last=False)
            position, piece = position + 1, following

    # Only the exit code has shown that the archive is whole.
    if piece:
        copies.add(key, stamp, position, piece, is_last=True)
    elif known and not stamp and not problems:
        copies.remove(key)
    return problems


@contextmanager
def _archiver(
    owner: Account | None, arguments: list[str], problems: list[str]
) -> Iterator[tuple[IO[bytes], IO[bytes]]]:
    """Run `folder_archive` as the owner of a folder, and yield its input and output.

    Raises:
        Unavailable: it has failed.
    """
    try:
        with TemporaryFile("w+", errors="replace") as errors:
            with subprocess.Popen(
                [sys.executable, "-I", "-S", folder_archive.__file__, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                cwd="/",
                env={"TMPDIR": gettempdir()},
                user=owner.uid if owner else None,
                group=owner.gid if owner else None,
                extra_groups=os.getgrouplist(owner.name, owner.gid) if owner else None,
            ) as process:
                yield cast("IO[bytes]", process.stdin), cast("IO[bytes]", process.stdout)

            errors.seek(0)
            problems += errors.read().splitlines()
    except OSError as error:
        raise Unavailable(f"cannot {arguments[0]} {arguments[1]}: {error}") from error

    if process.returncode:
        cause = problems[-1] if problems else f"exit code {process.returncode}"
        raise Unavailable(f"cannot {arguments[0]} {arguments[1]}: {cause}")
