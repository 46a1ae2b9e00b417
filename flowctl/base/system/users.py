"""The user of this process, and the other users and groups of this machine."""

import os
import sys
from typing import NamedTuple


class Account(NamedTuple):
    """A user of the operating system."""

    name: str
    uid: int
    gid: int
    home: str
    shell: str = ""


if sys.platform == "win32":

    def own_id() -> int:
        """Return 0, the owner that `os.stat` reports for every file."""
        return 0

    def is_root() -> bool:
        """Return False: no user has the rights of root."""
        return False

    def own_account() -> Account | None:
        """Return the user of this process; None if its variables are missing."""
        name = os.environ.get("USERNAME", "")
        home = os.environ.get("USERPROFILE", "")
        return Account(name, 0, 0, home) if name and home else None

    def find_account(name: str) -> Account | None:
        """Return None: there is no change of the user here."""
        return None

    def members_of(group: str) -> list[str] | None:
        """Return None: there are no groups here."""
        return None

else:
    import grp
    import pwd

    def own_id() -> int:
        """Return the effective user ID of this process."""
        return os.geteuid()

    def is_root() -> bool:
        """Return whether this process runs as root."""
        return os.geteuid() == 0

    def own_account() -> Account | None:
        """Return the user of this process; None if /etc/passwd lacks it."""
        try:
            return _account(pwd.getpwuid(os.geteuid()))
        except KeyError:
            return None

    def find_account(name: str) -> Account | None:
        """Return the user of this name, if there is one."""
        try:
            return _account(pwd.getpwnam(name))
        except KeyError:
            return None

    def members_of(group: str) -> list[str] | None:
        """Return the users that have a group as a further one; None if there is no such group."""
        try:
            return grp.getgrnam(group).gr_mem
        except KeyError:
            return None

    def _account(entry: pwd.struct_passwd) -> Account:
        return Account(entry.pw_name, entry.pw_uid, entry.pw_gid, entry.pw_dir, entry.pw_shell)


def find_user(name: str) -> Account | None:
    """Return the user of this name; the number of the present user stands for that user."""
    return own_account() if name == str(own_id()) else find_account(name)
