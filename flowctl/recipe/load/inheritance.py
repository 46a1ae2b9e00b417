"""What a processor takes from the top level of its recipe, and from its application.

An export shows these values under the processor. So `!override` and `!reset` on a processor also
drop the inherited values, unless these come from the same file as the tag or from a later one.

Files are counted from 0. An `owner` is the path of a processor, or `()` for the top level.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

lazy from flowctl.base.text import path_text

KeyPath = tuple[str, ...]
Values = Mapping[str, Any]
INHERITED = ("env", "env_file")
"""The keys that the top level sets for all processors with code."""


@dataclass
class Inheritance:
    """Which files have written and dropped each path; an `env_file` has its `entry_name` there."""

    folder: str = ""
    """Where the paths of the merged document start."""
    written: dict[KeyPath, list[int]] = field(default_factory=dict)
    dropped: dict[KeyPath, int] = field(default_factory=dict)
    """The last file that has `!override` or `!reset` at a path."""
    importers: dict[str, str] = field(default_factory=dict)
    """For a queue, the processor that names its application; the tags there count for the queue."""
    withheld: set[KeyPath] = field(default_factory=set)

    def passed(self, values: Values, owner: KeyPath, heir: str, *, origin: int = 0) -> Values:
        """Return the values of an owner without those that a processor has dropped.

        `origin` is the file of values that no file has written, because an import has found them.
        """
        if not self.dropped:
            return values

        def is_passed(*path: str) -> bool:
            written = self.written.get((*owner, *path), [origin])[-1]
            names = (heir, self.importers.get(heir, heir))
            if all(self.last_drop(("processors", name, *path)) <= written for name in names):
                return True
            self.withhold(("processors", heir, *path))
            return False

        env = values.get("env", {})
        files = values.get("env_file", ())
        return {
            **values,
            "env": {name: value for name, value in env.items() if is_passed("env", name)},
            "env_file": tuple(
                file for file in files if is_passed("env_file", entry_name(file, self.folder))
            ),
        }

    def withhold(self, path: KeyPath) -> None:
        """Record a value that is left out, so that a `!reset` of it or above it is no mistake."""
        self.withheld.update(_prefixes(path))

    def last_drop(self, path: KeyPath) -> int:
        """Return the last file that drops a path or one above it; 0 if none does."""
        return max((self.dropped.get(prefix, 0) for prefix in _prefixes(path)), default=0)

    def first_file(self, path: KeyPath) -> int | None:
        """Return the first file that has written a path."""
        return self.written[path][0] if path in self.written else None

    def oldest_first(self, files: Iterable[Values]) -> list[Values]:
        """Return entries of `env_file` in the order of the files that first have them."""
        names = [path[-1] for path in self.written if path[-2:-1] == ("env_file",)]
        ranks = {name: rank for rank, name in enumerate(dict.fromkeys(names))}
        return sorted(files, key=lambda file: ranks.get(entry_name(file, self.folder), 0))


def entry_name(file: Values | None, folder: str) -> str:
    """Return what identifies an entry of `env_file`; empty for an invalid one.

    >>> entry_name({"path": "../.env"}, "/shop/live"), entry_name({"shell": ("A", "B")}, "/shop")
    ('/shop/.env', '{shell: [A, B]}')
    """
    if file and "path" in file:
        return path_text.join(folder, file["path"])
    names = ", ".join(filter(None, (file or {}).get("shell", ())))
    return names and f"{{shell: [{names}]}}"


def _prefixes(path: KeyPath) -> Iterator[KeyPath]:
    return (path[:length] for length in range(1, len(path) + 1))
