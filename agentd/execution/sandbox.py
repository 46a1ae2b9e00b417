"""What keeps the code of one app from the agent and from other apps: a user, or else Landlock.

`host/isolation.py` makes a sandbox with each environment. The folder of an app on a host is the
agent's, so that the app cannot replace these parts by links:

    home/  tmp/               its home, and its temporary files
    imports/                  the sockets at which its executors share an import
    TOKEN/scratch/            the files of the executors of one worker
    TOKEN/values/shared/      their large values; `private` beside it is the worker's
"""

import marshal
import os
import shutil
import stat
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct, structs

from agentd.execution import ownership
from agentd.execution.landlock_rules import Protected, Rule
from agentd.execution.os_user import OsUser
from agentd.system import linux
from flowctl.errors import Denied
from flowctl.model.networks.container import Container
lazy from agentd.runtime import confinement

_PARTS = ("home", "tmp", "imports")
_RUN_MODULE = "import sys; sys.path.append(sys.argv[1]); import confinement; confinement.main()"
"""Unlike a script, a module starts from its bytecode."""


class ConfinedContainer(Container, frozen=True):
    """A container whose processes have no capabilities, and cannot change their user."""


class Sandbox(Struct, frozen=True, kw_only=True):
    """The rights of one environment of an app."""

    network: str
    folder: str
    user: OsUser | None = None
    """None if the code runs as the user of the agent; then `protected` applies."""
    protected: Protected | None = None
    checkouts: tuple[str, ...] = ()
    """Its code in the cache, and earlier code beside which its tasks have written files."""
    files: str = ""
    """Its lasting folder in the data of the agent."""
    packages: str = ""
    """The folder of the environment that the agent has built for it."""
    source: str = ""
    """The folder of code that runs in place."""
    interpreter: str = ""
    volumes: tuple[str, ...] = ()
    """The sources of volumes that the host allows."""
    stores: tuple[str, ...] = ()
    """The directories with the large values of all apps, from which it is kept."""
    container_user: str = ""
    """The user and the group, as the container engine numbers them."""

    @property
    def temporary(self) -> str:
        """The folder for its temporary files."""
        return f"{self.folder}/tmp"

    @property
    def has_named_user(self) -> bool:
        """Whether `app_users` has chosen its user."""
        return self.user is not None and not self.user.home.startswith(self.folder)

    def variables(self) -> dict[str, str]:
        """Return the variables that name its user and its folders."""
        login = self.user.environment() if self.user else {"HOME": f"{self.folder}/home"}
        return login | {"TMPDIR": self.temporary}

    def scratch(self, token: str) -> Path:
        """Return the folder for the files of a worker's executors."""
        return Path(self.folder, token, "scratch")

    def values(self, token: str) -> Path:
        """Return the folder for the large values of a worker's executors."""
        return Path(self.folder, token, "values", "shared")

    def prepare(self, token: str = "") -> None:
        """Create the folders of the app that are missing, and with a token those of a worker."""
        own = [Path(self.folder, part) for part in _PARTS]
        own += [self.scratch(token), self.values(token)] if token else []

        for folder in own:
            if self.user:
                ownership.open_passage(folder.parent)
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.give(folder)

        if token:
            self.values(token).with_name("private").mkdir(mode=0o700, exist_ok=True)

    def take_over(self) -> None:
        """Give the app its code and its lasting files; no former worker may still need them."""
        for folder in map(Path, self.checkouts):
            if self.user and ownership.owner_of(folder) != self.user.uid:
                ownership.separate_modules(folder)
            self.give(folder)

        if self.files:
            self.give(Path(self.files))

    def give(self, folder: Path) -> None:
        """Let only the app open a folder."""
        if self.user:
            ownership.give(folder, self.user.uid, self.user.gid)

    def kept_from(self, stores: Sequence[str]) -> Sandbox:
        """Return a sandbox whose code cannot read these stores of large values either.

        Raises:
            Denied: the agent may not change the permissions of one.
        """
        added = [store for store in stores if store not in self.stores]
        if not added:
            return self

        protected = self.protected
        if protected:
            hidden = {*protected.hidden, *map(os.path.realpath, added)}
            protected = structs.replace(protected, hidden=tuple(sorted(hidden)))
        for store in added:
            self._forbid_listing(Path(store))
        return structs.replace(self, protected=protected, stores=(*self.stores, *added))

    def _forbid_listing(self, store: Path) -> None:
        """Without their random names, a user can open none of the values in a store."""
        if self.user is None or not _is_listed_by_all(store) or self.user.obstacle(store):
            return

        with suppress(OSError):
            store.chmod(stat.S_IMODE(store.stat().st_mode) & ~stat.S_IROTH)
        if _is_listed_by_all(store):
            raise Denied(
                f"{self.network} could read the large values of all apps in {store}",
                remedy=f"chmod o-r {store}",
            )

    def remove_worker(self, token: str) -> None:
        """Remove the folders of a worker that has ended."""
        shutil.rmtree(Path(self.folder, token), ignore_errors=True)

    def of_worker(self, token: str) -> list[Path]:
        """Return the folders that the executors of one worker may write to."""
        return [self.scratch(token), self.values(token)]

    def rules(self, writable: Sequence[Path] = ()) -> list[Rule]:
        """Return the rules for Landlock, with further folders; none if the app has a user."""
        if self.protected is None:
            return []

        parts = (f"{self.folder}/{part}" for part in _PARTS)
        own = [*parts, *self.checkouts, self.files, self.packages, *map(str, writable)]
        return self.protected.rules(filter(None, own), self.source, self.interpreter)

    @contextmanager
    def starting(
        self, command: Sequence[str], env: Mapping[str, str], writable: Sequence[Path]
    ) -> Iterator[dict[str, Any]]:
        """Yield the arguments of `Popen` that start a program in this sandbox.

        With a user, this thread can then start no program that gains rights. `preexec_fn` would
        close this process's connections to SQLite, and wait for its other threads.
        """
        if user := self.user:
            confinement.forbid_new_privileges()
            confinement.pass_on(())
            ids = {"user": user.uid, "group": user.gid, "extra_groups": user.groups}
            yield {"args": command, "env": env, **ids}
            return

        with os.fdopen(linux.memfd_create("rules"), "w+b") as file:
            marshal.dump((self.rules(writable), dict(env)), file)
            file.seek(0)
            folder = str(Path(confinement.__file__).parent)
            confining = [sys.executable, "-I", "-S", "-c", _RUN_MODULE, folder, str(file.fileno())]
            yield {"args": [*confining, *command], "env": {}, "pass_fds": [file.fileno()]}

    def run_in_thread[T](self, work: Callable[[], T], writable: Sequence[Path] = ()) -> T:
        """Return the result of a function that has only the app's access to files.

        That is for work in the app's folders, where a link may lead to any file of the agent.
        """
        ids = self.user.ids if self.user else []
        confine = partial(confinement.confine_thread, ids, self.rules(writable))
        with ThreadPoolExecutor(1, "confined") as thread:
            thread.submit(confine).result()
            return thread.submit(work).result()

    def check_reach(self, path: str, *, is_mounted: bool = False) -> None:
        """Check that the app may read a place that it names.

        Raises:
            Denied: it may not.
        """
        if self.user and (closed := self.user.obstacle(Path(path))):
            inside = "" if closed == Path(path) else f", which contains {path}"
            raise Denied(
                f"the user of {self.network} cannot open {closed}{inside}",
                remedy="let all users read it, upload the project, or map the app to a user "
                f'that may: app_users = ["{self.network}=USER"] in the settings of the host',
            )

        if protected := self.protected:
            hidden = protected.hides(Path(path)) or (is_mounted and protected.holds(Path(path)))
            if hidden:
                raise Denied(
                    f"{self.network} cannot use {path}: apps are kept from {hidden}",
                    remedy="move it to another folder, or upload the project",
                )

        if is_mounted:
            self._check_is_fixed(Path(path))

    def _check_is_fixed(self, path: Path) -> None:
        """Refuse a folder that a task could replace by a link, which the engine would follow."""
        if self.user and not self.has_named_user and (place := self.user.replaceable(path)):
            raise Denied(
                f"{self.network} cannot mount {path}: its tasks could replace {place}",
                remedy=f"let only its owner write to {place.parent}, or upload the project",
            )

        if self.protected and (place := self.protected.replaceable(path)):
            raise Denied(
                f"{self.network} cannot mount {path}: tasks could replace {place} by a link",
                remedy="upload the project, move the folder to where only root can rename it, "
                "or install the agent as root",
            )

    def container(self, declared: Container) -> Container:
        """Return a container as it runs in this sandbox.

        Raises:
            Denied: the host does not allow one of its volumes.
        """
        for volume in declared.volumes:
            if (source := volume.partition(":")[0]) not in self.volumes:
                raise Denied(
                    f"this host does not allow the volume {source} for {self.network}",
                    remedy=f'add "{self.network}={source}" to allowed_volumes in its settings',
                )
            if self.protected and Path(source).is_absolute():
                self._check_is_fixed(Path(source))

        as_app = structs.replace(declared, user=self.container_user)
        return ConfinedContainer(**structs.asdict(as_app))


def _is_listed_by_all(folder: Path) -> bool:
    with suppress(OSError):
        return bool(folder.stat().st_mode & stat.S_IROTH)
    return False
