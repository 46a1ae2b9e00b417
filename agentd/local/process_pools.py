"""Keeps the process pools of the processors in one process apart."""

import os
import sys
import threading
from contextlib import suppress


def release_fork_server() -> None:
    """Let `multiprocessing` start a new server for its next process; it has no public way.

    A server passes on the environment variables that it was started with. The earlier one exits
    after the last of its processes.
    """
    server = getattr(sys.modules.get("multiprocessing.forkserver"), "_forkserver", None)
    if server is None or (pid := server._forkserver_pid) is None:  # noqa: SLF001
        return

    os.close(server._forkserver_alive_fd)  # noqa: SLF001
    server._forkserver_pid = server._forkserver_alive_fd = None  # noqa: SLF001
    threading.Thread(target=_wait, args=(pid,), daemon=True).start()


def _wait(pid: int) -> None:
    with suppress(ChildProcessError):  # it is the server of the process that has forked this one
        os.waitpid(pid, 0)
