"""Prepares the return of a host to a release up to 0.9.0: `python -m MODULE EARLIER`.

It runs on the host, with the release that has failed, and undoes what `app_users.py` and the new
agent have changed.
"""

import sys
from pathlib import Path

from flowctl.base.clock import SystemClock
from flowctl.features.hosts.services import (
    app_users,
    daemon_users,
    host_daemons,
    host_logins,
    systemd_units,
)

_OF_APPS = (
    *(daemon_users.AGENT_DATA / name for name in ("apps", "files")),
    *(Path("/var/cache/flowctl", name) for name in ("checkouts", "downloads", "venvs")),
)


def return_to(earlier: Path) -> None:
    """Let an earlier release, whose tasks have the user of the agent, use the files of apps."""
    release = Path(sys.prefix).resolve()
    if app_users.has_users(earlier) or not host_daemons.by_systemd():
        return

    systemd_units.run_as_root(["systemctl", "stop", systemd_units.unit_name("agentd")])
    host_daemons.end_workers(release, SystemClock())

    folders = [str(folder) for folder in _OF_APPS if folder.exists()]
    if folders:
        systemd_units.run_as_root(["chown", "-hR", f"{daemon_users.OF_AGENT}:", *folders])
    daemon_users.remove_log_links()

    if (saved := systemd_units.CONFIG.with_suffix(app_users.EARLIER)).exists():
        host_logins.rewrite(systemd_units.CONFIG, saved.read_text())
        saved.unlink()


if __name__ == "__main__":
    return_to(Path(sys.argv[1]))
