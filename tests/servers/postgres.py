"""A private Postgres server for tests: own folder and port, loopback only, ended by pid.

Postgres refuses to run as root, so root starts it as the user `postgres`. A guardian shell holds
the pid: when this process ends, in whatever way, the guardian's standard input closes and it ends
the server and removes the folder.
"""

import os
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import closing
from itertools import count
from pathlib import Path
from threading import Event
from typing import Any

from flowctl.state.store import open_store
from tests.servers.locations import conda_prefix
from tests.servers.pgbouncer import PgBouncer
from tests.servers.ports import free_port

_GUARDIAN = """
cat >/dev/null
[ -s "$1/server.pid" ] && kill -QUIT "$(cat "$1/server.pid")" 2>/dev/null
n=0
while [ -s "$1/server.pid" ] && kill -0 "$(cat "$1/server.pid")" 2>/dev/null && [ $n -lt 100 ]; do
    sleep 0.05; n=$((n+1))
done
# Thousands of files: nobody waits for their removal.
rm -rf "$1" &
"""
_DROP_ROLES = """
DO $$ DECLARE made name; BEGIN
    FOR made IN SELECT rolname FROM pg_roles
        WHERE rolname !~ '^pg_' AND rolname NOT IN ('flow', '{owner}') ORDER BY oid DESC
    LOOP
        BEGIN EXECUTE format('DROP ROLE %I', made);
        EXCEPTION WHEN dependent_objects_still_exist THEN NULL; END;
    END LOOP;
END $$
"""


def programs() -> Path | None:
    """Return the folder of the newest server programs on this machine."""
    if prefix := conda_prefix():
        return prefix / "bin"
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"), key=_version)
    if found:
        return found[-1].parent
    beside = shutil.which("postgres")
    return Path(beside).parent if beside else None


def is_installed() -> bool:
    """Whether this machine has the programs."""
    return programs() is not None


def _version(program: Path) -> int:
    name = program.parent.parent.name
    return int(name) if name.isdigit() else 0


class PostgresServer:
    """One server; the constructor makes its folder, `start` starts it, `close` leaves nothing.

    With `careful` it writes to the disk as a real one; without, it is quicker and only a power cut
    could tell the difference. With `primary` it is a streaming standby of that running server.
    """

    def __init__(
        self,
        *,
        careful: bool = False,
        parent: Path | None = None,
        primary: PostgresServer | None = None,
        has_checksums: bool = False,
    ) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="flowctl-postgres-", dir=parent))
        self.options: dict[str, str] = {}
        self.env: dict[str, str] = {}
        """Further settings and environment variables for the next start."""
        self.port = free_port()
        self._careful = careful
        self._names = count(1)
        self._databases: list[str] = []
        self._templates: dict[str, str] = {}
        """The names of migrated databases, by owner."""
        self._owner = "flow"
        self._poolers: list[PgBouncer] = []
        self._client_port = self.port
        self._as: dict[str, Any] = {}
        if os.getuid() == 0:
            self._as = {"user": "postgres", "group": "postgres", "extra_groups": []}
            shutil.chown(self.folder, "postgres", "postgres")
        self._process: subprocess.Popen[bytes] | None = None
        self._guardian = subprocess.Popen(
            ["/bin/sh", "-c", _GUARDIAN, "guardian", str(self.folder)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        if primary is not None:
            self._run("pg_basebackup", "-d", primary.url, "-D", "data", "-RN", "-c", "fast")
            return
        self._run(
            "initdb",
            "-D",
            "data",
            "-U",
            "flow",
            "-A",
            "trust",
            "-E",
            "UTF8",
            "-N",
            "--no-instructions",
            *(["--data-checksums"] if has_checksums else []),
        )

    @property
    def url(self) -> str:
        """The URL of the database that every server has."""
        return self.url_of("postgres")

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def url_of(self, database: str, *, port: int | None = None) -> str:
        """The URL of one database, through another port where a proxy stands before the server."""
        return f"postgresql://flow@127.0.0.1:{port or self.port}/{database}"

    def database(self, *, owner: str = "", template: str = "template1") -> str:
        """Make a database, by default an empty one, and return its URL for its owner."""
        name = f"flow{next(self._names)}"
        owner = owner or self._owner
        self.query(f"CREATE DATABASE {name} OWNER {owner} TEMPLATE {template}")
        self._databases.append(name)
        return f"postgresql://{owner}@127.0.0.1:{self._client_port}/{name}"

    def migrated_database(self, *, owner: str = "") -> str:
        """Make a database with the tables of flowctl; a copy costs a fifth of a migration."""
        owner = owner or self._owner
        if owner not in self._templates:
            template = f"migrated_by_{owner}"
            self.query(f"CREATE DATABASE {template} OWNER {owner}")
            # Not through a pooler, whose open connection would prevent the copy.
            url = f"postgresql://{owner}@127.0.0.1:{self.port}/{template}"
            with closing(open_store(url)) as store:
                store.migrate()
            self._templates[owner] = template
        return self.database(owner=owner, template=self._templates[owner])

    def drop_databases(self) -> None:
        """Drop the databases that `database` has made."""
        while self._databases:
            self.query(f"DROP DATABASE IF EXISTS {self._databases.pop()} WITH (FORCE)")

    def drop_roles(self) -> None:
        """Drop the roles that tests have made, except those that still own something."""
        self.query(_DROP_ROLES.format(owner=self._owner))

    def restrict(self, *, is_pooled: bool) -> None:
        """Give later databases to an owner who is no superuser, as managed servers do."""
        self._owner = "tenant"
        self.query(f"CREATE ROLE {self._owner} LOGIN CREATEROLE")
        if is_pooled:
            self._client_port = self.start_pooler()

    def start_pooler(self, *, clients: int = 500) -> int:
        """Start a PgBouncer that ends with this server, and return its port."""
        self._poolers.append(PgBouncer(self.folder, self.port, "flow", clients=clients))
        return self._poolers[-1].port

    def query(self, sql: str, *, database: str = "postgres") -> str:
        """Execute SQL as the owner of the server and return what psql prints, bare."""
        return self._run("psql", "-XAtq", "-h", "127.0.0.1", "-p", str(self.port), "-U", "flow", "-d", database, "-c", sql)  # fmt: skip

    def require_tls(self, authority: Path, certificate: Path, key: Path) -> None:
        """Before `start`: require TLS, a client certificate and a password of all roles but `flow`."""
        files = {"ssl_ca_file": authority, "ssl_cert_file": certificate, "ssl_key_file": key}
        with (self.folder / "data/postgresql.conf").open("a") as config:
            config.write("ssl = on\nlog_statement = ddl\n")
            for name, file in files.items():
                copy = shutil.copy(file, self.folder)
                shutil.chown(copy, self.folder.owner())
                config.write(f"{name} = '{copy}'\n")
        (self.folder / "data/pg_hba.conf").write_text(
            "host all flow 127.0.0.1/32 trust\n"
            "hostssl all all 127.0.0.1/32 scram-sha-256 clientcert=verify-ca\n"
        )

    def start(self, timeout: float = 180.0) -> None:
        """Start the server and wait until it answers."""
        deadline = time.monotonic() + timeout
        while not self._try_start(deadline):
            assert time.monotonic() < deadline, f"Postgres did not start\n{self.log()}"

    def stop(self) -> None:
        """Stop the server as its service would on a restart: connections are closed."""
        self._end(signal.SIGINT)

    def kill(self) -> None:
        """End the server without any warning."""
        self._end(signal.SIGKILL)

    def crash(self) -> None:
        """End the server and all its processes at once, without a checkpoint."""
        self._end(signal.SIGQUIT)

    def replicate_to(self, standby: PostgresServer) -> None:
        """Start a standby, and confirm commits only when it has them."""
        standby.start()
        self.query("ALTER SYSTEM SET synchronous_standby_names = '*'")
        self.query("SELECT pg_reload_conf()")
        deadline, pause = time.monotonic() + 180, Event()
        while self.query("SELECT sync_state FROM pg_stat_replication") != "sync":
            assert time.monotonic() < deadline, f"the standby does not follow\n{standby.log()}"
            pause.wait(0.05)

    def promote(self) -> None:
        """Make this standby a primary."""
        assert self.query("SELECT pg_promote(true, 170)") == "t", self.log()

    def recover(self) -> None:
        """Let the server run, whatever a failed test has left."""
        if self._process is None or self._process.poll() is not None:
            self.start()
        assert self._process is not None
        self._process.send_signal(signal.SIGCONT)

    def log(self) -> str:
        """Return what the server wrote, for the message of a failed test."""
        file = self.folder / "server.out"
        return file.read_text(errors="replace")[-4000:] if file.exists() else ""

    def close(self) -> None:
        """End the server and remove the folder."""
        for pooler in self._poolers:
            pooler.close()
        if self._process is not None and self._process.poll() is None:
            self._end(signal.SIGQUIT)
        assert self._guardian.stdin is not None
        self._guardian.stdin.close()
        self._guardian.wait(120)

    def _try_start(self, deadline: float) -> bool:
        """Start the server once; False where what is left of a killed one is still in the way."""
        self._process = self._spawn()
        pause = Event()
        while self._process.poll() is None:
            assert time.monotonic() < deadline, f"Postgres does not answer\n{self.log()}"
            if self._answers():
                return True
            pause.wait(0.03)
        pause.wait(0.1)
        return False

    def _answers(self) -> bool:
        done = subprocess.run(
            [self._program("pg_isready"), "-q", "-h", "127.0.0.1", "-p", str(self.port)],
            check=False,
        )
        return done.returncode == 0

    def _spawn(self) -> subprocess.Popen[bytes]:
        options = {
            "listen_addresses": "127.0.0.1",
            "port": str(self.port),
            "unix_socket_directories": str(self.folder),
            "max_connections": "60",
            "shared_buffers": "64MB",
            "max_wal_size": "256MB",
            "fsync": "on" if self._careful else "off",
            "full_page_writes": "on" if self._careful else "off",
            "log_min_messages": "warning",
            **self.options,
        }
        chosen = [word for name, value in options.items() for word in ("-c", f"{name}={value}")]
        with (self.folder / "server.out").open("ab") as out:
            process = subprocess.Popen(
                [self._program("postgres"), "-D", "data", *chosen],
                cwd=self.folder,
                env=os.environ | self.env,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
                **self._as,
            )
        (self.folder / "server.pid").write_text(str(process.pid))
        return process

    def _end(self, how: signal.Signals) -> None:
        assert self._process is not None
        self._process.send_signal(how)
        self._process.wait(120)
        (self.folder / "server.pid").write_text("")

    def _program(self, name: str) -> str:
        folder = programs()
        assert folder is not None
        return str(folder / name)

    def _run(self, program: str, *arguments: str) -> str:
        done = subprocess.run(
            [self._program(program), *arguments],
            cwd=self.folder,
            env={"PATH": "/usr/bin:/bin", "LC_ALL": "C.UTF-8"},
            capture_output=True,
            text=True,
            timeout=180,
            check=False,
            **self._as,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.strip()
