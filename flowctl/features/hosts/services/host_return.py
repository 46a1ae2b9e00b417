"""The steps around the return of a host to a release up to 0.9.0: `python -m MODULE STEP EARLIER`.

They run on the host, with the release that has failed. `prepare` undoes what `app_users.py` and the
new agent have changed. The HTTP API stays on the new release: the earlier one cannot serve the
migrated database.
"""

import sys
from pathlib import Path

from flowctl.base.clock import SystemClock
from flowctl.errors import FlowError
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


def prepare(release: Path) -> None:
    """Let an earlier release, whose tasks have the user of the agent, use the files of apps."""
    if _has_api(release):
        systemd_units.hide_command("api")

    systemd_units.run_as_root(["systemctl", "stop", systemd_units.unit_name("agentd")])
    host_daemons.end_workers(release, SystemClock())

    folders = [str(folder) for folder in _OF_APPS if folder.exists()]
    if folders:
        systemd_units.run_as_root(["chown", "-hR", f"{daemon_users.OF_AGENT}:", *folders])
    daemon_users.remove_log_links()

    if (saved := systemd_units.CONFIG.with_suffix(app_users.EARLIER)).exists():
        host_logins.rewrite(systemd_units.CONFIG, saved.read_text())
        saved.unlink()


def finish(release: Path) -> None:
    """Run the HTTP API of this release, if the host has one."""
    if _has_api(release):
        systemd_units.install(["api"], restarts=True)


def _has_api(release: Path) -> bool:
    return systemd_units.installed_command("api").startswith(f"{release.parent}/")


def main(step: str, earlier: str) -> None:
    """Run a step, if the return needs it."""
    if app_users.has_users(Path(earlier)) or not host_daemons.by_systemd():
        return

    try:
        {"prepare": prepare, "finish": finish}[step](Path(sys.prefix).resolve())
    except FlowError as error:
        sys.exit(error.message)


if __name__ == "__main__":
    main(*sys.argv[1:])
