"""Looks after the cache of this host for one agent: its claims, its size and its free space."""

import hashlib
import logging
import re
import shutil
import threading
from collections.abc import Callable, Sequence
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from agentd import environments
from agentd.execution import temporary_folders
from agentd.host import cache_use, written_copies
from agentd.host.cache_cleaning import Cleaning, least_free
from agentd.host.isolation import Isolation
from agentd.machine.inputs import BuiltEnvironment, EnvironmentDeleted
from agentd.machine.machine import Machine
from agentd.supervisor.environment_claims import EnvironmentClaims
from flowctl.base.clock import Clock
from flowctl.base.config.settings import Settings
from flowctl.base.daemons.workers import agent_folder
from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import plural, size
from flowctl.errors import FlowError
from flowctl.model.cluster.placement import Assignment

if TYPE_CHECKING:
    from flowctl.services.control import Control

_log = logging.getLogger(__name__)
INTERVAL = 5.0
"""Seconds between checks for deleted environments, and of the free space."""
PRUNE_INTERVAL = 3600.0
"""Seconds between removals of environments by their age."""
WAIT_FOR_BUILDS = 120.0
"""Most seconds for which a build that lacked space waits for the others, before it is repeated."""
_NO_SPACE = re.compile("No space left on device|Disk quota exceeded", re.IGNORECASE)


def claims_file(settings: Settings, agent: str) -> Path:
    """Return the file with the claims of an agent."""
    agent_id = hashlib.sha256(f"{settings.paths.run} {agent}".encode()).hexdigest()[:24]
    return cache_use.claims_file(settings.paths.cache, agent_id)


class CacheKeeper:
    """Builds environments and removes unused ones; thread-safe."""

    def __init__(
        self,
        settings: Settings,
        machine: Machine,
        report: Callable[[EnvironmentDeleted], None],
        clock: Clock,
        isolation: Isolation | None = None,
    ) -> None:
        self._settings = settings
        self._isolation = isolation
        self._cache = settings.paths.cache
        self._machine = machine
        self._report = report
        self._clock = clock

        self._file = claims_file(settings, machine.agent)
        earlier = cache_use.read_claims(self._file)
        if settings.paths.private_mark.exists():
            earlier.temporary_home = str(settings.paths.data)
        self._claims = EnvironmentClaims(self._cache, earlier)
        self._written = b""
        self._lock = threading.Lock()

        self._next_prune = clock.monotonic() + PRUNE_INTERVAL
        self._was_short = False
        self.shortage = 0
        """The free bytes that the disk stays below although it was cleaned; 0 if it has more."""

    def start(self) -> None:
        """Check the cache regularly in a separate thread."""
        threading.Thread(target=self._run, name="cache", daemon=True).start()

    def build(self, assignment: Assignment) -> BuiltEnvironment:
        """Make room and build; if space runs out, remove all that is unused and build once more."""
        self._try(self._make_room)
        try:
            return self._build(assignment)
        except (FlowError, OSError) as error:
            if not _NO_SPACE.search(str(error)):
                raise

        _log.warning("a build has run out of disk space; it is repeated after a clean-up")
        for _ in poll(0.2, timeout=WAIT_FOR_BUILDS, clock=self._clock):
            if cache_use.busy_since(self._cache, self._clock.now().timestamp()) == inf:
                break
        self.unused_folders(0.0, is_removal=True)
        return self._build(assignment)

    def unused_folders(self, age: float, is_removal: bool) -> dict[str, int]:
        """Return the sizes of the folders unused for `age` seconds; `is_removal` removes them."""
        sizes = self._cleaning().remove_older(age, is_dry_run=not is_removal)
        if is_removal:
            written_copies.forget_removed(self._cache)
        return sizes

    def unused_images(self, age: float, is_removal: bool) -> list[str]:
        """Return the ids of the images unused for `age` seconds; `is_removal` removes them."""
        return self._cleaning().remove_images(age, is_dry_run=not is_removal)

    def follow_processors(self, control: Control, assignments: Sequence[Assignment]) -> None:
        """Read which processors have left this host for good; call it before the machine knows."""
        assigned = {assignment.processor.id for assignment in assignments}
        absent = self._claims.processors() - assigned
        unplaced = control.store.fleet.unplaced_processors(sorted(absent)) if absent else set()
        self._claims.departed = absent - unplaced

    def check(self) -> None:
        """Report deleted environments, and remove what has expired or takes needed space."""
        self._try(self._check_space)
        if self._isolation:
            self._try(self._isolation.keep_open)

        if self._clock.monotonic() >= self._next_prune:
            self._next_prune = self._clock.monotonic() + PRUNE_INTERVAL
            self._try(self._prune)
            if self._isolation:
                self._try(self._isolation.records.delete_old_temporary_files)
            temporary_folders.delete_expired(
                agent_folder(self._settings.paths, self._machine.agent)
            )

    def _run(self) -> None:
        for _ in poll(INTERVAL, clock=self._clock):
            self.check()

    def _try(self, step: Callable[[], object]) -> None:
        try:
            step()
        except (FlowError, OSError) as error:
            _log.warning("cannot clean the cache: %s", error)

    def _build(self, assignment: Assignment) -> BuiltEnvironment:
        def claim(environment: BuiltEnvironment) -> None:
            with self._lock:
                states = self._machine.deployments.copy()
                self._claims.add(assignment, environment, states, self._clock.monotonic())
                self._publish()

        return environments.build(
            assignment, settings=self._settings, claim=claim, isolation=self._isolation
        )

    def _check_space(self) -> None:
        try:
            self._make_room()
        finally:
            least = least_free(self._cache)
            is_short = shutil.disk_usage(self._cache).free < least
            # Twice in a row: a running build needs more space than its result.
            self.shortage = least if is_short and self._was_short else 0
            self._was_short = is_short

    def _make_room(self) -> None:
        keep = self._update_claims()
        least = least_free(self._cache)
        if shutil.disk_usage(self._cache).free >= 2 * least:
            return

        if removed := Cleaning(self._cache, keep, self._clock).make_room(least):
            written_copies.forget_removed(self._cache)
            free = size(shutil.disk_usage(self._cache).free)
            _log.info("removed %s of the cache; %s free", plural(len(removed), "folder"), free)

    def _prune(self) -> None:
        keep = self._update_claims()
        self._file.touch()

        removed = environments.prune(keep, settings=self._settings, clock=self._clock)
        _log.info("removed %d unused environments", len(removed))

    def _cleaning(self) -> Cleaning:
        return Cleaning(self._cache, self._update_claims(), self._clock)

    def _update_claims(self) -> set[str]:
        """Follow the deployments, and return the keys of the environments that they need."""
        self._cache.mkdir(mode=0o700, parents=True, exist_ok=True)

        with self._lock:
            if self._machine.has_assignments:
                states = self._machine.deployments.copy()
                self._claims.update(states, self._clock.monotonic(), self._clock.now().timestamp())
            for deleted in self._claims.deleted(self._machine.deployments.copy()):
                _log.warning("the environment of %s was deleted; it is built again", deleted.key)
                self._report(deleted)

            self._try(self._publish)  # a full disk must be cleaned all the same
            return self._claims.keys() | self._machine.environment_keys()

    def _publish(self) -> None:
        content = msgspec.json.encode(self._claims.claims)
        if content != self._written or not self._file.exists():
            cache_use.write_claims(self._file, self._claims.claims)
            self._written = content
