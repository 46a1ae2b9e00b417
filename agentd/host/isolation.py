"""Decides how this host keeps apps apart, and makes the sandbox of each.

An agent that can change its user gives each app one. Any other confines code with Landlock. An app
that `app_users` maps to the user of the agent has no sandbox: the administrator trusts it.
"""

import os
import stat
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from agentd.containers.engine import find_engine, is_rootless
from agentd.execution import ownership
from agentd.execution.launch import PROGRAM
from agentd.execution.os_user import OsUser
from agentd.execution.sandbox import Sandbox
from agentd.host import (
    checkout_owners,
    lasting_folders,
    protected_places,
    shared_builds,
    user_numbers,
    written_copies,
)
from agentd.host.app_records import AppRecord, AppRecords
from agentd.provisioning.interpreters import own_interpreter
from flowctl.base.clock import Clock
from flowctl.base.config import app_settings
from flowctl.base.config.settings import Settings
from flowctl.base.daemons import systemd
from flowctl.base.daemons.workers import running_workers
from flowctl.base.system import procfs
from flowctl.base.system.users import Account, find_user, own_id
from flowctl.errors import Denied, Unavailable
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import SourceKind
from flowctl.portable.tasks.lasting_folder import IN_DATA
from flowctl.services.control import Control
lazy from agentd.runtime import confinement

_CAPABILITIES = {
    "CAP_CHOWN": 0,
    "CAP_DAC_OVERRIDE": 1,
    "CAP_FOWNER": 3,
    "CAP_KILL": 5,
    "CAP_SETGID": 6,
    "CAP_SETUID": 7,
    "CAP_SYS_PTRACE": 19,
}
"""The capabilities that users for apps need, with their numbers."""
_OF_CONTAINERS = 0o777
"""The mode that releases up to 0.9.0 give to the lasting folder of an app with a container."""


class Isolation:
    """The sandboxes of one agent."""

    def __init__(self, settings: Settings, clock: Clock) -> None:
        """Raise `Misconfigured` if a setting for apps is invalid."""
        for name in ("app_users", "allowed_volumes"):
            app_settings.check(name, getattr(settings, name), settings.origin.get(name, name))

        self._settings = settings
        self.records = AppRecords(settings.paths, clock)
        self._clock = clock
        self._is_open = False
        self._has_shared_builds = False
        self._numbers = user_numbers.usable()
        self.obstacle = self._find_obstacle()
        """Why apps cannot have users of their own; empty if they can."""

    def describe(self) -> str:
        """Return how apps are kept apart, for the log."""
        if self._is_trusted(app_settings.ALL):
            return "apps run as the user of the agent, as app_users says"
        if not self.obstacle:
            return "each app runs as a user of its own"
        if confinement.landlock_version():
            return f"apps are confined with Landlock, and share one user: {self.obstacle}"
        return f"apps cannot be kept apart: {self.obstacle}, and the kernel offers no Landlock"

    def open_folders(self, *, with_files: bool = True) -> None:
        """Let the users of apps pass the folders of the agent, but open nothing else in them."""
        if self.obstacle or self._is_trusted(app_settings.ALL):
            return

        for folder in self._passages():
            ownership.close_entries(folder)
        home = self._settings.paths.data.parent
        if self._settings.paths.config.parent == home:  # elsewhere, other daemons may need it
            ownership.close(self._settings.paths.config)
        self._is_open = True
        self._has_shared_builds = with_files
        self.keep_open()

        if with_files:
            files = self._settings.paths.data / IN_DATA
            is_used = any(running_workers())  # by a container, until its worker is replaced
            ownership.close_entries(files, _OF_CONTAINERS if is_used else -1)
            ownership.open_passage(files)

    def keep_open(self) -> None:
        """Open these folders again: systemd closes them at the start of an outdated unit."""
        if self._has_shared_builds:
            self._has_shared_builds = shared_builds.close(self._settings.paths.cache, self._clock)
        for folder in self._passages() if self._is_open else ():
            ownership.open_passage(folder)

    def is_current(self, network: str, sandbox: Sandbox | None) -> bool:
        """Return whether an earlier agent has made the kind of sandbox that this one would."""
        if sandbox is None or self._is_trusted(network):
            return sandbox is None and self._is_trusted(network)
        if sandbox.user is None or self.obstacle:
            return sandbox.user is None and bool(self.obstacle)

        mapped = self._mapped(network)
        is_allocated = sandbox.user.name.startswith(user_numbers.PREFIX)
        return sandbox.user.name == mapped or (is_allocated and not mapped)

    def sandbox(
        self, control: Control, assignment: Assignment, find_app: Callable[[], str]
    ) -> Sandbox | None:
        """Return the sandbox of an app, without its code; None if it needs none.

        `find_app` returns the name of the app's lasting folder, which is its first ID.

        Raises:
            Denied: this host cannot keep the app from others, or does not allow what it names.
        """
        network = assignment.processor.network
        spec = assignment.processor.spec
        if self._is_trusted(network):
            self._take_back(find_app)
            return None
        if self.obstacle and not self._mapped(network) and not confinement.landlock_version():
            self._check_is_alone(control)
            return None
        if not (app := find_app()):
            raise Unavailable(f"there is no app {network}")

        record = self._record(control, network, app)
        folder = self.records.folder / app
        is_in_place = spec.source.kind in (SourceKind.PATH, SourceKind.COMMAND)
        source = spec.source.path if is_in_place else ""
        is_foreign = partial(checkout_owners.is_of_another, self._settings.paths, app)
        find_protected = partial(protected_places.find, control.settings, network, source)

        sandbox = Sandbox(
            network=network,
            folder=str(folder),
            user=self._user(network, record, folder),
            protected=find_protected() if self.obstacle else None,
            checkouts=tuple(it for it in record.checkouts if not is_foreign(Path(it))),
            source=source,
            volumes=app_settings.values_for(self._settings.allowed_volumes, network),
        ).kept_from(protected_places.value_folders(control))

        if sandbox.source:
            sandbox.check_reach(sandbox.source, is_mounted=bool(spec.container.image))
        if spec.container.image:
            sandbox = replace(sandbox, container_user=_container_user(sandbox))

        self._prepare(sandbox)
        return sandbox

    def _mapped(self, network: str) -> str:
        return next(iter(app_settings.values_for(self._settings.app_users, network)), "")

    def _is_trusted(self, network: str) -> bool:
        mapped = self._mapped(network)
        account = find_user(mapped) if mapped else None
        return mapped == str(own_id()) or (account is not None and account.uid == own_id())

    def _take_back(self, find_app: Callable[[], str]) -> None:
        """Return the files of an app that had another user to the user of the agent."""
        if self.obstacle or not self.records.folder.exists():
            return

        owner = ownership.owner_of(self.records.folder / find_app() / "home")
        if owner is not None and owner != own_id():
            self.records.hand_back(os.geteuid(), os.getegid(), [owner])

    def _check_is_alone(self, control: Control) -> None:
        has_others = len(control.store.flows.networks()) > 1
        if has_others or control.has_accounts():
            raise Denied(
                f"the cluster has {'several apps' if has_others else 'accounts'}, "
                f"but on this host {self.describe()}",
                remedy="run the agent as a service (flowctl host install HOST), or on Linux 5.13 "
                "or newer with Landlock",
            )

    def _record(self, control: Control, network: str, app: str) -> AppRecord:
        def written_checkouts() -> tuple[str, ...]:
            created = control.store.flows.network(network).created_at.timestamp()
            return written_copies.used_since(self._settings.paths.cache, network, created)

        return self.records.provide(
            app,
            range(0) if self.obstacle or self._mapped(network) else self._numbers,
            find_checkouts=written_checkouts,
            find_apps=lambda: lasting_folders.names_in_use(control),
        )

    def _user(self, network: str, record: AppRecord, folder: Path) -> OsUser | None:
        if name := self._mapped(network):
            return self._mapped_user(name, find_user(name))
        if self.obstacle:
            return None

        number = record.uid
        user = OsUser(f"{user_numbers.PREFIX}{number}", number, number, (number,), f"{folder}/home")
        if systemd.is_service():
            user_numbers.publish(user)
        return user

    def _mapped_user(self, name: str, account: Account | None) -> OsUser:
        if account is None:
            raise Denied(f'app_users: this host has no user "{name}"', remedy=f"useradd {name}")
        if self.obstacle:
            raise Denied(
                f'app_users: the agent cannot run code as "{name}": {self.obstacle}',
                remedy="run it as a service (flowctl host install HOST), or remove the entry",
            )

        groups = tuple(os.getgrouplist(account.name, account.gid))
        return OsUser(name, account.uid, account.gid, groups, account.home, account.shell)

    def _prepare(self, sandbox: Sandbox) -> None:
        cache = self._settings.paths.cache
        if sandbox.user:  # anyone may delete the cache
            self.keep_open()
            parts = (cache / part for part in ("checkouts", "venvs", "downloads"))
            for folder in (cache, *parts, self.records.folder):
                ownership.open_passage(folder)
        sandbox.prepare()

    def _passages(self) -> list[Path]:
        """Return the folders of flowctl above those of apps."""
        paths = self._settings.paths
        above = paths.data.parent

        # Any other folder above the data, such as `/` or `/srv`, has the files of other programs.
        is_home = (paths.data, paths.run) == (above / "data", above / "run")
        home = [above] if is_home and not _mode_of(above) & stat.S_IROTH else []
        return [folder.resolve() for folder in (*home, paths.data, paths.cache)]

    def _find_obstacle(self) -> str:
        effective = int(procfs.own_status("CapEff") or "0", 16)
        missing = [name for name, number in _CAPABILITIES.items() if not effective >> number & 1]
        if missing:
            return f"the agent lacks {', '.join(missing)}"
        if not self._numbers:
            return "its user namespace has no numbers for further users"

        number = self._numbers.start
        anyone = OsUser("", number, number, (), "")
        passages = self._passages()
        for folder in passages:
            if _mode_of(folder) & stat.S_ISVTX:
                return f"all users share {folder}"

        parents = (folder.parent / "*" for folder in passages if folder.parent not in passages)
        programs = (Path(sys.executable), Path(own_interpreter().path), PROGRAM)
        closed = filter(None, map(anyone.obstacle, (*programs, *parents)))
        return next((f"other users cannot open {place}" for place in closed), "")


def _mode_of(path: Path) -> int:
    """Return the mode of a file; 0 if it is missing."""
    with suppress(OSError):
        return path.stat().st_mode
    return 0


def _container_user(sandbox: Sandbox) -> str:
    """Return the user of an app as the container engine numbers it.

    Raises:
        Denied: the engine cannot run a container as that user.
    """
    user = sandbox.user
    uid, gid = (user.uid, user.gid) if user else (os.geteuid(), os.getegid())
    if not is_rootless(find_engine()):
        return f"{uid}:{gid}"
    if user is None:
        return "0:0"

    first = user_numbers.first_subordinate()
    if not (first and uid in user_numbers.usable() and uid >= first):
        raise Denied(
            f'without root, the container engine cannot run {sandbox.network} as "{user.name}"',
            remedy="remove the app from app_users, or give the agent an engine that runs as root",
        )
    return f"{uid - first + 1}:{gid - first + 1}"
