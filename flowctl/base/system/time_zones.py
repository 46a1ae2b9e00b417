"""The local time zone as a value of `TZ`, with which a process on another machine adopts it."""

import os
import re
import sys
import time
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
lazy import zoneinfo

lazy from tzlocal import get_localzone_name

_SYSTEM_FILE = "/etc/localtime"
_NAME_IN_PATH = re.compile(r"/zoneinfo[^/]*/(?:posix/)?(.+)")
"""macOS also has the folder `zoneinfo.default`."""


def local_zone() -> str:
    """Return the name of this process's zone, or its POSIX rule if it has no name."""
    chosen = os.environ.get("TZ", _SYSTEM_FILE).removeprefix(":")
    if not chosen.startswith("/"):
        return chosen

    if sys.platform == "win32":
        with suppress(LookupError, OSError):
            return get_localzone_name() or "UTC"

    if name := _NAME_IN_PATH.search(os.path.realpath(chosen)):
        return name[1]

    # A copy of a zone file, as in containers. Its last line is the present rule (RFC 8536).
    with suppress(OSError, IndexError, UnicodeDecodeError):
        return Path(chosen).read_bytes().split(b"\n")[-2].decode("ascii")
    return "UTC"


def utc_offset() -> int:
    """Return the seconds by which the local time is now ahead of UTC."""
    return time.localtime().tm_gmtoff


def fixed_zone(offset: int) -> str:
    """Return the POSIX rule of a zone that is always `offset` seconds ahead of UTC.

    >>> fixed_zone(19800), fixed_zone(-3600)
    ('<+0530>-05:30', '<-0100>+01:00')
    """
    hours, minutes = divmod(abs(offset) // 60, 60)
    sign, opposite = ("-", "+") if offset < 0 else ("+", "-")
    return f"<{sign}{hours:02}{minutes:02}>{opposite}{hours:02}:{minutes:02}"


def adopt(zone: str) -> None:
    """Make a result of `local_zone` the zone of this process and its children; not on Windows."""
    os.environ["TZ"] = _packaged_file(zone) or zone

    if sys.platform != "win32":
        time.tzset()


def _packaged_file(zone: str) -> str:
    """Return the file in the package tzdata, if the system lacks the zone.

    The C library would silently use UTC. Debian lacks older names, such as Asia/Calcutta.
    """
    package = find_spec("tzdata")
    if not (package and package.origin) or any(
        Path(top, zone).is_file() for top in zoneinfo.TZPATH
    ):
        return ""

    file = Path(package.origin).with_name("zoneinfo") / zone
    return str(file) if file.is_file() else ""
