"""Subordinate user and group IDs, which podman needs to run containers without root."""

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from flowctl.base.system.users import find_account
from flowctl.errors import Refused

FILES = (Path("/etc/subuid"), Path("/etc/subgid"))
COUNT = 65536
"""IDs of a user; images use IDs below this number."""
FIRST = 100000
"""The first ID that `useradd` gives away, by default."""


class IdRange(NamedTuple):
    """A range of IDs."""

    owner: str
    """Name or ID of the user."""
    first: int
    size: int


def check_tools() -> None:
    """Check that the programs with which podman uses the IDs are installed.

    Raises:
        Refused: they are missing.
    """
    if not shutil.which("newuidmap"):
        remedy = "install the package uidmap, on Fedora and RHEL shadow-utils"
        raise Refused("podman needs newuidmap, which is not installed", remedy=remedy)


def allocate(user: str, run: Callable[[Sequence[str]], None]) -> None:
    """Allocate IDs to a user who has none; `run` executes a command as root."""
    options = []
    # Both get the same numbers, which makes the owners of files easier to read.
    first = max((ids.first + ids.size for file in FILES for ids in _read(file)), default=0)
    first = max(first, FIRST)
    for file, option in zip(FILES, ("--add-subuids", "--add-subgids"), strict=True):
        if not ranges_of(user, file):
            options += [option, f"{first}-{first + COUNT - 1}"]
    if options:
        run(["usermod", *options, user])


def ranges_of(user: str, file: Path) -> list[IdRange]:
    """Return the ranges of a user in one of `FILES`."""
    owners = {user}
    if account := find_account(user):
        owners.add(str(account.uid))
    return [ids for ids in _read(file) if ids.owner in owners]


def describe(user: str) -> list[str]:
    """Return one line for each range of a user."""
    return [
        f"user {user} has the IDs {ids.first}-{ids.first + ids.size - 1} in {file}"
        for file in FILES
        for ids in ranges_of(user, file)
    ]


def _read(file: Path) -> Iterator[IdRange]:
    with suppress(FileNotFoundError):
        for line in file.read_text().splitlines():
            owner, *numbers = line.partition("#")[0].strip().split(":")
            if len(numbers) == 2 and all(map(str.isdecimal, numbers)):
                yield IdRange(owner, int(numbers[0]), int(numbers[1]))
