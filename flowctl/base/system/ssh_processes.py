"""What the processes at both ends of an SSH connection need of the operating system."""

import signal
import sys
import threading

CAN_SHARE_CONNECTIONS = sys.platform != "win32"
"""OpenSSH for Windows fails with `ControlPath`."""


def interrupt_main_thread() -> None:
    """Act as Ctrl-C does; except on Windows, this also ends a blocking call."""
    if sys.platform == "win32":
        signal.raise_signal(signal.SIGINT)
    else:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
