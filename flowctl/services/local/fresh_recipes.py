"""Reads a recipe again and again, each time in a new process.

The modules of an `App` cannot be imported twice.
"""

import os
import subprocess
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import msgspec

from flowctl.base import decoding
from flowctl.base.system.processes import kill_tree
from flowctl.errors import FlowError, InvalidInput, RecipeError
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.networks.recipe_reading import Recipe
lazy from flowctl.services.networks import python_flows

_PAUSE = 0.5
"""Seconds between two looks at whether a slow import is still needed."""


class Refinement(msgspec.Struct, frozen=True):
    """The files that refine a recipe, with absolute paths, and the values of its variables."""

    files: tuple[str, ...] = ()
    variables: dict[str, str] = {}


class _Request(msgspec.Struct, frozen=True):
    applied: NetworkSpec | None
    refinement: Refinement


class _Answer(msgspec.Struct, frozen=True):
    recipes: list[Recipe] = []
    error: str = ""


class RecipeReader:
    """Keeps the next process ready, so that a read takes only the imports of the project."""

    def __init__(
        self,
        location: str,
        folder: Path,
        environ: Mapping[str, str],
        refinement: Refinement | None = None,
    ) -> None:
        self._refinement = refinement or Refinement()
        self._location = location
        self._folder = folder
        self._environ = environ
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def files(self) -> list[Path]:
        """The files that it reads, if its places are files or folders."""
        paths = [self._folder / location for location in (self._location, *self._refinement.files)]
        return [*paths, *(file for location in paths for file in location.glob("*.y*ml"))]

    def prepare(self) -> subprocess.Popen[bytes]:
        """Start the process for the next read, unless it waits already."""
        # Without -B, two edits of equal size within a second would look alike to the next import.
        self._process = self._process or subprocess.Popen(
            [sys.executable, "-B", "-P", "-m", __name__, self._location],
            cwd=self._folder,
            env=self._environ,
            start_new_session=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )
        return self._process

    def read(
        self, is_outdated: Callable[[], bool] = bool, applied: NetworkSpec | None = None
    ) -> Recipe | None:
        """Return the recipe that is to replace `applied`.

        Returns None if it became outdated while it was read.

        Raises:
            InvalidInput: it is invalid, or its modules cannot be imported.
        """
        process = self.prepare()
        start = msgspec.json.encode(_Request(applied, self._refinement)) + b"\n"
        text = None

        try:
            while text is None:
                with suppress(subprocess.TimeoutExpired):
                    text, _ = process.communicate(start, _PAUSE)
                start = b""
                if text is None and is_outdated():
                    return None
        finally:
            self.close()

        if not text:
            message = (
                f"importing {self._location} ended the process with status {process.returncode}"
            )
            raise InvalidInput(message)

        answer = decoding.decode(text, _Answer)
        if len(answer.recipes) != 1:
            raise InvalidInput(answer.error or f"{self._location} has several recipes: name one")
        return answer.recipes[0]

    def close(self) -> None:
        """End the process."""
        process = self._process
        self._process = None
        if process:
            with process:
                kill_tree(process.pid, __name__)
                process.kill()  # it may not have its arguments yet


def explain(error: FlowError) -> str:
    """Return an error with its problems and its remedy."""
    if isinstance(error, RecipeError):
        return "\n".join(
            f"{problem.source or error.source}: {problem}" for problem in error.problems
        )
    return "; ".join(filter(None, (error.message, error.remedy)))


def _main(location: str) -> None:
    output = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # modules may print
    for module in ("parse", "validate"):
        import_module(f"flowctl.recipe.load.{module}")

    if line := sys.stdin.buffer.readline():
        request = decoding.decode(line, _Request)
        try:
            found = python_flows.read(
                [location, *request.refinement.files],
                variables=request.refinement.variables,
                is_private=True,
                applied=lambda _: request.applied,
            )
            answer = _Answer(found)
        except FlowError as error:
            answer = _Answer(error=explain(error))

        output.write(msgspec.json.encode(answer))
        output.close()

    os._exit(0)  # modules may have started threads


if __name__ == "__main__":
    _main(sys.argv[1])
