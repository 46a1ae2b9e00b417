"""Environments of processors: an interpreter or an image, import folders and a pinned commit.

The name of an environment is a digest of its content, so a host builds equal ones once and
deployments share them. A processor without requirements runs on the interpreter that ours is based
on: it sees none of our packages, but those that the host has installed for that interpreter.

The cache has its parts in `venvs`, `checkouts`, `git`, `pythons`, `images` and `downloads`.
`host/cache_use.py` records which of them are in use, and `host/cache_cleaning.py` removes others.
"""

import hashlib
import os
import platform
import shutil
import sys
from collections.abc import Callable, Collection, Mapping
from datetime import datetime
from functools import lru_cache, partial
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from agentd.containers import images, interpreter
from agentd.containers.packages import install
from agentd.execution import ownership
from agentd.execution.sandbox import Sandbox
from agentd.execution.variables import secret_value, selected_variables
from agentd.host import cache_use, checkout_owners, lasting_folders, user_builds, written_copies
from agentd.host.cache_cleaning import Cleaning
from agentd.host.cache_use import KEEP_UNUSED, Parts
from agentd.machine.inputs import BuiltEnvironment
from agentd.provisioning import download_caches
from agentd.provisioning.allowed_sources import check_assignment
from agentd.provisioning.builds import BuildLog, build_lock, staging_folder
from agentd.provisioning.git_urls import passwords
from agentd.provisioning.installation import add_child_hook, install_on_host
from agentd.provisioning.interpreters import Interpreter
from agentd.provisioning.mirrors import NO_REDIRECTS, git_settings
from agentd.provisioning.packages import CodePackages, Packages
from agentd.provisioning.sources import Code, fetch_code
from flowctl.base.clock import Clock, SystemClock
from flowctl.base.config import app_settings
from flowctl.base.config.settings import Settings, load
from flowctl.base.system.programs import python_of, scripts_of
from flowctl.errors import BuildFailed, Denied, InvalidInput
from flowctl.model.addresses import address_of
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks import snapshots
from flowctl.model.networks.flow import ProcessorSpec, SourceKind
from flowctl.model.networks.python_versions import USE_NEWER, why_too_old
from flowctl.model.networks.snapshots import Blobs
from flowctl.portable.tasks.lasting_folder import IN_HOME
from flowctl.recipe.dependencies.pyproject import allows
from flowctl.recipe.load.nodes import is_without_code
from flowctl.recipe.syntax import requirements
from flowctl.services.control import Control, open_control
lazy from agentd.host.isolation import Isolation

_SHEBANG_BYTES = 1 << 20
_separate_once = lru_cache(ownership.separate_modules)


def build(
    assignment: Assignment,
    *,
    settings: Settings | None = None,
    clock: Clock | None = None,
    claim: Callable[[BuiltEnvironment], None] | None = None,
    isolation: Isolation | None = None,
) -> BuiltEnvironment:
    """Build the code and packages of a deployment on this host, or reuse a build.

    `claim` gets the result while nothing can remove it; see `cache_use`. Without `isolation`, as in
    a local run, the code gets no sandbox.

    Raises:
        BuildFailed: code or packages cannot be fetched; the reason ends with the last lines of
            output.
    """
    settings = settings or load()
    clock = clock or SystemClock()
    spec = assignment.processor.spec
    log = BuildLog(log_path(spec, settings), passwords(spec.source.url))
    log.begin(address_of(assignment.processor.network, spec.name), clock)
    if assignment.commit:
        spec = replace(spec, source=replace(spec.source, commit=assignment.commit))
        assignment = replace(assignment, processor=replace(assignment.processor, spec=spec))
    try:
        check_assignment(assignment, settings.allowed_sources)
        check_requirements(spec)
        with cache_use.running_build(settings.paths.cache, clock):
            built = _provide(assignment, _Build(settings, log, clock), isolation)

            if claim:
                claim(built)
                cache_use.mark_claimed(settings.paths.cache, built.key)
        return built
    except OSError as error:
        raise log.fail(f"the environment cannot be built: {error}") from error
    except (BuildFailed, Denied, InvalidInput) as error:
        log.write(f"failed: {error}")
        if not (isinstance(error, BuildFailed) and error.log):
            raise log.fail(str(error), remedy=error.remedy) from error
        raise


class _Build(NamedTuple):
    """What each step of a build needs."""

    settings: Settings
    log: BuildLog
    clock: Clock
    sandbox: Sandbox | None = None


def _provide(
    assignment: Assignment, build: _Build, isolation: Isolation | None
) -> BuiltEnvironment:
    with open_control(build.settings, name="agentd build") as control:
        files = _lasting_folder(assignment, control)
        sandbox = _sandbox(assignment, control, files, isolation)
        code, is_new = _fetch(assignment, Path(files).name, control, build.log, build.clock)

    if sandbox and code.checkout:
        checkout = build.settings.paths.cache / "checkouts" / code.checkout
        if is_new:
            sandbox.give(checkout)
        sandbox = _with_checkout(sandbox, checkout)

    built = _environment(assignment, code, build._replace(sandbox=sandbox))
    return replace(built, files=_files_for(sandbox, files))


def _sandbox(
    assignment: Assignment, control: Control, files: str, isolation: Isolation | None
) -> Sandbox | None:
    network = assignment.processor.network
    if isolation is None:
        return None

    def find_app() -> str:
        # A built-in processor has no files, but its variables could load code.
        return Path(files or lasting_folders.prepare(control, network)).name

    sandbox = isolation.sandbox(control, assignment, find_app)
    return sandbox and replace(sandbox, files=files)


def _with_checkout(sandbox: Sandbox, checkout: Path) -> Sandbox:
    """Let an app use a checkout; its worker takes it over when no former worker needs it."""
    user = sandbox.user
    if user is None:
        _separate_once(checkout)
    elif ownership.owner_of(checkout) != user.uid:
        ownership.separate_modules(checkout)
        ownership.lend(checkout, user.uid, user.gid)

    return replace(sandbox, checkouts=tuple(dict.fromkeys([*sandbox.checkouts, str(checkout)])))


def _files_for(sandbox: Sandbox | None, files: str) -> str:
    """Return the lasting folder as tasks know it: a named user may have one in its home."""
    if not (sandbox and sandbox.user and files):
        return files

    in_home = Path(sandbox.user.home, IN_HOME, Path(files).name)
    is_in_home = sandbox.has_named_user and not sandbox.container_user and in_home.is_dir()
    return str(in_home) if is_in_home else files


def _fetch(
    assignment: Assignment, network_id: str, control: Control, log: BuildLog, clock: Clock
) -> tuple[Code, bool]:
    """Fetch the code, and return whether its checkout is new; record its files before tasks run."""
    source = assignment.processor.spec.source
    network = assignment.processor.network
    cache = control.settings.paths.cache
    allowed = control.settings.allowed_sources

    def read(digests: Collection[str]) -> Blobs:
        return control.store.project_files.read(network, digests)

    def uploaded() -> dict[str, str]:
        entries = snapshots.entries(source.snapshot, read)
        return {path: entry.digest for path, entry in entries.items()}

    def created_at() -> datetime:
        return control.store.flows.network(network).created_at

    new_checkouts: list[Path] = []

    def place(usual: str) -> Path:
        paths = control.settings.paths
        folder = checkout_owners.checkout_of(paths, network_id, usual, created_at, clock)
        if not folder.exists():
            new_checkouts.append(folder)
        return folder

    if not source.has_checkout:
        return fetch_code(source, cache=cache, log=log, clock=clock), False
    try:
        code = fetch_code(
            source, cache=cache, log=log, clock=clock, allowed=allowed, read=read, place=place
        )
    finally:  # a failure may follow the checkout
        for folder in filter(Path.exists, new_checkouts):
            written_copies.record_new(cache, folder.name)
    written_copies.record_use(cache, code.checkout, network, uploaded if source.snapshot else None)
    return code, bool(new_checkouts)


def _lasting_folder(assignment: Assignment, control: Control) -> str:
    if is_without_code(assignment.processor.spec):
        return ""

    network = assignment.processor.network
    user = next(iter(app_settings.values_for(control.settings.app_users, network)), "")
    return lasting_folders.prepare(control, network, assignment.deployment.agent, user)


def _environment(assignment: Assignment, code: Code, build: _Build) -> BuiltEnvironment:
    settings, log, clock, sandbox = build
    spec = assignment.processor.spec
    cache = settings.paths.cache
    variables = partial(selected_variables, assignment, str(settings.secret_keys))
    needs = CodePackages(spec.source, code, cache, log, variables, assignment.processor.network)
    if spec.container.image:
        return _build_container(assignment, code, needs, build)
    if spec.interpreter:
        existing = _existing(spec.interpreter, code, cache, log)
        return replace(existing, sandbox=_with_interpreter(sandbox, spec.interpreter))
    started = clock.now().timestamp()
    try:
        return _build(spec, code, needs, build)
    finally:
        if code.checkout:
            written_copies.record_build_output(cache, code.checkout, started)


def _with_interpreter(sandbox: Sandbox | None, python: str) -> Sandbox | None:
    """Let an app use an interpreter.

    Raises:
        Denied: its user cannot reach it.
    """
    if sandbox and sandbox.user:
        sandbox.check_reach(python)
    return sandbox and replace(sandbox, interpreter=python)


def log_path(spec: ProcessorSpec, settings: Settings) -> Path:
    """Return the path of the build log of a processor."""
    declared: list[object] = [replace(spec.source, snapshot=""), spec.requirements]
    if spec.container.image:
        declared.append(spec.container.image)
    return settings.paths.logs / "builds" / f"{_digest(msgspec.json.encode(declared))}.log"


def check_requirements(spec: ProcessorSpec) -> tuple[str, ...]:
    """Return the requirements to install, without blank lines and comments.

    Raises:
        BuildFailed: `flowctl plan` refuses them, too.
    """
    for problem in requirements.problems(spec.requirements, spec.source.kind):
        raise BuildFailed(f"requirements: {problem}")
    return requirements.packages(spec.requirements)


def prune(
    keep: set[str],
    *,
    settings: Settings | None = None,
    clock: Clock | None = None,
) -> list[str]:
    """Remove environments not in `keep` that were not used for a while; return their names.

    Those in `keep` are marked as used now. What any agent claims stays too, and so does a checkout
    into which tasks have written.
    """
    settings = settings or load()
    clock = clock or SystemClock()
    cache = settings.paths.cache
    now = clock.now().timestamp()
    cache_use.renew(cache, keep, now)

    cleaning = Cleaning(cache, keep, clock)
    removed = cleaning.remove_images(KEEP_UNUSED) + cleaning.remove_expired()

    written_copies.forget_removed(cache)
    checkout_owners.forget_removed(settings.paths, now - KEEP_UNUSED)
    return removed


def _existing(python: str, code: Code, cache: Path, log: BuildLog) -> BuiltEnvironment:
    """Return the environment of an interpreter that a recipe names; only executors may run that."""
    if not (Path(python).is_file() and os.access(python, os.X_OK)):
        remedy = "correct `python`, or run the processor on another `host`"
        raise log.fail(f"this host has no interpreter {python}", remedy=remedy)

    if reason := why_too_old(Path(python).resolve().name.removeprefix("python")):
        raise log.fail(f"{python} is {reason}", remedy=USE_NEWER)

    key = _digest(msgspec.json.encode((code.identity, python)))
    cache_use.record(cache, key, Parts("", code.checkout, code.mirror))
    log.write(f"ready: {_describe(code, python)}")
    return BuiltEnvironment(
        python=python, paths=code.paths, commit=code.commit, key=key, note=code.note
    )


def _build(spec: ProcessorSpec, code: Code, needs: CodePackages, build: _Build) -> BuiltEnvironment:
    settings, log, clock, sandbox = build
    cache = settings.paths.cache
    allowed = settings.allowed_sources
    base, python_note = needs.interpreter(spec.python)
    packages = needs.packages(check_requirements(spec), base.full_version, allowed)

    python = base.path
    venv = ""
    ingredients = (packages.requirements, _platform(base), *packages.inputs)
    if sandbox := _with_interpreter(sandbox, base.path):
        ingredients += (_owner(sandbox),)

    if not (packages.is_empty and _is_clean()):
        venv = _digest(msgspec.json.encode(ingredients))
        git = git_settings(NO_REDIRECTS) if allowed else {}
        folder = cache / "venvs" / venv
        if sandbox:
            job = user_builds.Job(folder, base.path, packages, git)
            python = user_builds.provide(job, sandbox, cache, log, clock)
            sandbox = replace(sandbox, packages=str(folder / "env"))
        else:
            python = _venv(folder, base, packages, log, clock, git)

    key = _digest(msgspec.json.encode((code.identity, *ingredients)))
    cache_use.record(cache, key, Parts(venv, code.checkout, code.mirror))
    log.write(f"ready: {_describe(code, python)}")
    note = "\n".join(filter(None, (code.note, python_note)))
    return BuiltEnvironment(
        python=python, paths=packages.paths, commit=code.commit, key=key, note=note, sandbox=sandbox
    )


def _owner(sandbox: Sandbox) -> str:
    """Return what makes a build that of one app, which can change its files."""
    return f"{sandbox.folder} {sandbox.user.uid if sandbox.user else ''}"


def _build_container(
    assignment: Assignment, code: Code, needs: CodePackages, build: _Build
) -> BuiltEnvironment:
    """Fetch the image, and install the packages for it."""
    settings, log, clock, sandbox = build
    spec = assignment.processor.spec
    container = sandbox.container(spec.container) if sandbox else spec.container
    cache = settings.paths.cache
    allowed = settings.allowed_sources

    login = _registry_login(assignment, settings, log)
    is_program = spec.source.kind is SourceKind.COMMAND
    python = interpreter.prepare(cache, log, clock) if is_program else ""
    image = images.prepare(
        container,
        login,
        cache=cache,
        log=log,
        clock=clock,
        is_strict=bool(allowed),
        python=python,
        app=Path(sandbox.folder).name if sandbox else "",
    )

    if not allows(required := needs.required_python(), image.python):
        message = f"the image has Python {image.python}, but the code requires {required}"
        raise log.fail(message, remedy="choose another image")

    packages = needs.packages(check_requirements(spec), image.python, allowed)
    ingredients = (image.id, packages.requirements, *packages.inputs)
    if sandbox:
        ingredients += (_owner(sandbox),)
    folder = "" if packages.is_empty else _digest(msgspec.json.encode(ingredients))
    if folder:
        install(cache / "venvs" / folder, packages, image, container, log, clock, sandbox)

    key = _digest(msgspec.json.encode((code.identity, *ingredients, *filter(None, [python]))))
    use = Parts(folder, code.checkout, code.mirror, image.id, Path(python).name)
    cache_use.record(cache, key, use)
    log.write(f"ready: {_describe(code, f'{spec.container.image}, {image.digest}')}")

    return BuiltEnvironment(
        python=python or interpreter.IN_IMAGE,
        paths=packages.paths,
        commit=" ".join(filter(None, (code.commit, image.digest))),
        key=key,
        note="\n".join(filter(None, (code.note, image.note))),
        packages=str(cache / "venvs" / folder) if folder else "",
        engine=image.engine,
        image=image.id,
        preload=image.preload,
        sandbox=sandbox,
    )


def _registry_login(assignment: Assignment, settings: Settings, log: BuildLog) -> str:
    """Return USER:PASSWORD for the registry of the image, if any, and hide it in the log."""
    secret = assignment.processor.spec.container.credentials
    if not secret:
        return ""
    login = secret_value(assignment, secret, str(settings.secret_keys))
    log.hide([login, login.partition(":")[2]])
    return login


def _describe(code: Code, python: str) -> str:
    return f"commit {code.commit}, {python}" if code.commit else python


def _venv(
    folder: Path,
    base: Interpreter,
    packages: Packages,
    log: BuildLog,
    clock: Clock,
    env: Mapping[str, str],
) -> str:
    """Return the interpreter of the environment with these packages, building it if missing."""
    python = python_of(folder)
    with build_lock(folder, clock=clock):
        if not python.exists():
            shutil.rmtree(folder, ignore_errors=True)
            caches = download_caches.shared(folder.parents[1], clock)
            with staging_folder(folder) as work:
                install_on_host(work, base.path, packages, log, clock, {**env, **caches})
                _move(work, folder)

        add_child_hook(folder)
        os.utime(folder)  # under the lock, so that no removal has begun
    return str(python)


def _move(work: Path, folder: Path) -> None:
    """Rewrite the paths in the scripts of an environment for its final folder."""
    old = str(work).encode()
    new = str(folder).encode()
    for script in scripts_of(work).iterdir():
        if script.is_symlink() or not script.is_file() or script.stat().st_size > _SHEBANG_BYTES:
            continue
        text = script.read_bytes()
        if old in text and b"\0" not in text:
            script.write_bytes(text.replace(old, new))


def _is_clean() -> bool:
    """Return whether the base interpreter lacks our packages, as we run in an environment."""
    return sys.prefix != sys.base_prefix


def _platform(base: Interpreter) -> tuple[str, ...]:
    return (base.full_version, base.path, platform.machine(), sys.platform)


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:24]
