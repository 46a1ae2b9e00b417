"""The folder that the tasks of a network have on this host for their own files. Nothing removes it.

It is named by the ID of the network, so that paths which tasks have stored stay valid after a
rename. A link with the name of the network leads to it, for users.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from flowctl.base.system.files import link_if_allowed
from flowctl.base.system.users import find_user
from flowctl.errors import NotFound, SchemaMismatch, StateUnavailable
from flowctl.portable.tasks.lasting_folder import IN_DATA, IN_HOME
from flowctl.services.control import Control
lazy from flowctl.services.maintenance import saved_folders

_NAMES = "by-name"


def prepare(control: Control, network: str, agent: str = "", user: str = "") -> str:
    """Return the folder of a network, and create it if needed; empty if there is no such network.

    For an `agent`, lost files are restored from the last backup, also those that `user`
    has in its home.

    Raises:
        OSError: it cannot be created.
        Unavailable: it cannot be restored.
        StateUnavailable: the database does not answer, and this host has no folder for the network
            yet.
    """
    top = control.settings.paths.data / IN_DATA
    link = top / _NAMES / network

    try:
        folder = top / control.store.flows.network(network).id
    except NotFound, SchemaMismatch:
        return ""
    except StateUnavailable:
        if not link.is_dir():
            raise
        return str(link.resolve())

    top.mkdir(mode=0o700, parents=True, exist_ok=True)
    if agent:
        saved_folders.note_agent(control.settings.paths.data, agent)
        with suppress(SchemaMismatch):  # the check of an upgrade runs before the migration
            saved_folders.restore_missing(control, network, agent)
            if user:
                saved_folders.restore_missing(control, network, agent, user)

    if not folder.exists():
        _create(control, folder, link)
    if not (link.is_symlink() and link.readlink().name == folder.name):
        _link(link, folder)
    return str(folder.resolve())


def networks_with_files(data: Path, users: Sequence[str]) -> tuple[str, ...]:
    """Return the networks with files in their folder, here or in the home of one of `users`."""
    tops = [data / IN_DATA]
    tops += [Path(account.home, IN_HOME) for account in map(find_user, users) if account]
    links = sorted((data / IN_DATA / _NAMES).glob("*"))
    folders = {link.name: link.resolve().name for link in links}
    return tuple(
        network
        for network, folder in folders.items()
        if any(_has_entries(top / folder) for top in tops)
    )


def names_in_use(control: Control) -> set[str]:
    """Return the names of the folders of the networks that exist."""
    top = control.settings.paths.data / IN_DATA
    return {(top / network.id).resolve().name for network in control.store.flows.networks()}


def _has_entries(folder: Path) -> bool:
    try:
        with os.scandir(folder) as entries:
            return next(entries, None) is not None
    except OSError:
        return False


def _create(control: Control, folder: Path, link: Path) -> None:
    """Create a folder, or take over that of a deleted network that has returned with a new ID.

    That is a network which 0.9.0 has deleted, and whose name no other network has had.
    """
    store = control.store
    existing = {network.id for network in store.flows.networks()}
    is_left = link.is_symlink() and link.is_dir() and link.readlink().name not in existing

    with suppress(FileExistsError):  # by the build of another processor
        if is_left and not _may_be_another_network(control, link.name):
            folder.symlink_to(link.resolve().name)
        else:
            folder.mkdir(mode=0o700)


def _may_be_another_network(control: Control, name: str) -> bool:
    """Return whether several networks may have had a name; an erased copy leaves no trace."""
    store = control.store
    is_reused = store.renaming.history().of_network(name) or store.flows.name_taken_at(name)
    return bool(is_reused or store.environments.of(name))


def _link(link: Path, folder: Path) -> None:
    """Let only this name lead to a folder."""
    link.parent.mkdir(mode=0o700, exist_ok=True)
    for other in link.parent.iterdir():
        with suppress(OSError):
            if (other.readlink().name == folder.name) != (other == link):
                other.unlink()
    with suppress(FileExistsError):
        link_if_allowed(link, Path("..", folder.name))
