"""Puts `flowctl` into the PATH of this machine, and lets its administrators use the cluster.

These functions run on the host. `flowctl.base.config.installed_cluster` is the other side.
"""

import os
import shutil
from pathlib import Path

from flowctl.base.config.installed_cluster import CURRENT, GROUP
from flowctl.base.system import users
from flowctl.features.hosts.rules.host_install import ROOT_PATH, USER_PATH
lazy from flowctl.features.hosts.services import systemd_units

SHARED = Path("/usr/local/bin/flowctl")


def add_link(place: Path, *, is_service: bool) -> str:
    """Link the program of an installation into the PATH; return the path by which users run it.

    Another program of that name is kept.
    """
    program = _program(place)
    link = _link(place, is_service=is_service)
    if link is None:
        return str(program)
    try:
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(program)
    except OSError:
        return str(link if _is_ours(link, place) else program)
    return str(link)


def find_link(place: Path, *, is_service: bool) -> list[Path]:
    """Return the link that `add_link` has made, if there is one."""
    link = _link(place, is_service=is_service)
    return [link] if link and _is_ours(link, place) else []


def share_config(config: Path) -> None:
    """Let the group of administrators read a configuration file; add the login that used sudo.

    That login also owns the file, because its open sessions do not get the new group.
    """
    if users.members_of(GROUP) is None:
        systemd_units.run_as_root(["groupadd", "--system", GROUP])
    login = os.environ.get("SUDO_USER", "root")
    if login != "root" and login not in (users.members_of(GROUP) or ()):
        systemd_units.run_as_root(["gpasswd", "--add", login, GROUP])
    shutil.chown(config, login, GROUP)
    config.chmod(0o440)


def _program(place: Path) -> Path:
    return place / CURRENT / "bin" / "flowctl"


def _link(place: Path, *, is_service: bool) -> Path | None:
    """Return where the link belongs.

    An installation in a chosen folder gets none, unless it is a service.
    """
    if is_service or place == Path(ROOT_PATH).resolve():
        return SHARED
    if place == Path(USER_PATH).expanduser().resolve():
        return Path("~/.local/bin/flowctl").expanduser()
    return None


def _is_ours(link: Path, place: Path) -> bool:
    return link.is_symlink() and link.readlink() == _program(place)
