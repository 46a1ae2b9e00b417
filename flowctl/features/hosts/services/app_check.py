"""Lets a new release check the apps of this host, before the host runs it.

It runs on the host, over SSH. `agentd/upgrade_check.py` does the work, with the user, the variables
and the sandbox of the agent: only then does it find the same indexes, caches and interpreters.
"""

import os
import shlex
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from flowctl.errors import Refused
from flowctl.features.hosts.rules.host_install import CURRENT
from flowctl.features.hosts.services import app_users, host_daemons, systemd_units

_UNIT = Path("/run/systemd/system/flowctl-upgrade-check.service")
_RIGHTS = (
    "AmbientCapabilities=",
    "CapabilityBoundingSet=",
    "SystemCallFilter=@chown",
    "StateDirectoryMode=",
    "CacheDirectoryMode=",
)
_OVERRIDES = """
[Service]
Type=oneshot
Restart=no
WatchdogSec=0
TimeoutStartSec=infinity
KillMode=control-group
RuntimeDirectory=
ExecStartPre=
{rights}
ExecStartPost=
ExecStop=
ExecStopPost=
ExecStart=
ExecStart={command}
StandardOutput=file:{output}
StandardError=inherit
"""
"""Turns a copy of the agent's unit into one that runs a command to its end."""


def run() -> tuple[bool, str]:
    """Return whether the apps passed the check, and the output of the check."""
    place = Path(sys.prefix).resolve().parent
    earlier = (place / CURRENT).resolve()
    command = [sys.executable, "-P", "-m", "agentd.upgrade_check", str(earlier)]
    if host_daemons.by_systemd():
        has_passed, output = _run_as_service(command, is_first=not app_users.has_users(earlier))
    else:
        has_passed, output = _run_as_process(command, place)
    return has_passed, app_users.keep_settings(output, Path(sys.prefix).resolve())


def _run_as_process(command: list[str], place: Path) -> tuple[bool, str]:
    done = subprocess.run(
        command,
        env=os.environ | host_daemons.agent_variables(place),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
    )
    return done.returncode == 0, done.stdout


def _run_as_service(command: list[str], *, is_first: bool) -> tuple[bool, str]:
    """Run the check; `is_first` if the apps of this host have no users of their own yet."""
    if not systemd_units.installed_command("agentd"):
        return True, ""

    # This includes the files with which an administrator has changed the unit.
    show = ["systemctl", "cat", systemd_units.unit_name("agentd")]
    unit = subprocess.run(show, capture_output=True, text=True, check=True).stdout
    warnings = "".join(app_users.lost_access(unit)) if is_first else ""
    systemd_units.reserve_users_of_apps()

    with TemporaryDirectory(dir="/run") as folder:
        output = Path(folder, "output")
        output.touch()
        _UNIT.touch(mode=0o600)  # those files may be private
        rights = _rights_of_agent() if is_first else ""
        changes = _OVERRIDES.format(command=shlex.join(command), output=output, rights=rights)
        _UNIT.write_text(unit + changes)

        try:
            systemd_units.run_as_root(["systemctl", "daemon-reload"])
            # A restart ends the check that an interrupted command has left.
            systemd_units.run_as_root(["systemctl", "restart", _UNIT.name])
        except Refused as error:
            systemd_units.run_as_root(["systemctl", "reset-failed", _UNIT.name])
            return False, output.read_text(errors="replace") or error.message
        finally:
            _UNIT.unlink(missing_ok=True)
        return True, warnings + output.read_text(errors="replace")


def _rights_of_agent() -> str:
    """Return the lines with which the new unit lets the agent give apps their users."""
    lines = systemd_units.find_file(systemd_units.unit_name("agentd")).read_text().splitlines()
    return "\n".join(line for line in lines if line.startswith(_RIGHTS))
