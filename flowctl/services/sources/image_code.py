"""Read Python modules that are installed in container images."""

import os
import shutil
import subprocess

from flowctl.errors import InvalidInput, NotFound
from flowctl.recipe.syntax.safe_arguments import image_problem

ENGINES = ("podman", "docker")
_ENGINE_TIMEOUT = 600.0
"""Seconds that pulling an image may take."""
_PROGRAM = """\
import importlib.util, sys
try:
    found = importlib.util.find_spec(sys.argv[1])
except ImportError:
    found = None
if found is None or not str(found.origin).endswith(".py"):
    sys.exit(3)
with open(found.origin, "rb") as file:
    sys.stdout.buffer.write(file.read())
"""
"""Prints the source code of a module without running it."""
_MISSING = 3


def find_engine() -> str:
    """Return the path of podman, or of docker if there is no podman or DOCKER_HOST is set.

    It is empty if there is neither.
    """
    names = reversed(ENGINES) if os.environ.get("DOCKER_HOST") else ENGINES
    return next(filter(None, map(shutil.which, names)), "")


def read_module(image: str, module: str) -> str:
    """Return the text of a module in an image, which is pulled if this host does not have it.

    Raises:
        InvalidInput: this host has no engine, or the image cannot be run.
        NotFound: the image has no such module.
    """
    if problem := image_problem(image):
        raise InvalidInput(problem)
    if not (engine := find_engine()):
        raise InvalidInput("this host has neither podman nor docker to read the image with")

    name = module.partition(":")[0]
    command = [engine, "run", "--rm", "--network=none", "--entrypoint=python3", image]
    try:
        process = subprocess.run(
            [*command, "-c", _PROGRAM, name],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_ENGINE_TIMEOUT,
            check=False,
        )
    except (OSError, subprocess.SubprocessError) as error:
        raise InvalidInput(f"cannot read {image}: {error}") from error

    if process.returncode == _MISSING:
        raise NotFound("module", name, remedy=f"enter a module that {image} contains")
    if process.returncode:
        errors = process.stderr.decode(errors="replace").strip().splitlines() or [
            "the engine failed"
        ]
        raise InvalidInput(f"cannot read {image}: {errors[-1]}")
    return process.stdout.decode(errors="replace")
