"""Environments of processors: an interpreter or an image, import folders and a pinned commit.

The name of an environment is a digest of its content, so a host builds equal ones once and
deployments share them. A processor without requirements runs on the interpreter that ours is based
on: it sees none of our packages, but those that the host has installed for that interpreter.

The cache has its parts in `venvs`, `checkouts`, `git`, `pythons` and `images`. The record
`uses/KEY.json` lists the parts of one environment, and `prune` keeps the parts that a recent record
lists.
"""

from __future__ import annotations

import hashlib
import os
import platform
import re
import shutil
import sys
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from agentd.containers import images, interpreter
from agentd.containers.packages import install
from agentd.execution.os_user import OsUser, find_user, task_users
from agentd.execution.variables import secret_value, selected_variables
from agentd.host import checkout_owners, lasting_folders, user_builds, written_copies
from agentd.machine.inputs import BuiltEnvironment
from agentd.provisioning import projects
from agentd.provisioning.allowed_sources import check_assignment
from agentd.provisioning.builds import (
    BuildLog,
    build_lock,
    is_locked,
    staging_folder,
    unfinished_builds,
)
from agentd.provisioning.git_urls import passwords
from agentd.provisioning.installation import add_child_hook, install_on_host
from agentd.provisioning.interpreters import Interpreter
from agentd.provisioning.mirrors import NO_REDIRECTS, git_settings
from agentd.provisioning.packages import CodePackages, Packages
from agentd.provisioning.sources import Code, fetch_code
from flowctl.base import decoding
from flowctl.base.clock import Clock, SystemClock
from flowctl.base.config.settings import Settings, load
from flowctl.base.system.files import write_atomically
from flowctl.errors import BuildFailed, Denied, InvalidInput
from flowctl.model.addresses import address_of
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks import snapshots
from flowctl.model.networks.flow import ProcessorSpec, SourceKind
from flowctl.model.networks.snapshots import Blobs
from flowctl.recipe.dependencies.pyproject import allows
from flowctl.recipe.load.nodes import is_without_code
from flowctl.recipe.syntax import requirements
from flowctl.services.control import Control, open_control

_DIGEST = re.compile("[0-9a-f]{24}")
"""The beginning of all names that agents create in the cache, which may have other content."""
KEEP_UNUSED = 7 * 24 * 3600.0
"""Seconds for which an unused environment is kept."""
KEEP_UNUSED_UPLOAD = 3 * 3600.0
"""The same for the files of a project: each edit makes a checkout, and fetching one is quick."""
_SHEBANG_BYTES = 1 << 20


class _UsageRecord(msgspec.Struct, frozen=True):
    """The parts of an environment; the modification time of this record is that of its last use."""

    venv: str = ""
    commit: str = ""
    """The folder of the checkout."""
    mirror: str = ""
    image: str = ""
    """The id of the container image."""
    python: str = ""
    """The folder of the interpreter that is mounted in containers."""


def build(
    assignment: Assignment, *, settings: Settings | None = None, clock: Clock | None = None
) -> BuiltEnvironment:
    """Build the code and packages of a deployment on this host, or reuse a build.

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
        _builder(spec, settings)
        with open_control(settings, name="agentd build") as control:
            files = _lasting_folder(assignment, control)
            code = _fetch(assignment, Path(files).name, control, log, clock)
        return replace(_environment(assignment, code, settings, log, clock), files=files)
    except OSError as error:
        raise log.fail(f"the environment cannot be built: {error}") from error
    except (BuildFailed, Denied, InvalidInput) as error:
        log.write(f"failed: {error}")
        if not (isinstance(error, BuildFailed) and error.log):
            raise log.fail(str(error), remedy=error.remedy) from error
        raise


def _builder(spec: ProcessorSpec, settings: Settings) -> OsUser | None:
    """Return the user that installs the packages of a processor; None for that of the agent.

    Raises:
        Denied: this host requires `run_as`, and refuses the processor.
    """
    return find_user(spec, task_users(settings)) if settings.require_run_as else None


def _fetch(
    assignment: Assignment, network_id: str, control: Control, log: BuildLog, clock: Clock
) -> Code:
    """Fetch the code, and record the files of its checkout before any task runs in it."""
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
        return fetch_code(source, cache=cache, log=log, clock=clock)
    try:
        code = fetch_code(
            source, cache=cache, log=log, clock=clock, allowed=allowed, read=read, place=place
        )
    finally:  # a failure may follow the checkout
        for folder in filter(Path.exists, new_checkouts):
            written_copies.record_new(cache, folder.name)
    written_copies.record_use(cache, code.checkout, network, uploaded if source.snapshot else None)
    return code


def _lasting_folder(assignment: Assignment, control: Control) -> str:
    if is_without_code(assignment.processor.spec):
        return ""
    return lasting_folders.prepare(control, assignment.processor.network)


def _environment(
    assignment: Assignment, code: Code, settings: Settings, log: BuildLog, clock: Clock
) -> BuiltEnvironment:
    spec = assignment.processor.spec
    cache = settings.paths.cache
    variables = partial(selected_variables, assignment, str(settings.secret_keys))
    needs = CodePackages(spec.source, code, cache, log, variables, assignment.processor.network)
    if spec.container.image:
        return _build_container(assignment, code, needs, settings, log, clock)
    if spec.interpreter:
        return _existing(spec.interpreter, code, cache, log)
    started = clock.now().timestamp()
    try:
        return _build(spec, code, needs, settings, log, clock)
    finally:
        if code.checkout:
            written_copies.record_build_output(cache, code.checkout, started)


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

    Those in `keep` are marked as used now, so that other agents that share the cache keep them too.
    A checkout into which tasks have written stays.
    """
    settings = settings or load()
    clock = clock or SystemClock()
    cache = settings.paths.cache
    now = clock.now().timestamp()
    before = now - KEEP_UNUSED
    needed: set[str] = set()
    for record in sorted((cache / "uses").glob("*.json")):
        if not _DIGEST.match(record.name):
            continue
        if record.stem in keep:
            os.utime(record, (now, now))
        if record.stat().st_mtime >= before:
            use = _read_use(record)
            needed |= {use.venv, use.mirror, use.image, use.python}
            if record.stat().st_mtime >= _cutoff(use.commit, before):
                needed.add(use.commit)
        else:
            record.unlink(missing_ok=True)
    removed = images.remove_unused(cache, needed, before)
    for subfolder in ("venvs", "checkouts", "git", interpreter.FOLDER):
        removed += _prune_folder(cache / subfolder, needed, before, clock)
    written_copies.forget_removed(cache)
    checkout_owners.forget_removed(settings.paths, before)
    return removed


def unused_images(
    age: float,
    is_removal: bool,
    *,
    keep: Callable[[], set[str]],
    settings: Settings,
    clock: Clock | None = None,
) -> list[str]:
    """Return the ids of the images that were unused for `age` seconds; `is_removal` removes them.

    `keep` returns the environments in use.
    """
    cache = settings.paths.cache
    kept = keep()
    before = (clock or SystemClock()).now().timestamp() - age
    needed = {
        _read_use(record).image
        for record in (cache / "uses").glob("*.json")
        if record.stem in kept or record.stat().st_mtime >= before
    }
    return images.remove_unused(cache, needed, before, is_dry_run=not is_removal)


def _existing(python: str, code: Code, cache: Path, log: BuildLog) -> BuiltEnvironment:
    """Return the environment of an interpreter that a recipe names; only executors may run that."""
    if not (Path(python).is_file() and os.access(python, os.X_OK)):
        remedy = "correct `python`, or run the processor on another `host`"
        raise log.fail(f"this host has no interpreter {python}", remedy=remedy)
    key = _digest(msgspec.json.encode((code.identity, python)))
    _record(cache, key, _UsageRecord("", code.checkout, code.mirror))
    log.write(f"ready: {_describe(code, python)}")
    return BuiltEnvironment(
        python=python, paths=code.paths, commit=code.commit, key=key, note=code.note
    )


def _build(
    spec: ProcessorSpec,
    code: Code,
    needs: CodePackages,
    settings: Settings,
    log: BuildLog,
    clock: Clock,
) -> BuiltEnvironment:
    cache = settings.paths.cache
    allowed = settings.allowed_sources
    base, python_note = needs.interpreter(spec.python)
    packages = needs.packages(check_requirements(spec), base.full_version, allowed)
    python = base.path
    venv = ""
    ingredients = (packages.requirements, _platform(base), *packages.inputs)
    if user := _builder(spec, settings):
        ingredients += (f"user {user.name}",)
    if not (packages.is_empty and _is_clean()):
        venv = _digest(msgspec.json.encode(ingredients))
        git = git_settings(NO_REDIRECTS) if allowed else {}
        folder = cache / "venvs" / venv
        if user:
            job = user_builds.Job(folder, base.path, packages, git)
            python = user_builds.provide(job, user, cache, log, clock)
        else:
            python = _venv(folder, base, packages, log, clock, git)
    key = _digest(msgspec.json.encode((code.identity, *ingredients)))
    _record(cache, key, _UsageRecord(venv, code.checkout, code.mirror))
    log.write(f"ready: {_describe(code, python)}")
    note = "\n".join(filter(None, (code.note, python_note)))
    return BuiltEnvironment(
        python=python, paths=packages.paths, commit=code.commit, key=key, note=note
    )


def _build_container(
    assignment: Assignment,
    code: Code,
    needs: CodePackages,
    settings: Settings,
    log: BuildLog,
    clock: Clock,
) -> BuiltEnvironment:
    """Fetch the image, and install the packages for it."""
    spec = assignment.processor.spec
    cache = settings.paths.cache
    allowed = settings.allowed_sources
    login = _registry_login(assignment, settings, log)
    is_program = spec.source.kind is SourceKind.COMMAND
    python = interpreter.prepare(cache, log, clock) if is_program else ""
    image = images.prepare(
        spec.container,
        login,
        cache=cache,
        log=log,
        clock=clock,
        is_strict=bool(allowed),
        python=python,
    )
    if not allows(required := needs.required_python(), image.python):
        message = f"the image has Python {image.python}, but the code requires {required}"
        raise log.fail(message, remedy="choose another image")
    packages = needs.packages(check_requirements(spec), image.python, allowed)
    ingredients = (image.id, packages.requirements, *packages.inputs)
    folder = "" if packages.is_empty else _digest(msgspec.json.encode(ingredients))
    if folder:
        install(cache / "venvs" / folder, packages, image, spec.container, log, clock)
    key = _digest(msgspec.json.encode((code.identity, *ingredients, *filter(None, [python]))))
    use = _UsageRecord(folder, code.checkout, code.mirror, image.id, Path(python).name)
    _record(cache, key, use)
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
    python = folder / "bin" / "python"
    if not python.exists():
        with build_lock(folder, clock=clock):
            if not python.exists():
                shutil.rmtree(folder, ignore_errors=True)
                with staging_folder(folder) as work:
                    install_on_host(work, base.path, packages, log, clock, env)
                    _move(work, folder)
    add_child_hook(folder)
    os.utime(folder)
    return str(python)


def _move(work: Path, folder: Path) -> None:
    """Rewrite the paths in the scripts of an environment for its final folder."""
    old = str(work).encode()
    new = str(folder).encode()
    for script in (work / "bin").iterdir():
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


def _record(cache: Path, key: str, use: _UsageRecord) -> None:
    record = cache / "uses" / f"{key}.json"
    record.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomically(record, msgspec.json.encode(use), is_durable=False)


def _read_use(record: Path) -> _UsageRecord:
    try:
        return decoding.decode(record.read_bytes(), _UsageRecord)
    except (OSError, msgspec.DecodeError, msgspec.ValidationError):
        return _UsageRecord()


def _prune_folder(parent: Path, needed: set[str], before: float, clock: Clock) -> list[str]:
    if not parent.is_dir():
        return []
    removed = []
    for work, target in unfinished_builds(parent):
        if _DIGEST.match(work.name) and not is_locked(target):
            shutil.rmtree(work, ignore_errors=True)
            removed.append(work.name)
    for folder in sorted(parent.iterdir()):
        is_finished_build = _DIGEST.match(folder.name) and ".tmp-" not in folder.name
        if is_finished_build and folder.is_dir() and folder.name not in needed:
            removed += _remove(folder, _cutoff(folder.name, before), clock)
    return removed


def _cutoff(name: str, before: float) -> float:
    """Return since when a folder must have been used to stay; `before` applies to most folders."""
    if name.endswith(projects.SUFFIX):
        return before + KEEP_UNUSED - KEEP_UNUSED_UPLOAD
    return before


def _remove(folder: Path, before: float, clock: Clock) -> list[str]:
    """Remove a folder unused since `before`, unless it holds data or a builder uses it now."""
    with suppress(BuildFailed), build_lock(folder, clock=clock, wait=0.0):
        if folder.stat().st_mtime < before and not _may_hold_data(folder):
            gone = folder.with_name(f"{folder.name}.tmp-{os.getpid()}")
            folder.rename(gone)
            shutil.rmtree(gone, ignore_errors=True)
            return [folder.name]
    return []


def _may_hold_data(folder: Path) -> bool:
    parent = folder.parent
    return parent.name == "checkouts" and written_copies.may_hold_data(parent.parent, folder.name)
