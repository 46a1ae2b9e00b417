"""What the processes at both ends of an SSH connection need of the operating system."""

from __future__ import annotations

import signal
import subprocess
import sys
import threading
from contextlib import suppress
from typing import Any

CAN_SHARE_CONNECTIONS = sys.platform != "win32"
"""OpenSSH for Windows fails with `ControlPath`."""


def without_terminal() -> dict[str, Any]:
    """Return the options of `Popen` for a process that neither prompts nor receives Ctrl-C."""
    if sys.platform == "win32":
        return {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP | subprocess.CREATE_NO_WINDOW}
    return {"start_new_session": True}


def kill_with_children(process: subprocess.Popen[bytes]) -> None:
    """Kill a process and its descendants, such as `ssh` and those for its jump hosts."""
    import psutil  # slow to import

    children = []
    if process.poll() is None:
        with suppress(psutil.Error):
            children = psutil.Process(process.pid).children(recursive=True)

    process.kill()
    for child in children:
        with suppress(psutil.Error):
            child.kill()


def interrupt_main_thread() -> None:
    """Act as Ctrl-C does; except on Windows, this also ends a blocking call."""
    if sys.platform == "win32":
        signal.raise_signal(signal.SIGINT)
    else:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
