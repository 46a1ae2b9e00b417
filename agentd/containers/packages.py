"""Packages of processors in containers: pip installs them in the image, into a folder of the cache.

So they fit the Python and the libraries of the image, whatever this host has.
"""

from __future__ import annotations

import importlib.util
import os
import sysconfig
from collections.abc import Iterator
from pathlib import Path

from msgspec import structs

from agentd.containers.engine import MOUNT, engine_name, run_command, run_for_build
from agentd.containers.images import Image, has_no_python
from agentd.containers.interpreter import IN_IMAGE
from agentd.provisioning.builds import BuildLog, build_once
from agentd.provisioning.packages import Installation, Packages
from flowctl.clock import Clock
from flowctl.errors import BuildFailed
from flowctl.model.networks.container import Container

_INSTALL_SECONDS = 1200.0
_PIP = """
import importlib.util, runpy, sys
if importlib.util.find_spec("pip") is None:
    sys.path.insert(0, sys.argv[1])
del sys.argv[1]
runpy.run_module("pip", run_name="__main__", alter_sys=True)
"""
"""Runs the pip of the image; if it has none, that of the wheel which the first argument names."""
_PASSED = ("PIP_", "http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
"""Beginnings of the variables of the agent that pip gets."""


def install(
    folder: Path,
    packages: Packages,
    image: Image,
    container: Container,
    log: BuildLog,
    clock: Clock,
) -> None:
    """Install requirements into a folder of the cache, unless it exists.

    Raises:
        BuildFailed: pip fails, or the image cannot run it.
    """

    def fill(work: Path) -> None:
        for step in packages.installations:
            _run_pip(work, step, image, container, log)
        packages.write_metadata(work)

    build_once(folder, fill, clock=clock)


def _run_pip(
    work: Path, step: Installation, image: Image, container: Container, log: BuildLog
) -> None:
    is_podman = engine_name(image.engine) == "podman"
    # Of both, the files belong to the user of the agent, who must be able to remove them.
    user = "0" if is_podman else f"{os.getuid()}:{os.getgid()}"
    # Code without a network needs its packages all the same.
    network = "" if container.network == "none" else container.network
    target, wheel = f"{MOUNT}/packages", _bundled_pip()
    command = run_command(
        image.engine,
        image.id,
        structs.replace(
            container, network=network, user=user, volumes=(f"{work}:{target}",), entrypoint=""
        ),
        [
            *(IN_IMAGE, "-c", _PIP, f"{MOUNT}/{wheel.name}" if wheel else ""),
            *("install", "--no-input", "--progress-bar=off", "--no-cache-dir"),
            *("--disable-pip-version-check", "--root-user-action=ignore"),
            *(f"--target={target}", *step.prepare(work, target)),
        ],
        mounts={str(path): str(path) for path in _local(step)}
        | ({f"{MOUNT}/{wheel.name}": str(wheel)} if wheel else {}),
        options=[f"--env={name}" for name in os.environ if name.startswith(_PASSED)],
    )
    what = "installing the requirements in the image"
    shown = [
        engine_name(image.engine),
        "run",
        container.image,
        "pip",
        "install",
        "-r",
        "requirements.txt",
    ]
    try:
        run_for_build(image.engine, command, what, log=log, timeout=_INSTALL_SECONDS, shown=shown)
    except BuildFailed as error:
        if has_no_python(error):
            raise log.fail(
                f"the image {container.image} contains no python3 to install the requirements",
                remedy="remove `requirements`, and install the packages when the image is built",
            ) from error
        raise


def _local(step: Installation) -> Iterator[Path]:
    """Yield the folders of this host that contain required packages."""
    for local in step.local_packages():
        path = Path(local.path)
        yield path if path.is_dir() else path.parent


def _bundled_pip() -> Path | None:
    """Return the wheel of pip that comes with the Python of this agent, if it has one."""
    spec = importlib.util.find_spec("ensurepip")
    folders = [Path(spec.origin).parent / "_bundled"] if spec and spec.origin else []
    if shared := sysconfig.get_config_var("WHEEL_PKG_DIR"):
        folders.append(Path(shared))
    return next((wheel for folder in folders for wheel in sorted(folder.glob("pip-*.whl"))), None)
