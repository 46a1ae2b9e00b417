"""The daemons that `flowctl host` installed on this machine.

These functions run on the host, over SSH.

For root they are systemd services, if systemd is running. Otherwise they are background processes
as with `flowctl up`, which only the next `flowctl host install` restarts.

This code runs from an installed release, so `sys.prefix` is the folder of that release. The parent
of this folder is the installation; `rules/host_install.py` shows the files.
"""

import os
import shutil
import signal
import socket
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import msgspec
from msgspec import Struct

from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.base.config import credentials, passwords
from flowctl.base.config.credentials import SECRET_KEYS, SERVERS, STORE
from flowctl.base.config.settings import Settings, load
from flowctl.base.config.url_files import files_in
from flowctl.base.daemons.workers import running_workers
from flowctl.base.system.files import write_atomically
from flowctl.base.system.processes import command_lines, kill_tree
from flowctl.base.system.users import is_root
from flowctl.errors import Refused
from flowctl.features.hosts.rules import host_install
from flowctl.features.hosts.rules.host_install import HostConfig
from flowctl.features.hosts.services import daemon_users, systemd_units
from flowctl.features.hosts.services.host_logins import HostFiles, PasswordAnswer, PasswordRequest
lazy from flowctl.features.hosts.services import app_users, host_launcher, host_logins
lazy from flowctl.services import waiting
lazy from flowctl.services.daemons import local_daemons

KEPT = tuple(
    Path("/var", place, user)
    for user in (daemon_users.OF_AGENT, *daemon_users.USERS.values())
    for place in ("lib", "cache", "log")
)
"""The directories that the daemons write to under systemd."""
_SERVICE_PASSWORDS = daemon_users.AGENT_DATA / "passwords.json"
_PROGRAMS = (*systemd_units.PROGRAMS, "api")
_NOT_INSTALLED = "flowctl host has installed nothing here"
_OWN_FILES = (
    host_install.CURRENT,
    host_install.CONFIG_FILE,
    host_install.EARLIER_CONFIG_FILE,
    host_install.CERTIFICATES,
)


class Resident(Struct, frozen=True, kw_only=True):
    """The agent of this machine, as JSON for a flowctl that may be of another version."""

    agent: str
    keeper: str
    """`systemd`, or `nobody` for a background process."""
    release: str
    pid: int
    """0 if it is not running."""
    sentence: str
    """Its last status line."""
    is_restarted: bool = msgspec.field(default=False, name="anew")
    """Whether it has just been started."""
    scheduler_error: str = ""
    """The last words of the scheduler, if the host should run one and does not."""
    command: str = ""
    """The path by which users run flowctl there; only known after an activation."""


class InstalledDaemons(Struct, frozen=True, kw_only=True):
    """What decides on the accounts of this machine. It contains passwords."""

    config: HostConfig | None = msgspec.field(name="order")
    added: tuple[str, ...] = ()
    """The daemons that `flowctl service install` or `--api` has added."""
    with_own_files: tuple[str, ...] = ()
    """The daemons to which an administrator has given credential files."""
    has_services: bool = True
    """Without services, only Landlock keeps tasks from the order."""

    def required_config(self) -> HostConfig:
        """Return the configuration.

        Raises:
            Refused: there is none.
        """
        if self.config is None:
            raise Refused(_NOT_INSTALLED, remedy="flowctl host install HOST")
        return self.config

    def needing_accounts(self, config: HostConfig, *, adds_api: bool) -> list[str]:
        """Return the daemons that get an account with a new order."""
        is_configured = {"agentd": True, "schedulerd": config.scheduler, "api": adds_api}
        return [
            program
            for program, is_ordered in is_configured.items()
            if (is_ordered or program in self.added) and program not in self.with_own_files
        ]


class RemovableFiles(Struct, frozen=True, kw_only=True):
    """Files that can be removed after the daemons ended, and files that are not from flowctl."""

    ours: tuple[str, ...]
    others: tuple[str, ...]


def activate(clock: Clock, *, adds_api: bool = False) -> Resident:
    """Activate this release, and run the daemons as configured in its configuration file.

    The HTTP API stays once it is installed.

    Raises:
        Refused: they cannot be started.
    """
    release = Path(sys.prefix).resolve()
    place = release.parent
    content = (release / host_install.CONFIG_FILE).read_bytes()
    config = decoding.decode(content, HostConfig)
    before = _config(place)

    # This file remains after an interrupted activation, so that the next one restarts the daemons.
    begun = release / "begun"
    earlier = (place / host_install.CURRENT).resolve()
    renewed = earlier != release
    changed = before != config or renewed or begun.exists()
    changed |= _install_keys(release / host_install.SECRET_KEYS, place)

    # Write the configuration before the start, so that a failed start can be inspected and
    # repeated.
    begun.touch()
    _hand_on_files(before, config, release, is_renewed=renewed)

    (release / host_install.CONFIG_FILE).replace(place / host_install.CONFIG_FILE)
    _point(place / host_install.CURRENT, release)
    command = host_launcher.add_link(place, is_service=by_systemd())

    if by_systemd():
        if before and before.scheduler and not config.scheduler:
            systemd_units.uninstall(["schedulerd"])
        is_restarted = _start_units(config, _services(config, place), changed=changed)
        if adds_api:
            _add_api()
    else:
        is_restarted = _start_processes(config, place, clock, changed=changed)

    begun.unlink()
    _prune(place, {release, earlier})
    _prune_certificates(
        place, [config, before, read_config(place / host_install.EARLIER_CONFIG_FILE)]
    )

    return msgspec.structs.replace(look(), is_restarted=is_restarted, command=command)


def _hand_on_files(
    before: HostConfig | None, config: HostConfig, release: Path, *, is_renewed: bool
) -> None:
    """Prepare the files that workers, administrators and a new release read."""
    place = release.parent
    if before:
        _pass_on_passwords(before, config, _files(config, place).passwords)
    if by_systemd():
        host_launcher.share_config(release / host_install.CONFIG_FILE)
    if is_renewed:
        file = systemd_units.CONFIG if by_systemd() else _settings(config, place).config
        app_users.write_settings(release, file)


def look() -> Resident:
    """Return the state of the agent on this machine.

    Raises:
        Refused: none was installed.
    """
    release = Path(sys.prefix).resolve()
    config = _required_config(release.parent)

    if by_systemd():
        unit = next(
            unit
            for unit in systemd_units.status()
            if unit.name == systemd_units.unit_name("agentd")
        )
        pid = unit.pid
        sentence = unit.sentence or systemd_units.last_words("agentd")
    else:
        members = local_daemons.recorded_daemons(_settings(config, release.parent).paths)
        agent = next((member for member in members if member.program == "agentd"), None)
        pid = agent.pid if agent and local_daemons.is_alive(agent) else 0
        sentence = local_daemons.last_words(agent) if agent else "it has never been started"

    keeper = "systemd" if by_systemd() else "nobody"
    name = socket.gethostname()
    return Resident(
        agent=name,
        keeper=keeper,
        release=release.name,
        pid=pid,
        sentence=sentence,
        scheduler_error=_scheduler_error(config, release.parent) if config.scheduler else "",
    )


def installed_daemons() -> InstalledDaemons:
    """Return the configuration of this machine, and what an administrator has added to it."""
    place = Path(sys.prefix).resolve().parent
    config = _config(place)
    if not by_systemd():
        return InstalledDaemons(config=config, has_services=False)
    added = set(_services(config, place) if config else ())
    if config and config.scheduler:  # another configuration can remove it
        added.remove("schedulerd")
    with_own_files = [
        program
        for program in _PROGRAMS
        if all(credentials.own_file(program, name).exists() for name in SERVERS)
    ]
    return InstalledDaemons(config=config, added=tuple(added), with_own_files=tuple(with_own_files))


def _scheduler_error(config: HostConfig, place: Path) -> str:
    if by_systemd():
        name = systemd_units.unit_name("schedulerd")
        runs = any(unit.name == name and unit.active == "active" for unit in systemd_units.status())
        return "" if runs else systemd_units.last_words("schedulerd")
    for member in local_daemons.recorded_daemons(_settings(config, place).paths):
        if member.program == "schedulerd":
            return "" if local_daemons.is_alive(member) else local_daemons.last_words(member)
    return "it has never been started"


def change_passwords(request: PasswordRequest) -> PasswordAnswer:
    """Carry out a step of `flowctl host passwd`.

    Raises:
        Refused: nothing was installed, or the step is impossible.
    """
    place = Path(sys.prefix).resolve().parent
    config = _required_config(place)
    try:
        files = replace(_files(config, place), used_logins=_used_logins(config, place))
        answer = host_logins.run(request, files)
        if by_systemd():
            daemon_users.share_passwords()
        return answer
    except OSError as error:
        raise Refused(f"cannot change {error.filename or place}: {error.strerror}") from error


def _used_logins(config: HostConfig, place: Path) -> frozenset[str] | None:
    """Return the logins of the daemons and workers; None if they may have any."""
    if not config.accounts or (place / host_install.EARLIER_CONFIG_FILE).exists():
        return None
    urls = config.all_urls
    if by_systemd():
        programs = _services(config, place)
        files = [credentials.file_for(program, name) for program in programs for name in SERVERS]
        urls = [credentials.read_secret(file) for file in files]
    return frozenset(map(passwords.login_of, urls))


def halt(clock: Clock) -> None:
    """End the daemons and their workers at once: their servers are lost, so no call can end."""
    place = Path(sys.prefix).resolve().parent
    config = _required_config(place)
    if by_systemd():
        units = map(systemd_units.unit_name, _services(config, place))
        systemd_units.run_as_root(["systemctl", "stop", *units])
    else:
        paths = _settings(config, place).paths
        local_daemons.stop(paths, local_daemons.alive(paths), clock, force=True)
    for pid in _workers(place):
        kill_tree(pid, "agentd.worker")
    end_workers(place, clock)


def leave(clock: Clock, *, purge: bool) -> RemovableFiles:
    """Stop the daemons and all their workers, and return what can be removed."""
    place = Path(sys.prefix).resolve().parent
    config = _config(place)
    ours = host_launcher.find_link(place, is_service=by_systemd())
    ours += [place / name for name in _OWN_FILES]

    if by_systemd() and config:
        systemd_units.uninstall((*_services(config, place), systemd_units.PODMAN))
        if not any(unit.installed for unit in systemd_units.status()):
            ours += [STORE / f"flowctl.{name}" for name in (*SERVERS, SECRET_KEYS)]
            ours += [
                credentials.account_file(program, name) for program in _PROGRAMS for name in SERVERS
            ]
            ours += KEPT if purge else [folder / "data/passwords.json" for folder in KEPT[::3]]
    elif config:
        paths = _settings(config, place).paths
        local_daemons.stop(paths, local_daemons.alive(paths), clock)
        ours.append(paths.passwords)

    end_workers(place, clock)
    if purge:
        ours.append(place / host_install.HOME)

    ours += [path for path in place.iterdir() if host_install.is_release(path.name)]
    others = sorted(str(path) for path in place.iterdir() if path not in ours)
    return RemovableFiles(ours=tuple(str(our) for our in ours), others=tuple(others))


def _install_keys(sent: Path, place: Path) -> bool:
    """Add keys that decrypt secrets to those of the agent; return whether they are new."""
    if not sent.exists():
        return False
    home = place / host_install.HOME / "data" / "secret.keys"
    target = STORE / f"flowctl.{SECRET_KEYS}" if by_systemd() else home
    known = target.read_text().split() if target.exists() else []
    keys = dict.fromkeys([*known, *sent.read_text().split()])
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_atomically(target, "".join(f"{key}\n" for key in keys).encode())
    sent.unlink()
    return len(keys) > len(known)


def _files(config: HostConfig, place: Path) -> HostFiles:
    if by_systemd():
        return HostFiles(place, _SERVICE_PASSWORDS, STORE)
    return HostFiles(place, _settings(config, place).paths.passwords, None)


def _pass_on_passwords(before: HostConfig, config: HostConfig, file: Path) -> None:
    """Give changed passwords to the workers, which are not restarted."""
    for old, new in zip(before.urls_of("agentd").both, config.urls_of("agentd").both, strict=True):
        password = passwords.password_of(new)
        is_same_user = passwords.login_of(old) == passwords.login_of(new) != ""
        if is_same_user and password != passwords.password_of(old) and file.parent.is_dir():
            passwords.replace(file, old, password)


def _required_config(place: Path) -> HostConfig:
    config = _config(place)
    if config is None:
        raise Refused(_NOT_INSTALLED, remedy="flowctl host install HOST")
    return config


def by_systemd() -> bool:
    """Return whether the daemons of this user are services."""
    return is_root() and systemd_units.present()


def _config(place: Path) -> HostConfig | None:
    return read_config(place / host_install.CONFIG_FILE)


def read_config(file: Path) -> HostConfig | None:
    """Return the configuration in a file; None if it is missing or damaged."""
    try:
        return decoding.decode(file.read_bytes(), HostConfig)
    except OSError, msgspec.MsgspecError:
        return None


def _services(config: HostConfig, place: Path) -> list[str]:
    """Return the daemons of this installation, also those that `service install` has added."""
    is_configured = {"agentd": True, "schedulerd": config.scheduler, "api": False}
    return [
        program
        for program, is_ordered in is_configured.items()
        if is_ordered or systemd_units.installed_command(program).startswith(f"{place}/")
    ]


def _start_units(config: HostConfig, programs: list[str], *, changed: bool) -> bool:
    STORE.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name, url in (("state", config.state), ("broker", config.broker)):
        write_atomically(STORE / f"flowctl.{name}", url.encode())
    _write_accounts(config)
    daemon_users.share_passwords()
    systemd_units.update_backup_time()
    states = {unit.name: unit.active for unit in systemd_units.status()}
    # `enable --now` would only wait for a daemon that is starting with the earlier configuration.
    ran = [name for name, state in states.items() if state in ("active", "activating")]
    for program in programs:
        is_replaced = changed and systemd_units.unit_name(program) in ran
        systemd_units.install([program], options=host_install.options(config), restarts=is_replaced)
    return changed or states[systemd_units.unit_name("agentd")] != "active"


def _write_accounts(config: HostConfig) -> None:
    for program in _PROGRAMS:
        for name, url in zip(SERVERS, config.urls_of(program).both, strict=True):
            file = credentials.account_file(program, name)
            if program in config.accounts:
                write_atomically(file, url.encode())
            else:
                file.unlink(missing_ok=True)


def _add_api() -> None:
    """Start the HTTP API.

    A new unit that fails is removed, or it would fail every later activation.
    """
    is_new = not systemd_units.installed_command("api")
    try:
        systemd_units.install(["api"])
    except Refused:
        if is_new:
            systemd_units.uninstall(["api"])
        raise


def _start_processes(config: HostConfig, place: Path, clock: Clock, *, changed: bool) -> bool:
    settings = _settings(config, place)
    running = local_daemons.alive(settings.paths)
    if (
        running
        and not changed
        and len(running) == len(local_daemons.recorded_daemons(settings.paths))
    ):
        return False

    local_daemons.stop(settings.paths, running, clock)

    scheduler = config.urls_of("schedulerd")
    request = local_daemons.StartRequest(
        agents=(settings.agent,),
        options=host_install.options(config),
        scheduler=config.scheduler,
        scheduler_environment={
            "FLOWCTL_STATE": scheduler.state,
            "FLOWCTL_BROKER": scheduler.broker,
        },
    )
    local_daemons.start(settings, request, detached=True)
    return True


def agent_variables(place: Path) -> dict[str, str]:
    """Return the variables with the settings of an agent that is no service."""
    return _settings(_required_config(place), place).environment()


def _settings(config: HostConfig, place: Path) -> Settings:
    """Return the settings of an agent that is no service."""
    urls = config.urls_of("agentd")
    plain = {name: text for name, text in os.environ.items() if not name.startswith("FLOWCTL_")}
    return load(
        plain
        | {
            "FLOWCTL_HOME": str(place / host_install.HOME),
            "FLOWCTL_STATE": urls.state,
            "FLOWCTL_BROKER": urls.broker,
        }
    )


def _point(link: Path, release: Path) -> None:
    """Let a symbolic link name a release, in one step."""
    aside = link.with_suffix(".new")
    aside.unlink(missing_ok=True)
    aside.symlink_to(release.name)
    aside.replace(link)


def _prune(place: Path, kept: set[Path]) -> None:
    """Remove old releases, except those to keep and those that a worker still runs from."""
    used = {argument for _, arguments in command_lines() for argument in arguments}
    old = [
        path for path in place.iterdir() if host_install.is_release(path.name) and path not in kept
    ]
    for path in old:
        if not any(argument.startswith(str(path)) for argument in used):
            shutil.rmtree(path)


def _prune_certificates(place: Path, configs: list[HostConfig | None]) -> None:
    """Remove the copies of certificates that none of these configurations names."""
    urls = [url for config in configs if config for url in (config.state, config.broker)]
    named = {Path(file.path).name for url in urls for file in files_in(url)}
    for copy in (place / host_install.CERTIFICATES).glob("*.pem"):
        if copy.name not in named:
            copy.unlink()


def end_workers(place: Path, clock: Clock) -> None:
    """End the workers of an installation or a release, after their running calls."""
    for pid in _workers(place):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    sentence = "workers finish their running calls"
    waiting.until(lambda: waiting.ConditionState(not _workers(place), sentence), clock)


def _workers(place: Path) -> set[int]:
    """Return the pids of the workers of an installation."""
    own_pids = (os.getpid(), os.getppid())
    return {
        worker.pid
        for worker in running_workers()
        if worker.python.startswith(f"{place}/") and worker.pid not in own_pids
    }
