"""Real `flowctl` processes that start in milliseconds: each is forked from one that has imported everything.

`run` runs a command to its end. `flowctl()` returns the words that start the program, in place of
`python -m flowctl`: they run a small client, which passes its streams, directory and environment to a
server of this test process, and ends as the forked command does. `start_daemon` starts an agent or a
scheduler. Where Python itself would read the environment differently, a new Python is started.
"""

import atexit
import contextlib
import ctypes
import functools
import gc
import os
import pkgutil
import runpy
import select
import selectors
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import weakref
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from importlib import import_module, reload
from pathlib import Path
from typing import IO, Any, NoReturn

from agentd.system import linux
from flowctl.__main__ import main
from flowctl.base import failpoints

ROOT = Path(__file__).parents[2]
OWN = ("LANG", "LC_ALL", "LC_CTYPE", "PYTHONIOENCODING", "PYTHONUTF8")
"""Variables that are read when Python starts."""
OWN_OF_DAEMONS = (*OWN, "PYTHONPATH")
RUN_MODULE = "--run-module"
"""As the first word: run the module of the next word in place of the command line."""
DAEMON = "--daemon"
"""As the first word: become the daemon that the next word names."""
_ROOM = " " * 32_768
"""The server gets this as an argument and as a variable, so that a daemon can show its own in /proc."""
CLIENT = r"""
import os, signal, sys
from _socket import AF_UNIX, SCM_RIGHTS, SOCK_SEQPACKET, SOL_SOCKET, socket
link = socket(AF_UNIX, SOCK_SEQPACKET)
link.connect("\0" + sys.argv[1])
words = [os.fsencode(word) for word in (os.getcwd(), str(len(sys.argv) - 2), *sys.argv[2:])]
lines = [name + b"=" + value for name, value in os.environb.items()]
with open(os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR), "wb+") as request:
    request.write(b"\0".join(words + lines))
    request.flush()
    numbers = b"".join(number.to_bytes(4, sys.byteorder) for number in (0, 1, 2, request.fileno()))
    link.sendmsg([b"run"], [(SOL_SOCKET, SCM_RIGHTS, numbers)])
answer = link.recv(16)
if answer == b"yourself":
    os.execv(sys.executable, [sys.executable, "-m", "flowctl", *sys.argv[2:]])
status = int(answer or b"255")
if status < 0:
    signal.signal(-status, signal.SIG_DFL)
    os.kill(os.getpid(), -status)
os._exit(status)
"""


def run(
    words: Sequence[str],
    *,
    env: Mapping[str, str],
    stdin: str = "",
    cwd: Path | None = None,
    timeout: float,
) -> subprocess.CompletedProcess[str]:
    """Run a command as `subprocess.run` does, and capture what it writes."""
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(_memory_file(text)) for text in (stdin, "", "")]
        link = stack.enter_context(_request(words, env, streams, cwd, timeout))
        try:
            answer = link.recv(16)
        except TimeoutError:  # closing the link kills the command
            raise subprocess.TimeoutExpired(["flowctl", *words], timeout) from None
        if answer == b"yourself":
            return subprocess.run(
                [sys.executable, "-m", "flowctl", *words], env=env, input=stdin, cwd=cwd,
                capture_output=True, text=True, timeout=timeout, check=False,
            )  # fmt: skip
        for stream in streams[1:3]:
            stream.seek(0)
        out, err = (stream.read() for stream in streams[1:3])
    return subprocess.CompletedProcess(["flowctl", *words], int(answer or b"255"), out, err)


class ForkedDaemon:
    """A daemon that the server has forked, with the methods of `subprocess.Popen` that tests use."""

    def __init__(self, link: socket.socket, pid: int, pidfd: int) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._link, self._pidfd = link, pidfd
        self._lock = threading.Lock()

        # In a cycle of references, the socket would be finalized before a `__del__`, and warn.
        weakref.finalize(self, link.close).atexit = False
        weakref.finalize(self, os.close, pidfd).atexit = False

    def poll(self) -> int | None:
        with self._lock:
            if self.returncode is None and _is_readable(self._link.fileno(), 0):
                self.returncode = int(self._link.recv(16) or b"255")
            return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if not _is_readable(self._link.fileno(), timeout):
            raise subprocess.TimeoutExpired(f"daemon {self.pid}", timeout or 0)
        status = self.poll()
        assert status is not None
        return status

    def send_signal(self, number: int) -> None:
        with suppress(ProcessLookupError):
            linux.pidfd_send_signal(self._pidfd, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


DaemonProcess = ForkedDaemon | subprocess.Popen[bytes]


def start_daemon(command: Sequence[str], env: Mapping[str, str], log: IO[bytes]) -> DaemonProcess:
    """Start `python -m agentd ...` or `python -m schedulerd ...` in a session of its own."""
    assert list(command[:2]) == [sys.executable, "-m"], command
    with open(os.devnull) as nothing:  # noqa: PTH123
        link = _request([DAEMON, *command[2:]], env, [nothing, log, log], None, None)
    answer, pidfds, _, _ = socket.recv_fds(link, 16, 1, socket.MSG_CMSG_CLOEXEC)
    if pidfds:
        return ForkedDaemon(link, int(answer), pidfds[0])
    link.close()
    return start_cold(command, env, log)


def start_cold(command: Sequence[str], env: Mapping[str, str], log: IO[bytes]) -> DaemonProcess:
    """Start any program as a daemon, in a session of its own."""
    return subprocess.Popen(
        command, env=env, stdout=log, stderr=log, stdin=subprocess.DEVNULL, start_new_session=True
    )


def _is_readable(descriptor: int, timeout: float | None) -> bool:
    poller = select.poll()
    poller.register(descriptor, select.POLLIN)
    return bool(poller.poll(None if timeout is None else timeout * 1000))


def _memory_file(text: str) -> IO[str]:
    file = open(linux.memfd_create("stream"), "w+")  # noqa: PTH123, SIM115
    file.buffer.write(os.fsencode(text))
    file.seek(0)
    return file


def _request(
    words: Sequence[str],
    env: Mapping[str, str],
    streams: Sequence[IO[Any]],
    cwd: Path | None,
    timeout: float | None,
) -> socket.socket:
    """Send a request to the server; closing the returned link kills the process."""
    settings = [f"{name}={value}" for name, value in env.items()]
    text = "\0".join([os.fspath(cwd or Path.cwd()), str(len(words)), *words, *settings])
    link = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    link.settimeout(timeout)
    link.connect(f"\0{flowctl()[-1]}")
    with _memory_file(text) as request:
        socket.send_fds(link, [b"run"], [stream.fileno() for stream in (*streams, request)])
    return link


@functools.cache
def flowctl() -> tuple[str, ...]:
    """Return the words that start `flowctl`; the first call starts the server."""
    name = f"flowctl-{os.getpid()}-{time.monotonic_ns()}"
    command = [sys.executable, "-m", "tests.support.warm_cli", name, _ROOM]
    # A cluster ends every process that was started with its home.
    kept = {
        key: value
        for key, value in os.environ.items()
        if key != "TMPDIR" and not key.startswith("FLOWCTL_")
    }
    server = subprocess.Popen(
        command, cwd=ROOT, env=kept | {"ROOM": _ROOM}, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        start_new_session=True,
    )  # fmt: skip
    assert server.stdout is not None
    assert server.stdout.readline() == b"ready\n"
    atexit.register(_stop, server)
    return sys.executable, "-I", "-S", "-c", CLIENT, name


def _stop(server: subprocess.Popen[bytes]) -> None:
    """Close the stdin of a server, which ends it; the kernel does so if this process is killed."""
    server.communicate()


class Server:
    """Forks a process for each request, and reports how it ended."""

    def __init__(self, name: str) -> None:
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._listener.bind(f"\0{name}")
        self._listener.listen(64)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._listener, selectors.EVENT_READ, self._accept)
        self._selector.register(sys.stdin, selectors.EVENT_READ, lambda: os._exit(0))
        self._is_command = False

    def serve(self) -> None:
        """Serve requests; return only in the processes that are to run a command."""
        while not self._is_command:
            # One at a time: handling an event may close what the next one is about.
            key, _ = self._selector.select()[0]
            key.data()

    def _accept(self) -> None:
        link, _ = self._listener.accept()
        _, streams, _, _ = socket.recv_fds(link, 16, 4)
        if len(streams) < 4:  # the client was killed
            link.close()
            return
        with os.fdopen(streams.pop(), "rb") as request:
            request.seek(0)
            folder, count, *words = request.read().split(b"\0")
        environment = dict(line.split(b"=", 1) for line in words[int(count) :])
        is_daemon = words[:1] == [DAEMON.encode()]
        names = map(os.fsencode, OWN_OF_DAEMONS if is_daemon else OWN)
        if any(environment.get(name) != os.environb.get(name) for name in names):
            link.send(b"yourself")
            link.close()
        elif pid := os.fork():
            ended = linux.pidfd_open(pid)
            if is_daemon:
                socket.send_fds(link, [str(pid).encode()], [ended])
            self._watch(pid, ended, link)
        else:
            self._is_command = True
            link.close()
            for key in list(self._selector.get_map().values()):
                if key.fd > 2:
                    os.close(key.fd)
            self._selector.close()
            _become(streams, folder, environment, words[: int(count)])
            return
        for number in streams:
            os.close(number)

    def _watch(self, pid: int, ended: int, link: socket.socket) -> None:
        """Report the end of a command to its client; a client that is killed ends its command."""

        def report() -> None:
            status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
            if link.fileno() in self._selector.get_map():
                self._selector.unregister(link)
                with contextlib.suppress(OSError):
                    link.send(str(status).encode())
            link.close()
            self._selector.unregister(ended)
            os.close(ended)

        def end() -> None:
            self._selector.unregister(link)
            linux.pidfd_send_signal(ended, signal.SIGKILL)

        self._selector.register(ended, selectors.EVENT_READ, report)
        self._selector.register(link, selectors.EVENT_READ, end)


def _become(
    streams: Sequence[int], folder: bytes, environment: dict[bytes, bytes], words: Sequence[bytes]
) -> None:
    """Give this process the streams, directory, environment and arguments of a command."""
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    os.chdir(folder)
    os.environb.clear()
    os.environb.update(environment)
    time.tzset()
    reload(failpoints)  # it reads its variable at the import
    sys.path[0] = str(Path.cwd())
    sys.argv = ["flowctl", *map(os.fsdecode, words)]


def _run_daemon(module: str, options: Sequence[str]) -> NoReturn:
    """Run a daemon, with the arguments and variables in /proc that a new Python would have."""
    os.setsid()
    sys.argv = [module, *options]
    arguments = [os.fsencode(word) for word in (sys.executable, "-m", module, *options)]
    variables = [name + b"=" + value for name, value in os.environb.items()]
    addresses = Path("/proc/self/stat").read_text().rpartition(")")[2].split()[45:49]
    for words, (start, end) in (
        (arguments, map(int, addresses[:2])),
        (variables, map(int, addresses[2:])),
    ):
        text = b"\0".join(words)
        assert len(text) < end - start
        ctypes.memmove(start, text.ljust(end - start, b"\0"), end - start)
    sys.exit(import_module(f"{module}.__main__").main())


def leave(run: Callable[[], object]) -> NoReturn:
    """End this process as Python does after `run`, but do not take apart all that was imported."""
    status: object = 0
    try:
        run()
    except SystemExit as end:
        status = end.code
    except BaseException:  # noqa: BLE001 - as the interpreter
        traceback.print_exc()
        status = 1
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    os._exit(status if isinstance(status, int) else 0 if status is None else 1)


def _build_commands() -> None:
    """Build all commands from their functions; each process would build those that it runs."""
    import typer

    from flowctl.cli.app import COMMANDS, app

    typer.main.get_command = functools.cache(typer.main.get_command)
    typer.main.get_command(app)
    for place in COMMANDS.values():
        module, _, attribute = place.module.partition(":")
        typer.main.get_command(getattr(import_module(module), attribute or "app"))


def _read_all_tables() -> None:
    """Read from a database: the first time, SQL is generated and types are analysed."""
    from flowctl.model.calls.call_queries import CallFilter
    from flowctl.state.store import open_store
    from tests.support import stores

    with (
        tempfile.TemporaryDirectory() as folder,
        contextlib.closing(open_store(f"sqlite:///{folder}/state.db")) as store,
    ):
        store.migrate()
        stores.apply(store, stores.shop())
        store.traffic.calls.page(CallFilter())
        flows, fleet = store.flows, store.fleet
        for read in (flows.networks, flows.processors, flows.sockets, flows.plugs, fleet.agents):
            read()
        fleet.deployments()
        fleet.workers()
    tempfile.tempdir = None  # each command finds its own by its environment


def serve(name: str) -> None:
    """Import everything, then serve; return only in the processes that are to run a command."""
    import flowctl as package

    unused = ("flowctl.tui", "flowctl.django", "flowctl.portable.django")
    for module in pkgutil.walk_packages(package.__path__, "flowctl."):
        is_view = "views" in module.name.split(".")
        if not (module.name.startswith(unused) or is_view or module.name.endswith("__main__")):
            with suppress(ModuleNotFoundError):  # the benchmark lacks optional packages
                import_module(module.name)
    for daemon in ("agentd", "schedulerd"):
        import_module(f"{daemon}.__main__")
    for lazy in ("tabulate", "typer._click.decorators"):  # most commands import them later
        import_module(lazy)
    _build_commands()
    _read_all_tables()
    server = Server(name)
    gc.collect()
    gc.freeze()
    print("ready", flush=True)
    server.serve()


if __name__ == "__main__":
    serve(sys.argv[1])
    if sys.argv[1:2] == [RUN_MODULE]:
        leave(functools.partial(runpy.run_module, sys.argv[2], run_name="__main__"))
    if sys.argv[1:2] == [DAEMON]:
        leave(functools.partial(_run_daemon, sys.argv[2], sys.argv[3:]))
    leave(main)
