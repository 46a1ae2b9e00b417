"""A private PgBouncer in transaction mode before a Postgres of the tests; ended by pid."""

import shutil
import socket
import subprocess
import time
from pathlib import Path
from threading import Event

from tests.servers.ports import free_port

_GUARDIAN = '"$@" & cat >/dev/null; kill -KILL $!; wait'
"""Ends the pooler when its standard input closes, which it does at the end of the tests."""


def program() -> str | None:
    """Return the path of the program, if this machine has it."""
    return shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")


class PgBouncer:
    """A running pooler for all databases and roles of a server, whose `folder` gets its files."""

    def __init__(self, folder: Path, server_port: int, superuser: str, *, clients: int) -> None:
        self.port = free_port()
        users, config, log = (
            folder / f"pgbouncer{self.port}.{end}" for end in ("txt", "ini", "out")
        )
        users.write_text(f'"{superuser}" ""\n')
        config.write_text(
            f"[databases]\n* = host=127.0.0.1 port={server_port} auth_user={superuser}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\n"
            f"auth_type = trust\nauth_file = {users}\npool_mode = transaction\n"
            f"max_client_conn = {clients}\ndefault_pool_size = 8\n"
            # Successive transactions of a client get different sessions.
            "server_round_robin = 1\n"
            # Each database and role has its own pool, and tests use hundreds.
            "server_idle_timeout = 1\n"
            "log_connections = 0\nlog_disconnections = 0\n"
        )
        with log.open("wb") as output:
            self._guardian = subprocess.Popen(
                ["/bin/sh", "-c", _GUARDIAN, "guardian", str(program()), str(config)],
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                start_new_session=True,
                user=folder.stat().st_uid,  # it refuses to run as root
            )
        deadline, pause = time.monotonic() + 180, Event()
        while not self._is_open():
            assert time.monotonic() < deadline, f"PgBouncer did not start\n{log.read_text()}"
            pause.wait(0.02)

    def close(self) -> None:
        """End the pooler."""
        self._guardian.communicate(timeout=120)

    def _is_open(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0
