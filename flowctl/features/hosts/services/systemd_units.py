"""Installs, inspects and removes the systemd units of the daemons."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from flowctl.base import decoding
from flowctl.base.config import credentials, toml_source
from flowctl.base.system.users import find_account, is_root
from flowctl.errors import Denied, InvalidInput, Refused
from flowctl.features.hosts.rules.automatic_backups import FORMER_TIME, TIME, TIMER
from flowctl.features.hosts.services import daemon_users
from flowctl.services.daemons.distribution import REINSTALL
from flowctl.services.daemons.local_daemons import message_of
lazy from flowctl.features.hosts.services import subordinate_ids

PROGRAMS = ("agentd", "schedulerd")
PODMAN = "podman"
SERVICES = (*PROGRAMS, "api", PODMAN)
"""The HTTP API, and podman for the containers of the agent, are installed only on request."""
_PODMAN_FILES: dict[str, str] = {
    "flowctl-podman.socket": "flowctl-podman.socket",
    "flowctl-podman.service": "flowctl-podman.service",
    "flowctl-agentd.service.d/podman.conf": "flowctl-podman.conf",
}
"""The files of this service below `TARGET`, with their names in this installation."""
SHUTDOWN = "flowctl-shutdown.service"
"""The unit that all daemons share: at a shutdown, it keeps the servers until they have ended."""
TARGET = Path("/etc/systemd/system")
CONFIG = Path("/etc/flowctl/config.toml")
USER = daemon_users.OF_AGENT
HIDDEN = (Path("/root"), Path("/home"), Path("/run/user"))
"""What ProtectHome= of the units hides from the daemons."""
_FIRST_RELEASES = {"DelegateSubgroup": 254}
"""The keys that only newer releases of systemd know."""
_HIDING = ":"
"""Before a command, it only tells systemd to expand no variables."""
_NOT_STARTED = ("failed", "activating")
"""States of a unit whose start has failed; it is `activating` while systemd waits to try again."""


class Unit(Struct, frozen=True, kw_only=True):
    """A unit as systemd sees it."""

    name: str
    installed: bool
    enabled: str
    active: str
    sentence: str
    """The status text that the daemon sent to systemd."""
    pid: int = 0


class _JournalEntry(Struct, frozen=True, rename={"pid": "_PID", "message": "MESSAGE"}):
    pid: str = ""
    message: str | list[int] = ""
    """A list of bytes if it is not printable text."""


def unit_name(program: str) -> str:
    """Return the name of the unit that starts a daemon; podman is started by its socket.

    Raises:
        InvalidInput: there is no such daemon.
    """
    if program not in SERVICES:
        raise InvalidInput(f'unknown daemon "{program}"', remedy="one of " + ", ".join(SERVICES))
    return f"flowctl-{program}.{'socket' if program == PODMAN else 'service'}"


def files_of(program: str) -> dict[str, str]:
    """Return the path of each file of a daemon below `TARGET`, with its name in the package."""
    unit = unit_name(program)
    return _PODMAN_FILES if program == PODMAN else {unit: unit}


def find_file(name: str) -> Path:
    """Return a file of a daemon in this installation.

    Raises:
        Refused: it is missing.
    """
    places = (Path(sys.prefix) / "share/flowctl/systemd", Path(__file__).parents[4] / "systemd")
    source = next((place / name for place in places if (place / name).exists()), None)
    if source is None:
        raise Refused(f"{name} is not part of this installation", remedy=REINSTALL)
    return source


def texts_of(
    program: str, options: Sequence[str] | None = None, *, root: Path = Path("/")
) -> dict[str, str]:
    """Return the files of a daemon, with the path of the program as it is installed here.

    They name the servers that the machine below `root` is configured with: the daemon refuses to
    start without them. Without `options`, the daemon keeps those of its installed unit.

    Raises:
        Refused: the program or its unit is not installed.
    """
    return {
        target: "".join(
            f"{_adapt_line(program, line, options, root)}\n"
            for line in find_file(name).read_text().splitlines()
            if not _is_unknown(line, root)
        )
        for target, name in files_of(program).items()
    }


def _is_unknown(line: str, root: Path) -> bool:
    """Return whether the systemd of this machine would complain of a line at each reload."""
    first = _FIRST_RELEASES.get(line.partition("=")[0])
    if first is None or root != Path("/") or not shutil.which("systemctl"):
        return False
    shown = subprocess.run(["systemctl", "--version"], capture_output=True, text=True, check=False)
    release = re.match(r"systemd (\d+)", shown.stdout)
    return release is not None and int(release[1]) < first


def _adapt_line(program: str, line: str, options: Sequence[str] | None, root: Path) -> str:
    key, equals, value = line.partition("=")
    if key == "ExecStart" and equals:
        command, *unit_arguments = value.split()
        arguments = " ".join([*unit_arguments, *(options or ())])
        if options is None and program != PODMAN:
            arguments = installed_command(program, root).partition(" ")[2] or arguments
        return f"ExecStart={_program(Path(command).name)} {arguments}".rstrip()
    if key == "LoadCredential":
        name = value.partition(":")[0]
        if name.endswith(credentials.SECRET_KEYS):
            return f"{key}={name}:{daemon_users.keys_file(program, root)}"
        return f"{key}={name}:{credentials.file_for(program, name.partition('.')[2], root)}"
    if line == f"Environment={credentials.REQUIRED}=":
        return line + ",".join(configured_servers(program, root))
    return _with_user(program, line, root)


def _with_user(program: str, line: str, root: Path) -> str:
    """Return a line for a daemon that may have to share the user and the folders of the agent."""
    own = daemon_users.USERS.get(program)
    is_mode = line.startswith(("StateDirectoryMode=", "CacheDirectoryMode="))
    if not own or not (own in line or is_mode) or daemon_users.user_of(program, root) == own:
        return line
    return line.replace(own, USER).replace("=0700", "=0711")


def installed_command(program: str, root: Path = Path("/")) -> str:
    """Return the command line in the installed unit of a daemon; empty if there is none."""
    try:
        text = (root / TARGET.relative_to("/") / unit_name(program)).read_text()
    except OSError:
        return ""
    lines = text.replace("\\\n", " ").splitlines()
    commands = [line.partition("=")[2].strip() for line in lines if line.startswith("ExecStart=")]
    return commands[-1].removeprefix(_HIDING) if commands else ""


def hide_command(program: str) -> None:
    """Keep releases up to 0.9.0 from taking over a daemon's unit, until it is written again."""
    file = TARGET / unit_name(program)
    file.write_text(re.sub(r"(?m)^ExecStart=/", f"ExecStart={_HIDING}/", file.read_text()))


def configured_servers(program: str, root: Path) -> tuple[str, ...]:
    """Return which servers a daemon of a machine is configured with, as root sees it.

    Raises:
        Misconfigured: the configuration file cannot be used.
    """
    config = root / CONFIG.relative_to("/")
    # Printing a unit must work without permission to read that file or directory.
    document = toml_source.read(config).document if os.access(config, os.R_OK) else {}
    return tuple(
        name
        for name in credentials.SERVERS
        if (root / credentials.file_for(program, name, root).relative_to("/")).exists()
        or document.get(name)
        or document.get("context")
    )


def _program(program: str) -> str:
    beside = Path(sys.executable).parent / program
    path = str(beside) if beside.exists() else shutil.which(program)
    if not path:
        remedy = "install it with the packages of this host" if program == PODMAN else REINSTALL
        raise Refused(f"{program} is not installed", remedy=remedy)
    return path


def install(
    programs: Sequence[str],
    *,
    root: Path = Path("/"),
    enable: bool = True,
    options: Sequence[str] | None = None,
    restarts: bool = False,
) -> list[Path]:
    """Write the units, and with `enable` start them now and at every boot; return the files.

    `options` are additional options of the agent; by default, each daemon keeps those that it has.
    With `restarts`, running daemons are replaced; the workers of an agent keep running.

    Raises:
        Denied: only root may do this.
        Refused: systemd does not run here, or would not find the programs; or a daemon does
            not start.
    """
    texts: dict[str, str] = {}
    for program in programs:
        texts |= texts_of(program, options if program == "agentd" else None, root=root)
    if set(programs) - {PODMAN}:
        texts[SHUTDOWN] = find_file(SHUTDOWN).read_text()

    folder = root / TARGET.relative_to("/")
    if enable and root == Path("/"):
        _check_systemd()
        check_reach(Path(sys.prefix), Path(sys.executable).resolve())
        if PODMAN in programs:
            subordinate_ids.check_tools()

    try:
        for name, text in texts.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
    except PermissionError as error:
        raise Denied(f"cannot write to {folder}", remedy="run it as root") from error

    if enable and root == Path("/"):
        _start(programs, restarts=restarts)

    return [folder / name for name in texts]


def _start(programs: Sequence[str], *, restarts: bool) -> None:
    """Start the units now and at every boot."""
    make_user()
    for program in set(programs).intersection(daemon_users.USERS):
        make_user(daemon_users.user_of(program, Path("/")))
        daemon_users.prepare_files(program)
    if "agentd" in programs:
        reserve_users_of_apps()
        _update_podman_unit()

    # systemd would give a new folder to the user of the daemons.
    if not CONFIG.parent.exists():
        CONFIG.parent.mkdir()
        CONFIG.parent.chmod(0o755)
    if PODMAN in programs:
        subordinate_ids.allocate(USER, run_as_root)
    _systemctl("daemon-reload")
    if PODMAN in programs:
        _restart_agent()
    _systemctl("enable", "--quiet", *map(unit_name, programs))
    _start_with(["restart" if restarts else "start"], programs)


def _update_podman_unit() -> None:
    """Keep the unit of an earlier release from closing the folder that apps must pass."""
    file = TARGET / "flowctl-podman.service"
    if file.exists():
        text = file.read_text()
        file.write_text(text.replace("StateDirectoryMode=0700", "StateDirectoryMode=0711"))


def reserve_users_of_apps() -> None:
    """Give the agent subordinate IDs: podman can run a container only as one of these users."""
    with suppress(Refused, OSError):  # then the agent takes other numbers
        subordinate_ids.allocate(USER, run_as_root)


def _start_with(arguments: Sequence[str], programs: Sequence[str]) -> None:
    """Run a command of systemctl that starts daemons; systemctl does not tell why one failed."""
    try:
        _systemctl(*arguments, *map(unit_name, programs))
    except Refused as error:
        for program in programs:
            unit = unit_name(program)
            if program != PODMAN and _unit(unit).active in _NOT_STARTED:
                raise Refused(
                    f"{program} failed to start: {last_words(program)}",
                    remedy=f"journalctl -u {unit}",
                ) from error
        raise


def _restart_agent() -> None:
    """Restart the agent if it runs: it reads the address of podman only when it starts."""
    unit = unit_name("agentd")
    if (TARGET / unit).exists():
        _systemctl("try-restart", unit)


def check_reach(*places: Path) -> None:
    """Check that the daemons can access the installation.

    Raises:
        Refused: it is in a home directory.
    """
    for place in places:
        if any(place.is_relative_to(home) for home in HIDDEN):
            raise Refused(
                f"{place} is in a home directory, which the daemons cannot access",
                remedy="install flowctl elsewhere: python3 -m venv /opt/flowctl && "
                "/opt/flowctl/bin/pip install '.[postgres]'",
            )


def make_user(name: str = USER) -> None:
    """Create a user for services, by default that of the daemons, unless it exists."""
    if find_account(name) is None:
        run_as_root(
            ["useradd", "--system", "--no-create-home", "--shell", "/usr/sbin/nologin", name]
        )


def uninstall(programs: Sequence[str], *, root: Path = Path("/")) -> list[Path]:
    """Stop and disable the units and remove their files; return those that were there."""
    folder = root / TARGET.relative_to("/")
    files = [folder / name for program in programs for name in files_of(program)]
    others = set(SERVICES) - {PODMAN, *programs}
    if not any((folder / unit_name(program)).exists() for program in others):
        files.append(folder / SHUTDOWN)
    present = [file for file in files if file.exists()]

    if present and root == Path("/"):
        units = [file.name for file in present if file.parent == folder]
        _systemctl("disable", "--quiet", "--now", *units)

    for file in present:
        file.unlink()
        if file.parent != folder:
            with suppress(OSError):  # it contains files of the administrator
                file.parent.rmdir()

    if present and root == Path("/"):
        _systemctl("daemon-reload")
        if folder / unit_name(PODMAN) in present:
            _restart_agent()

    return present


def status() -> list[Unit]:
    """Return the state of the units; without systemd only whether their files exist."""
    return [_unit(unit_name(program)) for program in SERVICES]


def _unit(name: str) -> Unit:
    shown = {}
    if shutil.which("systemctl"):
        completed = subprocess.run(
            ["systemctl", "show", name, "--property=UnitFileState,ActiveState,StatusText,MainPID"],
            capture_output=True,
            text=True,
            check=False,
        )
        shown = dict(line.split("=", 1) for line in completed.stdout.splitlines() if "=" in line)

    return Unit(
        name=name,
        installed=(TARGET / name).exists(),
        enabled=shown.get("UnitFileState", ""),
        active=shown.get("ActiveState", ""),
        sentence=shown.get("StatusText", ""),
        pid=int(shown.get("MainPID") or 0),
    )


def last_words(program: str) -> str:
    """Return the last lines of a daemon in the systemd journal."""
    identifier = "flowctl" if program == "api" else program
    completed = subprocess.run(
        [
            "journalctl",
            "--quiet",
            "--all",
            "--output=json",
            "--lines=2",
            f"SYSLOG_IDENTIFIER={identifier}",
        ],
        capture_output=True,
        check=False,
    )
    return last_words_in(completed.stdout)


def last_words_in(journal: bytes) -> str:
    """Return the messages of the latest process in the JSON output of `journalctl`, as one line."""
    entries = [decoding.decode(line, _JournalEntry) for line in journal.splitlines()]
    texts = [
        entry.message
        if isinstance(entry.message, str)
        else bytes(entry.message).decode(errors="replace")
        for entry in entries
        if entry.pid == entries[-1].pid
    ]
    return " ".join(" ".join(map(message_of, texts)).split()) or "its log is empty"


def update_backup_time(folder: Path = TARGET) -> None:
    """Move the backups from the time of an earlier release; systemd must then reload."""
    file = folder / TIMER
    former = f"OnCalendar={FORMER_TIME}\n"
    if file.exists() and former in (text := file.read_text()):
        file.write_text(text.replace(former, f"OnCalendar={TIME}\n"))


def present() -> bool:
    """Return whether systemd runs on this machine."""
    return bool(shutil.which("systemctl")) and Path("/run/systemd/system").exists()


def _check_systemd() -> None:
    if not present():
        raise Refused("systemd does not run on this machine", remedy="use flowctl up -d")


def _systemctl(*arguments: str) -> None:
    _check_systemd()
    run_as_root(["systemctl", *arguments])


def run_as_root(command: Sequence[str]) -> None:
    """Run a command that changes this machine.

    Raises:
        Denied: this user is not root.
        Refused: it failed.
    """
    if not is_root():
        raise Denied(f"{command[0]} needs root", remedy="run it with sudo")
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Refused(f"{' '.join(command)}: {done.stderr.strip() or done.returncode}")
