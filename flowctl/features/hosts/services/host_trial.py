"""Tries the URLs of a configuration on this machine, before any daemon gets them.

It runs on the host, over SSH.
"""

import os
import shutil
import sys
from pathlib import Path
lazy import pwd

from msgspec import Struct, field

from flowctl.base.config import passwords
from flowctl.base.config.credentials import SERVERS, STORE
from flowctl.errors import FlowError, Refused
from flowctl.features.hosts.rules.host_install import DaemonUrls, HostConfig
lazy from flowctl.features.hosts.rules import host_install
lazy from flowctl.features.hosts.services import host_daemons, host_logins, systemd_units


class Trial(Struct, frozen=True, kw_only=True):
    """What a configuration, whose URLs work, means for the host."""

    has_new_urls: bool
    """Whether the daemons have other URLs; new passwords do not count, as workers read them."""
    was_interrupted: bool
    """Whether an earlier change is incomplete."""
    own_files: tuple[str, ...] = ()
    """Credential files of single daemons, which keep their URLs."""
    is_new_config: bool = field(default=True, name="is_new_order")


def try_config(config: HostConfig) -> Trial:
    """Log in to both servers as the daemons will; under systemd, this process becomes their user.

    Raises:
        Refused: a login fails.
    """
    place = Path(sys.prefix).resolve().parent
    before = host_daemons.read_config(place / host_install.CONFIG_FILE)
    has_new_urls = before is not None and _addresses(before) != _addresses(config)
    was_interrupted = (place / host_install.EARLIER_CONFIG_FILE).exists()

    own_files: list[Path] = []
    if host_daemons.by_systemd():
        own_files = [file for name in SERVERS for file in sorted(STORE.glob(f"flowctl-*.{name}"))]
        systemd_units.make_user()
        _share_certificates(place / host_install.CERTIFICATES)
        _become_service_user()

    for urls in dict.fromkeys((config.urls, *config.accounts.values())):
        _log_in(urls)

    return Trial(
        has_new_urls=has_new_urls,
        was_interrupted=was_interrupted,
        own_files=tuple(map(str, own_files)),
        is_new_config=before != config,
    )


def _log_in(urls: DaemonUrls) -> None:
    for server, url in zip(SERVERS.values(), urls.both, strict=True):
        try:
            host_logins.log_in(url)
        except FlowError as error:
            raise Refused(
                f"the host cannot use the {server}: {error.message}", remedy=error.remedy
            ) from error


def _addresses(config: HostConfig) -> list[str]:
    return [passwords.with_password(url, "") for url in config.urls_of("agentd").both]


def _share_certificates(folder: Path) -> None:
    """Let the daemons read the copies; libpq accepts a key of root that only a group can read."""
    for file in folder.glob("*.pem"):
        shutil.chown(file, group=systemd_units.USER)
        file.chmod(0o640 if file.name.startswith(host_install.PRIVATE) else 0o644)


def _become_service_user() -> None:
    user = pwd.getpwnam(systemd_units.USER)
    os.environ["HOME"] = str(host_daemons.KEPT[0])
    os.chdir("/")
    os.initgroups(user.pw_name, user.pw_gid)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
