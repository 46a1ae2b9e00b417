"""The Linux user that the code of an app runs as, and what that user can reach."""

import os
import stat
import struct
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

_ENTER = 0o1
_WRITE = 0o2
_READ = 0o4
_NAMED_USER = 2
_NAMED_GROUP = 8
"""With the former, kinds of entries in an access control list."""


@dataclass(frozen=True, slots=True)
class OsUser:
    """A user with its groups."""

    name: str
    uid: int
    gid: int
    groups: tuple[int, ...]
    home: str
    shell: str = ""

    @property
    def ids(self) -> list[int]:
        """The user, its group and all its groups."""
        return [self.uid, self.gid, *self.groups]

    def environment(self) -> dict[str, str]:
        """Return the variables that a login sets."""
        home = {"HOME": self.home, "SHELL": self.shell or "/bin/sh"}
        return {"USER": self.name, "LOGNAME": self.name, **home}

    def obstacle(self, path: Path) -> Path | None:
        """Return the first place whose permissions keep the user from reading a path."""
        for place in dict.fromkeys((path, path.resolve())):
            needs = [*((folder, _ENTER) for folder in reversed(place.parents)), (place, _READ)]
            for part, right in needs:
                if not self._may(part, right):
                    return part
        return None

    def may_use(self, path: Path, *, writes: bool) -> bool:
        """Return whether the user may read, or also write, a place that is mounted for it."""
        return self._may(path, _READ) and (not writes or self._may(path, _WRITE))

    @staticmethod
    def of_process() -> OsUser:
        """Return the user with whose rights this process opens files."""
        return OsUser("", os.geteuid(), os.getegid(), tuple(os.getgroups()), "")

    def replaceable(
        self, path: Path, is_fixed: Callable[[Path], bool] = lambda _folder: False
    ) -> Path | None:
        """Return the first place on the way to a path that the user could replace by a link.

        `is_fixed` tells whether something else than permissions protects the entries of a folder.
        """
        places = (place for way in (path, path.resolve()) for place in (*way.parents[::-1], way))
        exposed = (place for place in places if not is_fixed(place.parent))
        return next(filter(self._may_replace, exposed), None)

    def _may_replace(self, path: Path) -> bool:
        try:
            folder = path.parent.stat()
        except OSError:
            return False

        if folder.st_uid == self.uid:
            return True
        with suppress(OSError):
            if folder.st_mode & stat.S_ISVTX and path.lstat().st_uid != self.uid:
                return False
        return self._may(path.parent, _WRITE)

    def _may(self, path: Path, right: int) -> bool:
        try:
            status = path.stat()
        except OSError:  # whoever needs it reports that it is missing
            return True

        if status.st_uid == self.uid:
            shift = 6  # the bits of the owner
        elif status.st_gid in self.groups:
            shift = 3
        else:
            shift = 0
        if status.st_mode >> shift & right:
            return True

        with suppress(OSError):  # an access control list may allow it
            return _is_allowed_by_list(self, path, right)
        return False


def _is_allowed_by_list(user: OsUser, path: Path, right: int) -> bool:
    """Return whether an entry for the user or one of its groups has a right."""
    named = {(_NAMED_USER, user.uid), *((_NAMED_GROUP, group) for group in user.groups)}
    entries = struct.iter_unpack("<HHI", os.getxattr(path, "system.posix_acl_access")[4:])
    is_masked = not path.stat().st_mode >> 3 & right
    return not is_masked and any(
        rights & right for kind, rights, number in entries if (kind, number) in named
    )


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
