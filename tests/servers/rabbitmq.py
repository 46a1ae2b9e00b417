"""A private RabbitMQ node for tests: own name, ports, folders and epmd, ended by pid.

A guardian shell holds the pids: when this process ends, in whatever way, the guardian's standard
input closes and it kills the node and its epmd and removes the folder.
"""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from threading import Event

from tests.servers.locations import conda_prefix
from tests.servers.ports import free_port

_PREFIX = conda_prefix()
PASSWORD = "s3cret-canary"
POLICY_FOR_ALL = {
    "max-length": 1_000_000,
    "overflow": "reject-publish",
    "dead-letter-exchange": "amq.fanout",
    "dead-letter-strategy": "at-least-once",
}
"""What providers and administrators set for all queues."""
_COOKIE = "FLOWCTLTESTS"
_LOOPBACK = "-kernel inet_dist_use_interface {127,0,0,1}"
_PLUGINS = frozenset(
    f"rabbitmq_{name}" for name in ("prelaunch", "management", "management_agent", "web_dispatch")
)
"""What the node itself and its management need."""
_GUARDIAN = """
cat >/dev/null
for file in "$1"/*.pid; do [ -s "$file" ] && kill -KILL "$(cat "$file")" 2>/dev/null; done
# Thousands of files: nobody waits for their removal.
rm -rf "$1" &
"""


def _scripts(prefix: Path | None) -> Path:
    return Path(f"{prefix}/lib/rabbitmq/sbin" if prefix else "/usr/lib/rabbitmq/bin")


def _search_path(prefix: Path | None) -> str:
    return (f"{prefix}/lib/erlang/bin:" if prefix else "") + "/usr/sbin:/usr/bin:/sbin:/bin"


def is_installed(prefix: Path | None = _PREFIX) -> bool:
    """Whether this machine has the programs, in a conda environment or else in the system."""
    has_epmd = shutil.which("epmd", path=_search_path(prefix)) is not None
    return (_scripts(prefix) / "rabbitmq-server").exists() and has_epmd


def has_khepri() -> bool:
    """Whether new nodes store their metadata in Khepri, as they do from release 4.2."""
    plugins = (_scripts(_PREFIX) / "rabbitmq-server").resolve().parents[1] / "plugins"
    releases = (re.findall(r"\d+", path.name) for path in plugins.glob("rabbit-*"))
    return any((int(major), int(minor)) >= (4, 2) for major, minor, *_ in releases)


class RabbitServer:
    """One node; the constructor makes its folder, `start` starts it, `close` leaves nothing.

    It listens on `address`. With `seed` it joins the cluster of that running node at its first start.
    `settings` are further lines of its configuration. `prefix` is a conda environment with its programs.
    """

    def __init__(
        self,
        *,
        address: str = "127.0.0.1",
        parent: Path | None = None,
        seed: RabbitServer | None = None,
        settings: str = "",
        prefix: Path | None = _PREFIX,
    ) -> None:
        self._scripts, self._path = _scripts(prefix), _search_path(prefix)
        self._address, self._seed, self._settings = address, seed, settings
        self.folder = Path(tempfile.mkdtemp(prefix="flowctl-rabbit-", dir=parent))
        self.port, self._dist, self._epmd = free_port(), free_port(), free_port()
        if seed is not None:
            self._epmd = seed._epmd
        self._node: str = f"flowctl{self.port}@localhost"
        self._as = {"user": "rabbitmq", "group": "rabbitmq", "extra_groups": []}
        if os.getuid() != 0:
            self._as = {}
        self._management = free_port()
        self._is_managed = False
        self._write_files()
        self._guardian = subprocess.Popen(
            ["/bin/sh", "-c", _GUARDIAN, "guardian", str(self.folder)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        self._host, self._hosts = "", count(1)
        self._names: subprocess.Popen[bytes] | None = None
        self._beam: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        """The URL of the virtual host in use."""
        return f"amqp://flow:{PASSWORD}@127.0.0.1:{self.port}/{self._host}"

    @property
    def is_running(self) -> bool:
        return self._beam is not None and self._beam.poll() is None

    @property
    def pid(self) -> int:
        assert self._beam is not None
        return self._beam.pid

    @contextmanager
    def virtual_host(self) -> Iterator[None]:
        """Use a new virtual host for a `with` block, and delete it with its queues."""
        former, self._host = self._host, f"host{next(self._hosts)}"
        name = f'<<"{self._host}">>'
        self._evaluate(
            f'rabbit_vhost:add({name}, <<"tests">>), rabbit_auth_backend_internal:set_permissions('
            f'<<"flow">>, {name}, <<".*">>, <<".*">>, <<".*">>, <<"tests">>)'
        )
        try:
            yield
        finally:
            self._host = former
            self.recover()
            self._evaluate(f'rabbit_vhost:delete({name}, <<"tests">>)')

    def delete_queues(self) -> None:
        """Delete all queues with their messages."""
        self._evaluate(
            '[rabbit_amqqueue:delete(Q, false, false, <<"tests">>) || Q <- rabbit_amqqueue:list()], ok'
        )

    def recover(self) -> None:
        """Let the node run as at first, whatever a failed test has left."""
        if not self.is_running:
            self.start()
        self.resume()
        self.limit_memory("1GB")

    def start(self, timeout: float = 240.0) -> None:
        """Start the node and wait until it accepts connections."""
        if self._names is None and self._seed is None:
            self._names = self._spawn(
                "epmd", ["epmd", "-port", str(self._epmd), "-address", "127.0.0.1"]
            )
        self._beam = self._spawn("beam", [str(self._scripts / "rabbitmq-server")])
        self._wait_open(self.port, timeout)

    def stop(self) -> None:
        """Stop the node as its service would, and wait for it."""
        assert self._beam is not None
        self._beam.terminate()
        self._beam.wait(180)
        self._forget("beam")

    def kill(self) -> None:
        """Kill the node without any warning."""
        assert self._beam is not None
        self._beam.kill()
        self._beam.wait(60)
        self._forget("beam")

    def save_queue_names(self) -> None:
        """Let new quorum queues survive `kill`; RabbitMQ saves their names half a second late."""
        self._evaluate("[dets:sync(Table) || Table <- dets:all()], ok")

    def pause(self) -> None:
        os.kill(self.pid, signal.SIGSTOP)

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    def leaders(self) -> int:
        """Return how many quorum queues this node leads."""
        found = "length([N || {N, leader} <- ets:tab2list(ra_state)])"
        return int(self._evaluate(found).strip("{ok, }\n"))

    def leads(self, queue: str) -> bool:
        """Return whether this node leads a queue of the first virtual host."""
        return "leader" in self._evaluate(f"ets:lookup(ra_state, '%2F_{queue}')")

    def subscription_requests(self) -> int:
        """Return the requests to consume or to cancel since the first call of this method."""
        expression = (
            "lists:sum([case erlang:trace_info({rabbit_queue_type, F, A}, call_count) of "
            "{_, false} -> erlang:trace_pattern({rabbit_queue_type, F, A}, true, [call_count]), 0; "
            "{_, Count} -> Count end || {F, A} <- rabbit_queue_type:module_info(exports), "
            "lists:member(F, [consume, cancel])])"
        )
        return int(self._evaluate(expression).strip("{ok, }\n"))

    def running_nodes(self) -> int:
        """Return how many nodes of its cluster this node sees running."""
        return int(self._evaluate("length(rabbit_nodes:all_running())").strip("{ok, }\n"))

    def run(self, program: str, *arguments: str) -> None:
        """Run a command-line tool of RabbitMQ for this node."""
        done = subprocess.run(
            [self._scripts / program, *arguments],
            env=self._environment() | {"RABBITMQ_CTL_ERL_ARGS": _LOOPBACK},
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=180,
            check=False,
            **self._as,
        )
        assert done.returncode == 0, done.stdout + done.stderr

    def cut_off(self) -> None:
        """Separate the node from its peers, but not from its clients; a wrong cookie keeps it so."""
        self._evaluate(
            "Peers = nodes(), persistent_term:put(cut_from, Peers), "
            "[erlang:set_cookie(N, cut) || N <- Peers], "
            "[erlang:disconnect_node(N) || N <- Peers]"
        )

    def rejoin(self) -> None:
        """Undo `cut_off`."""
        self._evaluate(
            "Peers = persistent_term:get(cut_from), "
            "[erlang:set_cookie(N, erlang:get_cookie()) || N <- Peers], "
            "[net_adm:ping(N) || N <- Peers]"
        )

    @contextmanager
    def without_clients(self) -> Iterator[None]:
        """Close the connections of all clients, and refuse new ones during a `with` block."""
        self._evaluate(
            "rabbit_maintenance:suspend_all_client_listeners(), "
            # A connection may end meanwhile, which must not keep the others open.
            '[catch rabbit_networking:close_connection(P, "maintenance") '
            "|| P <- rabbit_networking:local_connections()]"
        )
        try:
            yield
        finally:
            self._evaluate("rabbit_maintenance:resume_all_client_listeners()")

    def never_pause(self) -> None:
        """Let the node keep its clients in a minority, as it always does with Khepri."""
        self._evaluate("application:set_env(rabbit, cluster_partition_handling, ignore)")

    @contextmanager
    def stalled_queue(self, queue: str) -> Iterator[None]:
        """Let a queue of this node answer nothing during a `with` block."""
        name = f'rabbit_misc:r(<<"{self._host or "/"}">>, queue, <<"{queue}">>)'
        process = f"element(1, amqqueue:get_pid(element(2, rabbit_amqqueue:lookup({name}))))"
        self._evaluate(f"sys:suspend({process})")
        try:
            yield
        finally:
            self._evaluate(f"sys:resume({process})")

    def is_serving(self) -> bool:
        """Return whether the node has completed its start, and has not paused."""
        return "true" in self._evaluate("rabbit:is_running() andalso rabbit:is_booted()")

    def queue_lengths(self) -> dict[str, tuple[int, int]]:
        """Return the ready and the unacknowledged messages of each queue, as this node has them."""
        found = self._evaluate(
            "[{binary_to_list(element(4, amqqueue:get_name(Q))), Ready, Unacked} "
            "|| Q <- rabbit_amqqueue:list(), {ok, {_, #{num_ready_messages := Ready, "
            "num_checked_out := Unacked}}, _} <- [ra:local_query("
            "{element(1, amqqueue:get_pid(Q)), node()}, fun rabbit_fifo:overview/1)]]"
        )
        rows = re.findall(r'"([^"]+)",\s*(\d+),\s*(\d+)', found)
        return {queue: (int(ready), int(unacked)) for queue, ready, unacked in rows}

    def limit_memory(self, most: str) -> None:
        """Have the node raise its alarm where it uses more than that."""
        self._call(f'vm_memory_monitor set_vm_memory_high_watermark [{{absolute, "{most}"}}]')

    def limit_host(self, limits: str) -> None:
        """Set the limits of the virtual host in use from a JSON object."""
        host = f'<<"{self._host or "/"}">>'
        self._evaluate(
            f'ok = rabbit_vhost_limit:parse_set({host}, {json.dumps(limits)}, <<"tests">>)'
        )

    def limit_user(self, user: str, limits: str) -> None:
        """Set the limits of a user from a JSON object."""
        self._evaluate(
            f'ok = rabbit_auth_backend_internal:set_user_limits(<<"{user}">>, '
            f'{json.dumps(limits)}, <<"tests">>)'
        )

    def set_policy(self, definition: Mapping[str, object]) -> None:
        """Give all queues of the virtual host in use a policy."""
        self._evaluate(
            f'ok = rabbit_policy:parse_set(<<"{self._host or "/"}">>, <<"all">>, <<".*">>, '
            f'<<{json.dumps(json.dumps(definition))}>>, "0", <<"queues">>, <<"tests">>)'
        )

    def channels(self, user: str) -> int:
        """Return how many channels a user has open on this node."""
        found = (
            f'length([I || I <- rabbit_channel:info_local([user]), I =:= [{{user, <<"{user}">>}}]])'
        )
        return int(self._evaluate(found).strip("{ok, }\n"))

    def drain(self) -> None:
        """Close the connections of this node, and move the leaders of its queues until its restart."""
        self._evaluate("ok = rabbit_maintenance:drain()")

    def permit(self, user: str, *, configure: str, write: str, read: str) -> str:
        """Let a user do what these patterns allow; return the user's URL. A new one is made."""
        rights = ", ".join(f'<<"{pattern}">>' for pattern in (configure, write, read, "tests"))
        backend = "rabbit_auth_backend_internal"
        self._evaluate(
            f'{backend}:exists(<<"{user}">>) orelse '
            f'{backend}:add_user(<<"{user}">>, <<"{PASSWORD}">>, <<"tests">>), '
            f'{backend}:set_permissions(<<"{user}">>, <<"/">>, {rights})'
        )
        return self.url.replace("flow:", f"{user}:")

    @contextmanager
    def administrator(self, user: str) -> Iterator[str]:
        """Add an administrator of the virtual host in use for a `with` block; yield its URL."""
        backend, name = "rabbit_auth_backend_internal", f'<<"{user}">>'
        self._evaluate(
            f'{backend}:add_user({name}, <<"{PASSWORD}">>, <<"tests">>), '
            f'{backend}:set_tags({name}, [administrator], <<"tests">>), '
            f'{backend}:set_permissions({name}, <<"{self._host or "/"}">>, '
            '<<".*">>, <<".*">>, <<".*">>, <<"tests">>)'
        )
        try:
            yield self.url.replace("flow:", f"{user}:")
        finally:
            self._evaluate(f'{backend}:delete_user({name}, <<"tests">>)')

    @contextmanager
    def tls(self, authority: Path, certificate: Path, key: Path) -> Iterator[int]:
        """Open a port that requires TLS and a client certificate for a `with` block; yield it."""
        files = {"cacertfile": authority, "certfile": certificate, "keyfile": key}
        options = ["{verify, verify_peer}", "{fail_if_no_peer_cert, true}"]
        for name, file in files.items():
            copy = shutil.copy(file, self.folder)
            shutil.chown(copy, self.folder.owner())
            options.append(f'{{{name}, "{copy}"}}')
        port = free_port()
        place = f'{{"127.0.0.1", {port}}}'
        self._evaluate(
            "application:ensure_all_started(ssl), ssl:clear_pem_cache(), "  # the names of files repeat
            f"ok = rabbit_networking:start_ssl_listener({place}, [{', '.join(options)}], 2)"
        )
        try:
            yield port
        finally:
            self._evaluate(f"rabbit_networking:stop_tcp_listener({place})")

    def disconnect(self, user: str) -> None:
        """Close all connections of a user."""
        self._evaluate(f'rabbit_networking:close_all_user_connections(<<"{user}">>, "tests")')

    def connections(self, user: str) -> dict[str, str]:
        """Return the name that the client has given to each connection of a user, by its addresses."""
        found = self._evaluate(
            '[binary_to_list(iolist_to_binary([proplists:get_value(name, I), "=", N])) '
            "|| I <- rabbit_networking:connection_info_all([name, user, client_properties]), "
            f'proplists:get_value(user, I) =:= <<"{user}">>, '
            '{<<"connection_name">>, _, N} <- proplists:get_value(client_properties, I)]'
        )
        return dict(re.findall(r'"([^"=]+)=([^"]+)"', found))

    def manage(self) -> str:
        """Enable the management plugin, which costs time, and return the URL of its API."""
        if not self._is_managed:
            self._evaluate("rabbit:await_startup()")  # its port opens before it accepts plugins
            self._plug("rabbitmq_management")
            self._is_managed = True
        self._wait_open(self._management, timeout=60.0)  # the node may have been restarted
        return f"http://127.0.0.1:{self._management}"

    def unmanage(self) -> None:
        """Disable the management plugin again."""
        self._is_managed = False
        self._plug()

    def _plug(self, *plugins: str) -> None:
        file = self.folder / "enabled_plugins"
        file.write_text(f"[{','.join(plugins)}].\n")
        for attempts_left in (2, 1, 0):
            try:
                self._evaluate(f'rabbit_plugins:ensure("{file}")')
            except AssertionError as error:
                # The plugin's statistics can fail on the connection of erl_call while that is set up.
                if not attempts_left or "dist_info" not in str(error):
                    raise
            else:
                return

    def _call(self, words: str) -> str:
        """Call a function of the node, and return its answer; rabbitmqctl would take seconds of work."""
        return self._erl_call("-a", words)

    def _evaluate(self, expression: str) -> str:
        """Have the node evaluate an expression of Erlang and return the value."""
        return self._erl_call("-e", expected=f"{expression}.\n")

    def _erl_call(self, *arguments: str, expected: str = "") -> str:
        done = subprocess.run(
            ["erl_call", "-sname", self._node, "-c", _COOKIE, *arguments],
            env=self._environment(),
            cwd=self.folder,
            capture_output=True,
            text=True,
            input=expected,
            timeout=180,
            check=False,
            **self._as,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert not done.stdout.startswith("{error"), done.stdout
        return done.stdout

    def log(self) -> str:
        """Return what the node wrote, for the message of a failed test."""
        files = [*sorted((self.folder / "log").glob("*.log")), self.folder / "beam.out"]
        return "\n".join(
            file.read_text(errors="replace")[-4000:] for file in files if file.exists()
        )

    def close(self) -> None:
        """End the node and its epmd and remove the folder."""
        assert self._guardian.stdin is not None
        self._guardian.stdin.close()
        self._guardian.wait(120)
        for process in (self._beam, self._names):
            if process is not None:
                process.wait(120)

    def _spawn(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.folder / f"{name}.out").open("ab") as out:
            process = subprocess.Popen(
                command,
                env=self._environment(),
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
                **self._as,
            )
        (self.folder / f"{name}.pid").write_text(str(process.pid))
        return process

    def _forget(self, name: str) -> None:
        (self.folder / f"{name}.pid").unlink()

    def _wait_open(self, port: int, timeout: float) -> None:
        deadline, pause = time.monotonic() + timeout, Event()
        while time.monotonic() < deadline:
            assert self._beam is not None
            assert self._beam.poll() is None, f"RabbitMQ ended by itself\n{self.log()}"
            try:
                socket.create_connection(("127.0.0.1", port), 10).close()
            except OSError:
                pause.wait(0.05)
            else:
                return
        raise AssertionError(f"RabbitMQ did not open port {port} in {timeout} s\n{self.log()}")

    def _environment(self) -> dict[str, str]:
        folder = str(self.folder)
        return {
            "PATH": self._path,
            "LANG": "C.UTF-8",
            "HOME": folder,
            "RABBITMQ_SCRIPTS_DIR": f"{folder}/home/sbin",
            # Makes the start script become the node itself, so that the pid is the node's.
            "NOTIFY_SOCKET": f"{folder}/nobody-listens",
            "ERL_EPMD_PORT": str(self._epmd),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "RABBITMQ_NODENAME": self._node,
            "RABBITMQ_DIST_PORT": str(self._dist),
            "RABBITMQ_MNESIA_BASE": f"{folder}/data",
            "RABBITMQ_LOG_BASE": f"{folder}/log",
            "RABBITMQ_CONFIG_FILE": f"{folder}/rabbitmq.conf",
            "RABBITMQ_CONF_ENV_FILE": "/dev/null",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{folder}/enabled_plugins",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": f"+S 2:2 {_LOOPBACK}",
        }

    def _write_files(self) -> None:
        (self.folder / "rabbitmq.conf").write_text(
            f"listeners.tcp.1 = {self._address}:{self.port}\n"
            f"default_user = flow\ndefault_pass = {PASSWORD}\n"
            f"management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {self._management}\n"
            "loopback_users = none\n"
            "cluster_name = flowctl-tests\n"
            "raft.wal_max_size_bytes = 64000000\n"
            "disk_free_limit.absolute = 50MB\n"
            "vm_memory_high_watermark.absolute = 1GB\n"
            "log.file.level = warning\n" + self._cluster_settings() + self._settings
        )
        (self.folder / "enabled_plugins").write_text("[].\n")
        cookie = self.folder / ".erlang.cookie"
        cookie.write_text(_COOKIE)
        cookie.chmod(0o400)
        for name in ("data", "log"):
            (self.folder / name).mkdir()
        self._write_home()
        if self._as:
            for path in (self.folder, *self.folder.iterdir()):
                shutil.chown(path, "rabbitmq", "rabbitmq")

    def _cluster_settings(self) -> str:
        if self._seed is None:
            return ""
        # Release 4 joins only if the list includes the node itself.
        return (
            "cluster_formation.peer_discovery_backend = classic_config\n"
            f"cluster_formation.classic_config.nodes.1 = {self._seed._node}\n"
            f"cluster_formation.classic_config.nodes.2 = {self._node}\n"
        )

    def _write_home(self) -> None:
        """Make an installation without most plugins: Erlang looks for each module in all their folders."""
        installed = (self._scripts / "rabbitmq-server").resolve().parents[1]
        home = self.folder / "home"
        shutil.copytree(installed / "sbin", home / "sbin")
        (home / "escript").symlink_to(installed / "escript")
        (home / "plugins").mkdir()
        for plugin in (installed / "plugins").iterdir():
            name = plugin.name.partition("-")[0]
            if name in _PLUGINS or not name.startswith("rabbitmq_"):
                (home / "plugins" / plugin.name).symlink_to(plugin)
