"""Images of processors: pull them, start Python in them, and remove those that are no longer used.

A record in the cache names each image that was checked on this host. Only images that flowctl
pulled are removed. An image that was pulled with the login of an app is private: another app gets
it only after a pull of its own.
"""

import base64
import platform
import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import Struct

from agentd.containers import interpreter
from agentd.containers.engine import (
    engine_environment,
    engine_name,
    find_engine,
    forbidden_engine,
    run_command,
    run_for_build,
)
from agentd.provisioning.builds import BuildLog, build_lock, run
from agentd.provisioning.interpreters import PRINT_VERSION
from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.base.system import procfs
from flowctl.base.system.files import write_atomically
from flowctl.errors import BuildFailed
from flowctl.model.networks.container import REGISTRY, Container, Pull, full_name
from flowctl.model.networks.python_versions import USE_NEWER, why_too_old

FOLDER = "images"
"""The folder of the records in the cache."""
PULL_SECONDS = 3600.0
CHECK_SECONDS = 120.0
_MAX_LAYER = 1 << 50
_PLATFORMS = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "i686": "386"}
"""Names of this machine's architecture in images."""
_MISSING = re.compile("no such image|image not known", re.IGNORECASE)
_NO_PYTHON = re.compile(
    rf"{interpreter.IN_IMAGE}\W{{1,4}}(executable file )?(not found|no such file)", re.IGNORECASE
)
"""What engines and shells print; the output of pip may contain the name and these words, too."""


class Image(NamedTuple):
    """An image that this host has, and in which Python runs."""

    engine: str
    """Path of the program that runs it."""
    id: str
    """Names exactly this image, even after its tag was moved."""
    digest: str
    """The digest in the registry; that of the image on this host if it was built there."""
    note: str = ""
    """A note for users, such as that the registry could not be reached."""
    preload: str = ""
    """The variable LD_PRELOAD of the image."""
    python: str = ""
    """The full version of its Python."""


class _ImageRecord(Struct, frozen=True):
    """An image that was checked; the modification time of the record is that of its last use."""

    engine: str
    id: str
    was_pulled: bool = False
    """By flowctl, which therefore may remove it."""
    checked: tuple[str, ...] = ()
    """The ways of starting Python that were tried successfully."""
    python: str = ""
    """The version of the Python in the image, if that was started."""
    apps: tuple[str, ...] = ()
    """The IDs of the only apps that may use it; empty if it is not private."""
    is_public: bool = False
    """Whether an app has got it without a login."""


class _Config(Struct, frozen=True, rename="pascal"):
    """The settings of an image."""

    env: tuple[str, ...] | None = ()


class _ImageInspection(Struct, frozen=True, rename="pascal"):
    """What the engine reports about an image."""

    id: str
    digest: str = ""
    repo_digests: tuple[str, ...] | None = ()
    architecture: str = ""
    config: _Config | None = None

    @property
    def shown(self) -> str:
        """The digest for users."""
        digests = [name.partition("@")[2] for name in self.repo_digests or ()]
        return self.digest or next(iter(digests), "") or f"sha256:{self.id.removeprefix('sha256:')}"

    @property
    def preload(self) -> str:
        """The variable LD_PRELOAD."""
        variables = (self.config and self.config.env) or ()
        assignments = (line.partition("=") for line in variables)
        return next((value for name, _, value in assignments if name == interpreter.PRELOAD), "")


def prepare(
    container: Container,
    login: str,
    *,
    cache: Path,
    log: BuildLog,
    clock: Clock,
    is_strict: bool,
    python: str = "",
    app: str = "",
) -> Image:
    """Return the image of a container, pulled and checked; `login` is USER:PASSWORD or empty.

    With `is_strict` a short name means the public registry, not an image built on this host.
    `python` is the folder of the interpreter to mount; by default the image must contain one.
    `app` is the ID of the app, if it is kept from others.

    Raises:
        BuildFailed: there is no container engine or no such image, or its Python cannot be used.
    """
    engine = _require_engine(log)
    name = full_name(container.image) if is_strict else container.image

    # All spellings share the lock, or one could find a private image before it has its record.
    short_name = full_name(container.image).rpartition("/")[2].removesuffix(":latest")
    with build_lock(cache / FOLDER / _file_name(short_name), clock=clock):
        previous = _inspect(engine, name, log)
        if previous and _is_of_others(_read(_record_file(cache, previous)), app):
            image, note = _pull_private(engine, container, login, log), ""
        else:
            image, note = _pull(engine, container, login, previous, log)

        path = _record_file(cache, image)
        record = _read(path) or _ImageRecord(engine, image.id)
        record = msgspec.structs.replace(
            record, was_pulled=record.was_pulled or previous is None or previous.id != image.id
        )
        record = _with_user(record, app, has_login=bool(login))
        write_atomically(path, msgspec.json.encode(record), is_durable=False)  # the check may fail

        options = (container.entrypoint, container.user, container.network, container.volumes)
        start_method = repr((*options, python) if python else options)
        if start_method not in record.checked or not (python or record.python):
            version = _check(engine, image, container, log, python)
            record = msgspec.structs.replace(
                record,
                checked=(*record.checked, start_method),
                python=record.python if python else version,
            )
        write_atomically(path, msgspec.json.encode(record), is_durable=False)

    # Not with the start above: the record may be one of a release that accepted this version.
    if not python and (reason := why_too_old(record.python)):
        raise log.fail(f"the image {container.image} contains {reason}", remedy=USE_NEWER)

    return Image(engine, image.id, image.shown, note, image.preload, record.python or "3")


def _record_file(cache: Path, image: _ImageInspection) -> Path:
    return cache / FOLDER / f"{_file_name(image.id)}.json"


def _is_of_others(record: _ImageRecord | None, app: str) -> bool:
    return bool(app and record and record.apps and app not in record.apps)


def _with_user(record: _ImageRecord, app: str, *, has_login: bool) -> _ImageRecord:
    """Return the record of an image after an app has got it."""
    if app in record.apps or record.is_public or not record.was_pulled:
        return record
    if has_login:
        return msgspec.structs.replace(record, apps=(*record.apps, app))
    return msgspec.structs.replace(record, apps=(), is_public=True) if app else record


def _pull_private(engine: str, container: Container, login: str, log: BuildLog) -> _ImageInspection:
    """Return an image that this host has for other apps, if the registry gives it to this one."""
    if container.pull is Pull.NEVER or container.image.startswith("localhost/"):
        raise log.fail(
            f'this host has the image "{container.image}" only by the credentials of another app',
            remedy="name its registry, set `credentials`, and write pull: missing",
        )
    return _pull(engine, container, login, None, log)[0]


def _require_engine(log: BuildLog) -> str:
    """Return the container engine of this host; fail the build if it has none that it may use."""
    if engine := find_engine():
        return engine
    if forbidden := forbidden_engine():
        remedy = f"run as root: flowctl service install {forbidden}"
        raise log.fail(f"the systemd unit of this agent does not allow {forbidden}", remedy=remedy)
    remedy = "install podman or docker, or remove `container`"
    raise log.fail("this host has no container engine", remedy=remedy)


def remove_unused(
    cache: Path, needed: set[str], before: float, *, is_dry_run: bool = False
) -> list[str]:
    """Remove the images that flowctl pulled and that are unused since `before`; return their ids.

    With `is_dry_run`, only return them.
    """
    removed = []
    for path in sorted((cache / FOLDER).glob("*.json")):
        record = _read(path)
        if record is None or record.id in needed or path.stat().st_mtime >= before:
            continue

        if is_dry_run:
            if record.was_pulled:
                removed.append(record.id)
            continue

        if record.was_pulled:
            if not _remove(record, BuildLog(cache / FOLDER / "removed.log")):
                continue  # a container uses it, or a person has given it another name
            removed.append(record.id)
        path.unlink(missing_ok=True)

    return removed


def _remove(record: _ImageRecord, log: BuildLog) -> bool:
    """Remove an image; return whether it is gone."""
    command = [record.engine, "image", "rm", record.id]
    try:
        run(command, "removing it", log=log, timeout=CHECK_SECONDS, env=engine_environment())
    except BuildFailed as error:
        return bool(_MISSING.search(str(error)))
    return True


def _inspect(engine: str, name: str, log: BuildLog) -> _ImageInspection | None:
    """Return an image of this host; None if it has none of this name.

    Raises:
        BuildFailed: the engine cannot be used.
    """
    command = [engine, "image", "inspect", name]
    try:
        text = run(
            command,
            "looking for the image",
            log=log,
            timeout=CHECK_SECONDS,
            env=engine_environment(),
            is_logged=False,
        )
    except BuildFailed as error:
        if _MISSING.search(str(error)):
            return None
        raise _explain(error, engine, log) from error
    # Warnings of the engine may precede the JSON.
    return decoding.decode(text[text.index("[\n") :].encode(), list[_ImageInspection])[0]


def _pull(
    engine: str, container: Container, login: str, present: _ImageInspection | None, log: BuildLog
) -> tuple[_ImageInspection, str]:
    """Return the image after pulling it if necessary, and a note."""
    name = container.image
    is_local = name.startswith("localhost/")  # built on this host: there is no such registry
    if present and (is_local or container.pull is not Pull.ALWAYS):
        return present, ""

    if is_local or container.pull is Pull.NEVER:
        other = "name the registry that has it" if is_local else "write pull: missing"
        remedy = f"build or load it on this host, or {other}"
        raise log.fail(f'this host has no image "{name}"', remedy=remedy)

    full = full_name(name)
    try:
        with _login_options(engine, full, login) as (before, after):
            command = [engine, *before, "pull", *after, full]
            run(
                command,
                f"pulling the image {full}",
                log=log,
                timeout=PULL_SECONDS,
                env=engine_environment(),
                max_file_size=_MAX_LAYER,
            )
    except BuildFailed as error:
        if present is None:
            raise _explain(error, engine, log, full) from error
        note = f"the image cannot be pulled; using {present.shown[:19]} from an earlier pull"
        log.write(note)
        return present, note

    pulled = _inspect(engine, full, log)
    if pulled is None:
        raise log.fail(f"{engine_name(engine)} pulled {full}, but cannot find it")
    return pulled, ""


@contextmanager
def _login_options(engine: str, image: str, login: str) -> Iterator[tuple[list[str], list[str]]]:
    """Yield the options before and after `pull` that log in to the registry of an image."""
    if not login:
        yield [], []
        return
    registry = image.partition("/")[0]
    address = "https://index.docker.io/v1/" if registry == REGISTRY else registry
    with tempfile.TemporaryDirectory(prefix="flowctl-login-") as folder:
        document = {"auths": {address: {"auth": base64.b64encode(login.encode()).decode()}}}
        file = Path(folder, "config.json")
        file.touch(mode=0o600)
        file.write_bytes(msgspec.json.encode(document))
        is_podman = engine_name(engine) == "podman"
        yield ([], [f"--authfile={file}"]) if is_podman else ([f"--config={folder}"], [])


def _check(
    engine: str, image: _ImageInspection, container: Container, log: BuildLog, python: str
) -> str:
    """Start Python as executors do; check and return its version."""
    command = interpreter.command() if python else [interpreter.IN_IMAGE, "-I", "-S"]
    command = run_command(
        engine,
        image.id,
        container,
        [*command, "-c", PRINT_VERSION],
        mounts={interpreter.PLACE: python} if python else {},
        options=interpreter.without_preload(image.preload) if python else (),
    )

    if python and not procfs.has_emulators():
        _check_platform(image, container, log)  # Python is that of this host, and starts anyway

    try:
        what = "starting Python in a container"
        text = run_for_build(engine, command, what, log=log, timeout=CHECK_SECONDS)
    except BuildFailed as error:
        _check_platform(image, container, log)
        if not python and has_no_python(error):
            raise log.fail(
                f"the image {container.image} contains no python3, which functions need",
                remedy=(
                    "install Python 3.11 or newer in the image, or use one such as python:3.15-slim"
                ),
            ) from error
        raise _explain(error, engine, log) from error

    version = re.search(r"^python (\d+) (\d+) (\d+)$", text, re.MULTILINE)
    if version is None:
        raise log.fail(
            f"the entrypoint of {container.image} does not start Python",
            remedy='end the script with exec "$@"',
        )

    return ".".join(version.groups())


def _check_platform(image: _ImageInspection, container: Container, log: BuildLog) -> None:
    machine = _PLATFORMS.get(platform.machine(), platform.machine())
    if image.architecture not in ("", machine):
        raise log.fail(
            f"the image {container.image} is for {image.architecture}, and this host is {machine}",
            remedy=(
                f"build it for {machine} too, or limit the processor to other hosts with `labels`"
            ),
        )


def has_no_python(error: BuildFailed) -> bool:
    """Return whether a container did not start because its image contains no Python."""
    return bool(_NO_PYTHON.search(str(error)))


_REMEDIES = {
    "unauthorized|authentication required|access denied|denied:": (
        "log in with `{engine} login` as the user of the agent, or set `credentials`"
    ),
    "manifest unknown|not found|name unknown": (
        "check name and tag; an image that was built on this host with podman is localhost/NAME"
    ),
    "docker daemon|docker.sock|cannot connect to podman": (
        "start the service of {engine}, and let the user of the agent use it"
    ),
    "newuidmap|subuid|subgid|unable to setup user|cannot clone": (
        "add the user of the agent to /etc/subuid and /etc/subgid, or remove `user`; "
        "if the agent is a systemd service, run as root: flowctl service install podman"
    ),
    "slirp4netns|pasta": "write network: host or network: none, or let the user open /dev/net/tun",
    "statfs .*: no such file": "create this folder on the host, or correct `volumes`",
    "no space left": "free disk space: {engine} system prune",
}
"""Remedies by what the engine prints."""


def _explain(error: BuildFailed, engine: str, log: BuildLog, image: str = "") -> BuildFailed:
    """Return an error of the engine with a remedy."""
    text = str(error)
    remedies = (
        remedy for pattern, remedy in _REMEDIES.items() if re.search(pattern, text, re.IGNORECASE)
    )
    remedy = next(remedies, "try it by hand: {engine} " + (f"pull {image}" if image else "info"))
    return log.fail(text, remedy=remedy.format(engine=engine_name(engine)))


def _file_name(image: str) -> str:
    return re.sub(r"[^\w.-]", "-", image.removeprefix("sha256:"))


def _read(path: Path) -> _ImageRecord | None:
    with suppress(OSError, msgspec.MsgspecError):
        return decoding.decode(path.read_bytes(), _ImageRecord)
    return None
