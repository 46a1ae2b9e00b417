"""Gives each network its own checkout, so that no network finds the files that another one has written.

The first network that uses some code owns the checkout with the usual name. A link records that, in the data of
the cluster: private instances share the cache, and their networks have a new ID in each run.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path

from flowctl.config.paths import Paths

_FOLDER = "checkout-owners"
_DIGITS = 40
"""The length of the digest with which the name of a checkout begins."""


def checkout_of(paths: Paths, network_id: str, usual: str) -> Path:
    """Return the folder for a network's checkout of the code whose checkout has the name `usual`."""
    room = paths.cache / "checkouts"
    digest = hashlib.sha256(f"{usual} {network_id}".encode()).hexdigest()
    separate = room / (digest[:_DIGITS] + usual[_DIGITS:])
    if not network_id:
        return room / usual
    if separate.exists():
        return separate
    link = paths.data / _FOLDER / usual
    link.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with suppress(FileExistsError):
        link.symlink_to(network_id)
    return room / usual if link.readlink().name == network_id else separate


def forget_removed(paths: Paths, before: float) -> None:
    """Delete the links of removed checkouts; one that was made since `before` may belong to a running build."""
    folder = paths.data / _FOLDER
    for link in folder.iterdir() if folder.is_dir() else ():
        with suppress(FileNotFoundError):  # another agent was faster
            is_removed = not (paths.cache / "checkouts" / link.name).exists()
            if is_removed and link.lstat().st_mtime < before:
                link.unlink()
