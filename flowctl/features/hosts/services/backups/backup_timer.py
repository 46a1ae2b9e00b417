"""The timer of the automatic backups on one host; these functions run there, as root.

The backups have a user of their own. So tasks can read neither the files nor the owner's URLs.
"""

import os
import shutil
import sys
from pathlib import Path

import msgspec

from flowctl.base import decoding
from flowctl.base.config.credentials import SECRET_KEYS, SERVERS, STORE
from flowctl.base.config.installed_cluster import CURRENT
from flowctl.base.system.files import write_atomically
from flowctl.errors import Misconfigured
from flowctl.features.backup.services.automatic import BackupJob
from flowctl.features.hosts.rules import automatic_backups
from flowctl.features.hosts.rules.automatic_backups import FOLDER, TIME
from flowctl.features.hosts.services import systemd_units

USER = "flowctl-backup"
SERVICE = "flowctl-backup.service"
TIMER = automatic_backups.TIMER
JOB = STORE / "flowctl-backup.job"
UNITS = (f"{systemd_units.TARGET}/{SERVICE}", f"{systemd_units.TARGET}/{TIMER}")

_TIMER_TEXT = f"""\
[Unit]
Description=flowctl backup: twice an hour

[Timer]
OnCalendar={TIME}
Persistent=true

[Install]
WantedBy=timers.target
"""


def service_text(program: Path) -> str:
    """Return the unit that makes one backup with this flowctl."""
    credentials = "".join(
        f"LoadCredential=flowctl.{name}:{STORE}/flowctl.{name}\n"
        for name in (*SERVERS, SECRET_KEYS)
    )
    return f"""\
[Unit]
Description=flowctl backup: writes and checks one in {FOLDER}
Wants=network-online.target
After=network-online.target postgresql.service rabbitmq-server.service

[Service]
Type=oneshot
ExecStart={program} resident backup
SyslogIdentifier={USER}
User={USER}
# For client certificates, and for a folder of large values.
SupplementaryGroups={systemd_units.USER}
{credentials}SetCredential=flowctl.{SECRET_KEYS}:\\n
LoadCredential={JOB.name}:{JOB}
Environment=FLOWCTL_REQUIRED={",".join(SERVERS)}
Environment=HOME=%t/{USER}
RuntimeDirectory={USER}
RuntimeDirectoryMode=0700
# One that hangs would keep all later ones from starting.
TimeoutStartSec=12h
UMask=0077
NoNewPrivileges=yes
CapabilityBoundingSet=
ProtectSystem=strict
ProtectHome=yes
ReadWritePaths={FOLDER}
PrivateTmp=yes
PrivateDevices=yes
"""


def install(job: BackupJob) -> None:
    """Store the settings of the backups, and start their timer now and at every boot."""
    systemd_units.make_user(USER)
    folder = Path(FOLDER)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    shutil.chown(folder, USER, USER)
    folder.chmod(0o700)
    write_atomically(JOB, msgspec.json.encode(job))
    program = Path(sys.prefix).resolve().parent / CURRENT / "bin" / "flowctl"
    (systemd_units.TARGET / SERVICE).write_text(service_text(program))
    (systemd_units.TARGET / TIMER).write_text(_TIMER_TEXT)
    systemd_units.run_as_root(["systemctl", "daemon-reload"])
    systemd_units.run_as_root(["systemctl", "enable", "--quiet", "--now", TIMER])


def read_job() -> BackupJob:
    """Return the settings that systemd has passed to the service.

    Raises:
        Misconfigured: this process is not that service.
    """
    try:
        file = Path(os.environ["CREDENTIALS_DIRECTORY"]) / JOB.name
        return decoding.decode(file.read_bytes(), BackupJob)
    except (KeyError, OSError, msgspec.MsgspecError) as error:
        raise Misconfigured(
            f"the settings in {JOB} are not available", remedy=f"systemctl start {SERVICE}"
        ) from error


STATE = f"""
echo
systemctl is-enabled --quiet {TIMER} 2>/dev/null && echo enabled || echo disabled
cat {JOB} 2>/dev/null || echo {{}}
"""
"""Prints a line with the state of the timer, and one with its settings."""

KEEP_OTHER_UNITS = """
[ ! -e "$1" ] || exit 0
shift
for unit; do
    [ -e "$unit" ] || continue
    mv -- "$unit" "$unit.replaced" || exit
    echo "warning: your $unit no longer runs; its name now ends in .replaced" >&2
done
"""
"""Takes `JOB` and the `UNITS`; renames units of these names that an administrator has written."""

REMOVE = f"""
[ -e {JOB} ] || exit 0
systemctl disable --quiet --now {TIMER} || true
systemctl stop {SERVICE} || true
rm -f {" ".join(UNITS)} {JOB}
systemctl daemon-reload
echo "it makes no more backups; those in {FOLDER} stay" >&2
"""
"""Removes the timer, if there is one; the backups stay. It needs no release on the host."""
