"""Notifications to systemd (sd_notify): readiness, status, watchdog.

Without NOTIFY_SOCKET in the environment, they do nothing.
"""

import os
import socket
from collections.abc import Mapping

READY = "READY=1"
STOPPING = "STOPPING=1"
WATCHDOG = "WATCHDOG=1"
EXTEND_TIMEOUT = "EXTEND_TIMEOUT_USEC=30000000"
"""Requests another 30 seconds to stop."""
START_AGENT = "systemctl start flowctl-agentd"
START_SCHEDULER = "systemctl start flowctl-schedulerd"


def notify(*states: str, environ: Mapping[str, str] | None = None) -> bool:
    """Send `words` to systemd; return whether they were delivered."""
    address = (os.environ if environ is None else environ).get("NOTIFY_SOCKET", "")
    if not address.startswith(("/", "@")):
        return False
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as manager:
            manager.settimeout(1)
            # A leading @ stands for the zero byte of an abstract socket.
            manager.connect("\0" + address[1:] if address[0] == "@" else address)
            manager.sendall("\n".join(states).encode())
    except OSError:
        return False
    return True


def is_service() -> bool:
    """Return whether systemd runs this process as a service."""
    return bool(os.environ.get("NOTIFY_SOCKET"))


def is_host_stopping() -> bool:
    """Return whether the unit of this process has announced a shutdown of the host."""
    file = os.environ.get("FLOWCTL_SHUTDOWN_FILE", "")
    return bool(file) and os.access(file, os.F_OK)


def status(sentence: str) -> str:
    """Return the notification that shows `sentence` in `systemctl status`."""
    return "STATUS=" + " ".join(sentence.split())
