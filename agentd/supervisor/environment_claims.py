"""Decides which environments the deployments of one agent need, and notices deleted ones.

A deployment needs those of its current version, of its previous version and of its canary. It
needs any other one until the last executor that may have loaded it has ended: a call can outlast
many releases. The claims of a removed deployment stay while its processor runs on no other host, as
after a stop, for at most a week.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path

from agentd.host import cache_inodes
from agentd.host.cache_use import KEEP_UNUSED, AgentClaims, Claim, DeploymentClaims
from agentd.machine.deployment_state import DeploymentState
from agentd.machine.inputs import BuiltEnvironment, EnvironmentDeleted, Key
from flowctl.model.cluster.placement import Assignment

_HANDOVER = 2.0
"""Seconds within which the machine learns of a build, or has applied its first assignments."""


class EnvironmentClaims:
    """The claims of one agent. It only reads the states, which another thread changes."""

    def __init__(self, cache: Path, claims: AgentClaims) -> None:
        self._cache = cache
        self.claims = claims
        self._built: dict[tuple[str, str], float] = {}
        """When environments were built that the machine may not have yet, by deployment and key."""
        self._complete_since: float | None = None
        self.departed: set[str] = set()
        """The IDs of claiming processors that were deleted, or run only on other hosts."""

    def keys(self) -> set[str]:
        """Return the keys of all claimed environments."""
        return {key for claims in self.claims.deployments.values() for key in claims.environments}

    def processors(self) -> set[str]:
        """Return the IDs of the processors with claims; any thread may call this."""
        return {claims.processor for claims in self.claims.deployments.copy().values()}

    def add(
        self,
        assignment: Assignment,
        environment: BuiltEnvironment,
        states: Mapping[Key, DeploymentState],
        now: float,
    ) -> None:
        """Claim an environment that was just built."""
        key = Key(assignment.deployment.network, assignment.deployment.name)

        # Between two updates, several releases can pass; their executors are known only now.
        if (state := states.get(key)) and state.environment:
            self._built.pop((str(key), state.environment.key), None)
            self._follow(str(key), state)

        claims = self.claims.deployments.setdefault(str(key), DeploymentClaims())
        claims.processor = assignment.processor.id
        is_new = environment.key not in claims.environments

        claims.environments[environment.key] = Claim(
            folders=self._folders(environment),
            generation=assignment.processor.generation,
            earlier_pids=_executor_pids(states[key]) if is_new and key in states else (),
        )
        self._built[str(key), environment.key] = now

    def update(self, states: Mapping[Key, DeploymentState], now: float, timestamp: float) -> None:
        """Give up what is no longer needed; call it once the assignments have been read."""
        if self._complete_since is None:
            self._complete_since = now
        self._built = {built: at for built, at in self._built.items() if now - at < _HANDOVER}

        for key, state in states.items():
            self._follow(str(key), state)

        if now - self._complete_since >= _HANDOVER:
            present = set(map(str, states)) | {deployment for deployment, _ in self._built}
            for deployment in self.claims.deployments.keys() - present:
                claims = self.claims.deployments[deployment]
                claims.removed_at = claims.removed_at or timestamp
                has_departed = not claims.processor or claims.processor in self.departed
                if has_departed or timestamp - claims.removed_at > KEEP_UNUSED:
                    del self.claims.deployments[deployment]

    def deleted(self, states: Mapping[Key, DeploymentState]) -> Iterator[EnvironmentDeleted]:
        """Yield the environments of current versions and canaries whose folders were deleted.

        Inodes are compared, since another build may have made the folders again: executors still
        have the deleted ones as their working directory.
        """
        inodes: dict[str, int] = {}
        for key, state in states.items():
            claims = self.claims.deployments.get(str(key), DeploymentClaims())
            is_built = state.environment_version == state.version
            for environment in _desired(state) if is_built else ():
                claim = claims.environments.get(environment.key)
                folders = claim.folders if claim else {}
                for path in folders.keys() - inodes.keys():
                    inodes[path] = cache_inodes.of_folder(self._cache, path)
                if any(not inode or inodes[path] != inode for path, inode in folders.items()):
                    yield EnvironmentDeleted(key, environment)

    def _follow(self, deployment: str, state: DeploymentState) -> None:
        claims = self.claims.deployments.setdefault(deployment, DeploymentClaims())
        claims.removed_at = 0.0
        if state.assignment:
            claims.processor = state.assignment.processor.id
        worker = state.worker

        # A recovered worker is registered with its first environment, which it may have left.
        is_doubtful = state.outdated and worker and worker.environment is state.environment
        for environment in () if is_doubtful and claims.environments else _desired(state):
            if environment.key not in claims.environments:
                claims.environments[environment.key] = Claim(folders=self._folders(environment))

        current = state.environment
        if current and current.key in claims.environments and [current.key] != claims.versions[-1:]:
            claims.versions = [*claims.versions[-1:], current.key]

        active = [*_desired(state), worker and worker.environment]
        active_keys = {environment.key for environment in active if environment}
        for key, claim in list(claims.environments.items()):
            if key in active_keys or (deployment, key) in self._built:
                claim.last_pids = None
            elif not _may_be_loaded(claim, state) and key not in claims.versions:
                del claims.environments[key]

    def _folders(self, environment: BuiltEnvironment) -> dict[str, int]:
        """Return the inodes of the folders of the cache that an environment has files in."""
        paths = (environment.python, environment.packages, *environment.paths)
        return cache_inodes.of_paths(self._cache, paths)


def _desired(state: DeploymentState) -> list[BuiltEnvironment]:
    """Return the environments of the latest built version and of the canary."""
    canary = state.canary
    return list(filter(None, (state.environment, canary.environment if canary else None)))


def _executor_pids(state: DeploymentState) -> tuple[int, ...]:
    worker = state.worker
    report = worker and worker.report
    return report.executor_pids if report else ()


def _may_be_loaded(claim: Claim, state: DeploymentState) -> bool:
    """Return whether an executor may still use a replaced environment; note which ones may."""
    is_outdated = state.outdated  # before the report, which must not be the older of the two
    worker = state.worker
    if worker is None:
        return False
    if (report := worker.report) is None:
        return True

    if claim.last_pids is None:
        has_changed = not is_outdated or report.built_generation > claim.generation
        if not has_changed or report.canary not in ("", state.rollout):
            return True
        claim.last_pids = tuple(sorted({*report.executor_pids} - {*claim.earlier_pids}))
    return not set(claim.last_pids).isdisjoint(report.executor_pids)
