"""Builds the environments that the apps of this host need under this release, before it runs.

`flowctl host` runs `python -m agentd.upgrade_check EARLIER` beside the agent of the release in the
folder EARLIER. The builds stay in the cache, where the new agent finds them. Code that moves to
another Python is also imported once, because it may need a module that only the earlier one has.

This is the one part of an agent that reads the database before its migration.
"""

import dataclasses
import json
import secrets
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from agentd import environments, upgrade_settings
from agentd.execution import cluster_variables
from agentd.execution.identity import Identity
from agentd.execution.sandbox import Sandbox
from agentd.host import cache_use, processes
from agentd.host.isolation import Isolation
from agentd.local.contained import ContainedCode
from agentd.machine.inputs import BuiltEnvironment
from agentd.supervisor.cache_keeper import claims_file
from flowctl.base.config import app_settings
from flowctl.base.config.settings import load
from flowctl.base.config.tls import check_broker
from flowctl.base.daemons.hardening import hide, keep_capabilities
from flowctl.errors import FlowError, Refused
from flowctl.model.addresses import address_of
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Processor
from flowctl.model.states import DeploymentStatus, Desired
from flowctl.recipe.load.nodes import is_without_code
from flowctl.services.control import Control, open_control

LOAD_LIMIT = 600.0
"""Seconds for the import of a processor's code."""
_AS_VARIABLE = (
    " (the earlier release refuses it in its file, so set it as a variable such as "
    "FLOWCTL_APP_USERS with `systemctl edit flowctl-agentd`)"
)
_LEFTOVERS_SCHEMA = 67
"""The first schema that stores what withdrawn canaries have left; the database may be older."""
_OWN_VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"


def check(
    control: Control, earlier_version: str, *, gets_users: bool = False
) -> Iterator[FlowError]:
    """Yield an error for each processor that would not work.

    `earlier_version` is that of the Python of the present agent, such as 3.11. With
    `gets_users`, its apps run as the user of the agent, and so may lose what their import needs.
    """
    is_moving = earlier_version != _OWN_VERSION
    assignments = list(_assignments(control, includes_stopped=is_moving or gets_users))
    if gets_users:
        control = _with_needs_of_apps(control, assignments)

    isolation = Isolation(control.settings, control.clock)
    isolation.open_folders(with_files=False)

    for assignment in assignments:
        name = address_of(assignment.processor.network, assignment.processor.name)
        try:
            environment = environments.build(
                assignment, settings=control.settings, isolation=isolation
            )
            _check_volumes(assignment, environment.sandbox)
            if _needs_import(assignment, environment, is_moving=is_moving, gets_users=gets_users):
                _import(control, assignment, environment)
        except FlowError as error:
            yield _explain(name, error, assignment, earlier_version, _applier(control))
        else:
            for line in environment.note.splitlines():
                _print(f"warning: {name}: {line}")


def _with_needs_of_apps(control: Control, assignments: list[Assignment]) -> Control:
    """Return a control with the settings that the host will get, and print these for the switch."""
    settings = upgrade_settings.with_needs_of_apps(control, assignments)
    found = {"app_users": settings.app_users, "allowed_volumes": settings.allowed_volumes}
    _print(app_settings.FOUND + json.dumps(found))
    return dataclasses.replace(control, settings=settings)


def _check_volumes(assignment: Assignment, sandbox: Sandbox | None) -> None:
    """Check that the user of an app may use the folders that its container mounts."""
    user = sandbox and sandbox.user
    for volume in assignment.processor.spec.container.volumes:
        source, _, *options = volume.split(":")
        folder = Path(source)
        if user and folder.is_absolute() and not user.may_use(folder, writes="ro" not in options):
            raise Refused(
                f"its user {user.uid} may not use the volume {source}",
                remedy=f"chown -R {user.uid}:{user.gid} {source}",
            )


def _assignments(control: Control, *, includes_stopped: bool) -> Iterator[Assignment]:
    """Yield what this host runs, with canaries; a failure that it has already is no obstacle."""
    fleet = control.store.fleet
    deployments = [
        deployment
        for deployment in fleet.deployments(agent=control.settings.agent)
        if deployment.requested_status is not Desired.REMOVED
        and deployment.status is not DeploymentStatus.ERROR
    ]
    if includes_stopped:
        deployments += [_deployment(control, processor) for processor in _stopped(control)]

    has_leftovers = control.store.schema()[0] >= _LEFTOVERS_SCHEMA
    for assignment in fleet.assignments_of(deployments, with_leftovers=has_leftovers):
        yield assignment
        if assignment.canary:
            yield assignment.of_canary()


def _stopped(control: Control) -> list[Processor]:
    """Return the processors that ran here last, and now run nowhere."""
    claims = cache_use.read_claims(claims_file(control.settings, control.settings.agent))
    claimed = {deployment.processor for deployment in claims.deployments.values()}
    unplaced = control.store.fleet.unplaced_processors(sorted(claimed))
    return [processor for processor in control.store.flows.processors() if processor.id in unplaced]


def _deployment(control: Control, processor: Processor) -> Deployment:
    return Deployment(
        id=processor.id,
        name=processor.name,
        receipt="",
        created_at=processor.created_at,
        updated_at=processor.updated_at,
        network=processor.network,
        processor=processor.name,
        agent=control.settings.agent,
        concurrency=1,
        requested_status=Desired.STOPPED,
        status=DeploymentStatus.STOPPED,
    )


def _needs_import(
    assignment: Assignment, environment: BuiltEnvironment, *, is_moving: bool, gets_users: bool
) -> bool:
    """Return whether code gets a sandbox or the agent's Python; the running calls have the GPUs."""
    if environment.image or assignment.processor.spec.resources.gpu:
        return False
    if gets_users and environment.sandbox:
        return not is_without_code(assignment.processor.spec)
    return is_moving and Path(environment.python).resolve() == Path(sys.executable).resolve()


def _import(control: Control, assignment: Assignment, environment: BuiltEnvironment) -> None:
    """Start an executor as a worker would, but without the hooks: the app is running."""
    settings = control.settings
    sandbox = environment.sandbox and _without_files(environment.sandbox)
    offered = cluster_variables.offered_to(assignment.processor.spec, settings)
    with TemporaryDirectory(prefix="check-", dir=settings.paths.run) as folder:
        identity = Identity(
            worker=assignment.deployment.name,
            deployment=assignment.deployment.name,
            network=assignment.processor.network,
            agent=settings.agent,
            python=environment.python,
            paths=environment.paths,
            status=f"{folder}/worker.status",
            commit=environment.commit,
            files=sandbox.temporary if sandbox else environment.files,
            imports_only=True,
            token=secrets.token_hex(16),
            secret_keys=str(settings.secret_keys),
            allowed_sources=settings.allowed_sources,
            sandbox=sandbox,
            cache=str(settings.paths.cache),
            cluster_variables={} if sandbox else offered,
        )

        try:
            ContainedCode(assignment, identity, control.clock, LOAD_LIMIT).stop()
        except Refused as error:
            raise Refused(error.message) from error  # its remedy is for local runs
        finally:
            processes.kill_family(identity.token)
            if sandbox:
                sandbox.remove_worker(identity.token)


def _without_files(sandbox: Sandbox) -> Sandbox:
    """Return a sandbox that takes nothing from the running workers; the build has lent the code."""
    return replace(sandbox, files="", checkouts=() if sandbox.user else sandbox.checkouts)


def _applier(control: Control) -> str:
    """Return the flowctl that can change apps: only that of the database's schema can."""
    present, required = control.store.schema()
    return "the earlier flowctl" if present < required else "this flowctl"


def _explain(
    name: str, error: FlowError, assignment: Assignment, earlier: str, applier: str
) -> Refused:
    spec = assignment.processor.spec
    is_fixed = spec.container.image or spec.interpreter or spec.python[:1].isdigit()
    is_moving = earlier != _OWN_VERSION and not is_fixed
    cause = error.message.partition("\n")[0]
    if log := getattr(error, "log", ""):
        cause += f" (log: {log})"

    remedy = error.remedy or "correct the app"
    if "app_users" in remedy or "allowed_volumes" in remedy:
        remedy += _AS_VARIABLE
    if is_moving:
        remedy += f', or keep its Python with python="{earlier}"'
    place = f"on Python {_OWN_VERSION}" if is_moving else "with the new version"
    return Refused(
        f"{name} would not work {place}: {cause}",
        remedy=f"{remedy}; apply changes with {applier}, and repeat this command",
    )


def _print(line: str) -> None:
    sys.stdout.write(f"{line}\n")


def main(earlier: str) -> int:
    """Print the failures, the first one as the error of a command; return the exit status."""
    hide()
    keep_capabilities()  # builds and imports run foreign code

    # Its interpreter may be gone, or may have another version after an upgrade of the system.
    library = next(Path(earlier).glob("lib/python3.*"), Path(_OWN_VERSION))
    gets_users = not (library / "site-packages/agentd/execution/sandbox.py").exists()
    try:
        settings = load()
        settings.paths.make()
        check_broker(settings.broker)  # the check itself connects only to the database
        with open_control(settings, name="agentd check") as control:
            version = library.name.removeprefix("python")
            errors = list(check(control, version, gets_users=gets_users))
    except FlowError as error:
        errors = [Refused(f"its apps cannot be checked: {error.message}", remedy=error.remedy)]

    for message in dict.fromkeys(error.message for error in errors[1:]):
        _print(message)
    if errors:
        _print(f"error: {errors[0].message}")
        _print(f"try: {errors[0].remedy}")
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
