"""The paths that code may use if it runs as the user of the agent.

Landlock can only allow a folder with all that is below it. To keep one path closed, each entry
beside it and beside its parents is allowed instead. So these parents cannot get new entries.
"""

import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from agentd.execution.os_user import OsUser
from flowctl.base.system import procfs
lazy from agentd.runtime.confinement import ALL, LIST, READ

Rule = tuple[str, int]
"""A path without links, and the rights below it."""


class Protected(Struct, frozen=True, kw_only=True):
    """What code must not change; no path has a link in it."""

    hidden: tuple[str, ...]
    """The files of flowctl and of all apps, and the settings and keys of the agent's user."""
    read_only: tuple[str, ...]
    """The programs that the agent runs."""
    home: str = ""
    """It is closed, except for the folders that the app names."""

    def hides(self, path: Path) -> str:
        """Return the hidden place that a path is in; empty if there is none."""
        resolved = path.resolve()
        return next((place for place in self.hidden if resolved.is_relative_to(place)), "")

    def holds(self, path: Path) -> str:
        """Return a protected place that a mount of a folder would show; else an empty text."""
        resolved = path.resolve()
        if resolved.is_relative_to(procfs.SELF.parent):  # variables and files of other processes
            return str(procfs.SELF.parent)
        return next((place for place in self.hidden if Path(place).is_relative_to(resolved)), "")

    def replaceable(self, path: Path) -> Path | None:
        """Return the first place on the way to a path that some app could replace by a link."""
        return OsUser.of_process().replaceable(path, is_fixed=self._has_fixed_entries)

    def _has_fixed_entries(self, folder: Path) -> bool:
        folder = folder.resolve()
        is_above = any(Path(place).is_relative_to(folder) for place in self.hidden)
        return is_above or any(map(folder.is_relative_to, self.read_only))

    def rules(self, own: Iterable[str], source: str, interpreter: str) -> list[Rule]:
        """Return the rules for an app with folders of its own, and those that its recipe names."""
        closed = [*self.hidden, *self.read_only, *filter(None, [self.home])]
        rules = [*_beside(Path("/"), ALL, closed), ("/etc", LIST)]

        for place in self.read_only:
            below = [path for path in self.hidden if Path(path).is_relative_to(place)]
            rules += _beside(Path(place), READ, below, of_parents=LIST)

        if source:
            closed = [*self.hidden, *self.read_only]
            rules += _beside(Path(source).resolve(), ALL, closed, of_parents=LIST)
        for prefix in _prefixes(interpreter):
            rules += self._of_interpreter(prefix)

        return [*rules, *((os.path.realpath(folder), ALL) for folder in own)]

    def _of_interpreter(self, prefix: Path) -> Iterator[Rule]:
        # Tools such as uv and pyenv keep interpreters among the settings in the home.
        above = {
            str(folder)
            for folder in prefix.parents
            if str(folder.parent) == self.home and folder.name.startswith(".")
        }
        closed = [place for place in self.hidden if place not in above]
        return _beside(prefix, READ, closed, of_parents=LIST)


def _prefixes(interpreter: str) -> set[Path]:
    """Return the folders of an interpreter: its environment, and the installation below that."""
    programs = (Path(interpreter), Path(interpreter).resolve()) if interpreter else ()
    folders = {program.parent.parent.resolve() for program in programs}
    return {folder for folder in folders if any(folder.glob("lib/python3*"))}


def _beside(top: Path, rights: int, closed: Sequence[str], of_parents: int = 0) -> Iterator[Rule]:
    """Yield rules for all below `top`, except the `closed` paths; their parents get less."""
    name = str(top).rstrip("/") + "/"
    if any(name.startswith(f"{path}/") for path in closed):
        return

    below = [path for path in closed if path.startswith(name)]
    if not below:
        yield str(top), rights
        return

    if of_parents:
        yield str(top), of_parents
    with suppress(OSError):
        for entry in top.iterdir():
            if entry.name.isprintable():  # rules travel as JSON
                yield from _beside(entry, rights, below, of_parents)
