"""Lets commands that change the same hosts take turns, also from different machines.

A command locks a file on each of its hosts, for as long as an SSH session lasts. So the lock ends
with the command, however that ends, and needs no database. A command that finds one host busy
releases all others before it waits, so that two commands never wait for each other.
"""

import subprocess
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import duration, one_line, printable
from flowctl.errors import TimedOut
from flowctl.features.hosts.rules.host_install import ROOT_PATH, USER_PATH
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.ssh import Shell
from flowctl.model.ids import new_id
from flowctl.services.control import current_user
lazy from flowctl.features.hosts.services import host_access, host_install

TURN_TIMEOUT = 3600.0
"""Seconds for which a command waits for its turn."""
SILENCE = 120
"""Seconds after which a host ends the lock of a machine that has vanished."""
_SIGN_OF_LIFE = 15.0
_PAUSES = Backoff(1.0, 8.0)
_ANSWER = "flowctl-turn"
_LOCK = f"""
if [ "$(id -u)" = 0 ]; then
    folder=/run/flowctl-locks path=${{1:-{ROOT_PATH}}}
else
    folder=$HOME/.cache/flowctl-locks path=${{1:-"{USER_PATH}"}}
fi
case $path in "~" | "~/"*) path=$HOME${{path#?}} ;; esac
file=$folder/$(readlink -m -- "$path" | cksum | cut -d ' ' -f 1)
umask 077
command -v flock >/dev/null && mkdir -p "$folder" && exec 9>>"$file" || exit
flock -n 9 || {{ printf '\\n{_ANSWER} busy %s\\n' "$(cat "$file")"; exit; }}
printf '%s\\n' "$2" >"$file"
printf '\\n{_ANSWER} locked\\n'
while [ -n "$(timeout "$3" head -c 1 9>&-)" ]; do :; done
: >"$file"
"""
"""Takes the installation folder, the holder and `SILENCE`; locks while input arrives."""


class HostLock:
    """The lock of the installation on a connected host."""

    def __init__(self, shell: Shell, path: str, holder: str) -> None:
        self._shell = shell
        self._command = ["sh", "-c", _LOCK, "sh", path, holder, str(SILENCE)]
        self._holder = holder
        self._session: subprocess.Popen[bytes] | None = None
        self._released = threading.Event()

    def acquire(self) -> str:
        """Try to lock; return who holds the lock instead, or nothing if the command may go on."""
        session = self._session = self._shell.start(self._command)
        assert session.stdout is not None

        # Start-up files of the shell may print something first.
        lines = (line.decode(errors="replace").strip() for line in session.stdout)
        answer = next((line for line in lines if line.startswith(f"{_ANSWER} ")), "")
        state, _, holder = answer.removeprefix(f"{_ANSWER} ").partition(" ")

        if state == "locked":
            self._released = threading.Event()
            arguments = (session, self._released)
            threading.Thread(target=_keep_alive, args=arguments, daemon=True).start()
            return ""

        self.release()
        if state != "busy":
            self._shell.report("warning: cannot lock it; run no other `flowctl host` for it now")
            return ""
        # The command may have two names for this host.
        return "" if holder == self._holder else holder or "another command"

    def release(self) -> None:
        """End the lock, if it is held."""
        session = self._session
        self._session = None
        self._released.set()
        if session is None:
            return
        try:
            session.communicate(timeout=5.0)
        except subprocess.TimeoutExpired:  # the connection hangs; the host will end the lock
            session.kill()
            session.wait()


def _keep_alive(session: subprocess.Popen[bytes], released: threading.Event) -> None:
    assert session.stdin is not None
    with suppress(OSError, ValueError):  # the session has ended
        while not released.wait(_SIGN_OF_LIFE):
            session.stdin.write(b".")


@contextmanager
def take_turn(
    hosts: Iterable[HostAddress], command: str, report: Callable[[str, str], None]
) -> Iterator[None]:
    """Wait until no other command changes these hosts, and keep others waiting in a `with` block.

    Hosts that cannot be entered are omitted; the command itself reports them.

    Raises:
        TimedOut: another command has not ended in time.
    """
    holder = f"`flowctl host {command}` of {current_user()} [{new_id()[-6:]}]"
    locks: dict[HostAddress, HostLock] = {}
    with ExitStack() as stack:

        def connect(host: HostAddress) -> None:
            shell = stack.enter_context(host_access.connect(host, partial(report, host.name)))
            locks[host] = HostLock(shell, host.path, holder)
            stack.callback(locks[host].release)

        _on_each({host.name: host for host in hosts}.values(), connect)
        acquire_all(locks, report)
        yield


def acquire_all(locks: Mapping[HostAddress, HostLock], report: Callable[[str, str], None]) -> None:
    """Wait until all these locks are held.

    Raises:
        TimedOut: another command has not ended in time.
    """
    holders: dict[str, str] = {}

    def acquire(host: HostAddress) -> None:
        holders[host.name] = locks[host].acquire()

    awaited = ""
    for _ in poll(_PAUSES, timeout=TURN_TIMEOUT, jitter=0.5):
        _on_each(locks, acquire)
        busy = sorted(name for name, holder in holders.items() if holder)
        if not busy:
            return
        for lock in locks.values():
            lock.release()
        holder = one_line(printable(holders[busy[0]]), 200)
        if holder != awaited:
            report(busy[0], f"waiting for {holder}")
        awaited = holder
    raise TimedOut(
        f"{awaited} has not ended within {duration(TURN_TIMEOUT)}; nothing was changed",
        remedy="end that command, which may be waiting for a confirmation",
    )


def _on_each(hosts: Iterable[HostAddress], act: Callable[[HostAddress], None]) -> None:
    """Run a step on all hosts at once; it is omitted where it fails."""

    def one(host: HostAddress) -> HostOutcome:
        act(host)
        return HostOutcome(host.name, "done")

    host_install.on_each(list(hosts), one, lambda _name, _line: None)
