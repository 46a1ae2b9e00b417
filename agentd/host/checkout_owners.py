"""Gives each network its own checkout, so that it never finds files that another one wrote.

The first network that uses some code owns the checkout with the usual name. A link records that, in
the data of the cluster. Private instances share the cache, so their checkouts have other names.

The usual name of a checkout follows from the code alone; other networks get a variant of that name.
The link `checkout-owners/USUAL` points to the ID of the owner, and is never followed.
"""

import hashlib
import shutil
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path

from agentd.provisioning.builds import build_once
from flowctl.base.clock import Clock
from flowctl.base.config.paths import Paths
from flowctl.base.system.files import read_pointer, write_pointer

_FOLDER = "checkout-owners"
_SHARED = "shared"
"""Begins the link of a checkout that existed without one: release 0.5.0 gave it to all networks."""
_DIGITS = 40
"""The length of the digest with which the name of a checkout begins."""


def checkout_of(
    paths: Paths, network_id: str, usual: str, created_at: Callable[[], datetime], clock: Clock
) -> Path:
    """Return the folder for a network's checkout of the code whose checkout has the name `usual`.

    A network that may have shared that checkout with its owner gets a copy, with the files that
    tasks wrote.
    """
    checkouts = paths.cache / "checkouts"
    if paths.private_mark.exists():
        usual = _variant(usual, paths.private_mark.read_text())

    first = checkouts / usual
    separate = checkouts / _variant(usual, network_id)
    if not network_id:
        return first
    if separate.exists():
        return separate

    link = paths.data / _FOLDER / usual
    link.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    was_shared = first.exists() and not paths.private_mark.exists()
    with suppress(FileExistsError):
        write_pointer(link, Path(_SHARED if was_shared else "", network_id))

    owner = read_pointer(link)
    if owner.name == network_id:
        return first

    may_have_files = owner.parent.name == _SHARED and first.exists()
    if may_have_files and created_at().timestamp() < link.lstat().st_mtime:
        build_once(separate, partial(_copy, first), clock=clock)
    return separate


def is_of_another(paths: Paths, network_id: str, checkout: Path) -> bool:
    """Return whether another network owns a checkout; a removed one may return with its name."""
    with suppress(OSError):
        return read_pointer(paths.data / _FOLDER / checkout.name).name != network_id
    return False


def _variant(name: str, user: str) -> str:
    digest = hashlib.sha256(f"{name} {user}".encode()).hexdigest()
    return digest[:_DIGITS] + name[_DIGITS:]


def _copy(source: Path, target: Path) -> None:
    shutil.copytree(source, target, symlinks=True, copy_function=_copy_file, dirs_exist_ok=True)


def _copy_file(source: str, target: str) -> None:
    with suppress(FileNotFoundError):  # a task of the owner has just removed it
        if Path(source).is_file():  # no socket or pipe
            shutil.copy2(source, target)


def forget_removed(paths: Paths, before: float) -> None:
    """Delete the links of removed checkouts; one made since `before` may be a running build's."""
    folder = paths.data / _FOLDER
    if not folder.is_dir():
        return
    for link in folder.iterdir():
        with suppress(FileNotFoundError):  # another agent was faster
            is_removed = not (paths.cache / "checkouts" / link.name).exists()
            if is_removed and link.lstat().st_mtime < before:
                link.unlink()
