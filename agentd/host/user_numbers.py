"""The numbers that the users of apps can have on this host, and their names for other programs."""

import json
import logging
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
lazy import grp
lazy import pwd

from agentd.execution.os_user import OsUser
from flowctl.base.system import procfs
from flowctl.base.system.files import write_atomically
from flowctl.base.system.users import own_account, own_id

_log = logging.getLogger(__name__)

PREFIX = "flowctl-app-"
_UNUSED = (range(70_000, 100_000), range(60_706, 61_184))
"""Neither distributions nor systemd give these away; only the second fits into most containers."""
_SUBORDINATE = range(32_768, 62_768)
"""The part of the agent's subordinate IDs that images do not use."""
_USER_DATABASE = Path("/run/userdb")


def usable() -> range:
    """Return the numbers for apps; none if this process can become no other user.

    The shipped image has accounts for its numbers. Without root, podman can only run containers
    with the subordinate IDs of its user.
    """
    candidates = [*_UNUSED]
    if first := first_subordinate():
        candidates.insert(0, range(first + _SUBORDINATE.start, first + _SUBORDINATE.stop))
    with suppress(KeyError):
        pwd.getpwnam(f"{PREFIX}{_UNUSED[1].start}")
        candidates.insert(0, _UNUSED[1])

    return next(filter(_is_mapped, candidates), range(0))


def is_free(number: int) -> bool:
    """Return whether no user or group of the host has a number, other than one for apps."""
    for find in (pwd.getpwuid, grp.getgrgid):
        with suppress(KeyError):
            if not find(number)[0].startswith(PREFIX):
                return False
    return True


def first_subordinate() -> int:
    """Return the first subordinate ID of the agent's user; 0 if it has no usable range."""
    account = own_account()
    if account is None or own_id() == 0:
        return 0

    owners = (account.name, str(account.uid))
    users, groups = (
        [(int(first), int(count)) for owner, first, count in _rows(file) if owner in owners]
        for file in ("/etc/subuid", "/etc/subgid")
    )
    is_usable = len(users) == 1 and users == groups and users[0][1] >= _SUBORDINATE.stop
    return users[0][0] if is_usable else 0


def publish(user: OsUser) -> None:
    """Give a user an entry that programs such as ssh find, if systemd keeps these."""
    record = {"userName": user.name, "uid": user.uid, "gid": user.gid, "locked": True}
    records = {
        "user": record | {"homeDirectory": user.home, "shell": "/bin/sh"},
        "group": {"groupName": user.name, "gid": user.gid},
    }

    if not os.access(_USER_DATABASE, os.W_OK, effective_ids=True):
        return
    try:
        for kind, content in records.items():
            file = _USER_DATABASE / f"{user.name}.{kind}"
            write_atomically(file, json.dumps(content).encode(), is_durable=False)
            file.chmod(0o644)
            with suppress(FileExistsError):
                file.with_stem(str(user.uid)).symlink_to(file.name)
    except OSError as error:
        _log.warning("cannot give the user %d a name: %s", user.uid, error)


def _is_mapped(numbers: range) -> bool:
    """Return whether the user namespace of this process has these numbers."""
    return all(
        any(
            mapped.start <= numbers.start and numbers.stop <= mapped.stop
            for mapped in procfs.own_mapped_ids(kind)
        )
        for kind in ("uid", "gid")
    )


def _rows(file: str) -> Iterator[list[str]]:
    """Yield the lines of a file that have a text and two numbers."""
    with suppress(OSError):
        for line in Path(file).read_text().splitlines():
            row = line.strip().split(":")
            if len(row) == 3 and row[1].isdecimal() and row[2].isdecimal():
                yield row
