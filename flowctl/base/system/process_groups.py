"""Starts and ends a program together with the programs that it starts."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from typing import Any

if sys.platform == "win32":
    from flowctl.base.system.processes import kill_tree

    SEPARATE: dict[str, Any] = {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP}
    # Only for imports: the processes that get these signals run on Linux.
    KILL_SIGNAL = 9
    USER_SIGNAL = signal.SIGTERM

    def kill(process: subprocess.Popen[Any]) -> None:
        """Kill a process and its descendants; these cannot be found after it has ended."""
        if process.poll() is None:
            kill_tree(process.pid, "")

    def interrupt(process: subprocess.Popen[Any]) -> None:
        """Kill it: no signal reaches only one process of a console."""
        kill(process)

else:
    SEPARATE: dict[str, Any] = {"start_new_session": True}
    """Options of `Popen` for a group that Ctrl-C does not reach."""
    KILL_SIGNAL = int(signal.SIGKILL)
    USER_SIGNAL = signal.SIGUSR1

    def kill(process: subprocess.Popen[Any]) -> None:
        """Kill the group of a process that was started as `SEPARATE`."""
        # macOS reports a group of zombies as not permitted.
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, KILL_SIGNAL)

    def interrupt(process: subprocess.Popen[Any]) -> None:
        """Request a process to clean up and end."""
        process.terminate()


def wait_and_kill(process: subprocess.Popen[Any]) -> None:
    """Wait for a `SEPARATE` process, and kill what is left of its group, also after an error."""
    try:
        if sys.platform == "linux":
            # Until the process is reaped, no other group can get its number.
            os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        else:
            process.wait()
    finally:
        kill(process)
