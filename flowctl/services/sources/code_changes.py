"""The files and lines in which the code of two versions of a network differs.

Inline code is part of a version, and the cluster stores uploaded projects. Of other sources, a
version has only the location.
"""

import difflib
import io
import re
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import cache
from itertools import islice
from typing import NamedTuple

from flowctl.errors import Denied, InvalidInput, NotFound, NotText
from flowctl.model.cluster.access import Right
from flowctl.model.networks import snapshots
from flowctl.model.networks.flow import NetworkSpec, Source, SourceKind
from flowctl.model.networks.snapshots import Blobs, CodeChange, StoredFile
from flowctl.recipe.changes.diff import Action
from flowctl.services.control import Control
lazy from flowctl.base.text import texts
lazy from flowctl.base.text.secret_variables import hidden
lazy from flowctl.model.networks.hidden_variables import secret_name, with_references
lazy from flowctl.model.networks.secret import SecretReference

_MOST_FILES = 200
"""Files whose lines are compared; further ones are only named."""
_MOST_BYTES, _MOST_LINES = 1 << 20, 10_000
"""The limits of a compared file: the time of a comparison can grow with the square of its lines."""
_NOT_ALLOWED = "reading uploaded files needs the right to develop"
_GIVEN_TEXT = re.compile(r"""(\b(\w++)["']?\]? *[:=] *(["']))((?:(?!\3)[^\\]|\\.)*)\3""")
"""A name with a string, as in a dict, a keyword argument or an assignment."""


class _Difference(NamedTuple):
    """Both states of a file, or only a note; equal for the processors that share it."""

    path: str = ""
    old: StoredFile | None = None
    new: StoredFile | None = None
    note: str = ""


def between(
    control: Control, old: NetworkSpec | None, new: NetworkSpec | None, processor: str = ""
) -> tuple[CodeChange, ...]:
    """Return how the code of all processors, or of one, differs between two versions."""
    if old is None or new is None:
        return ()

    code = _StoredCode(control, new.name)
    users = defaultdict[_Difference, list[str]](list)
    for name, before, after in _sources(old, new):
        if processor in ("", name):
            for difference in code.differences(before, after):
                users[difference].append(name)

    secrets = {*_secret_variables(old), *_secret_variables(new)}
    changes = []
    for number, difference in enumerate(sorted(users, key=lambda difference: difference.path)):
        if not difference.note and number < _MOST_FILES:
            lines, note = code.compare(difference)
        else:
            lines, note = [], difference.note or f"only {_MOST_FILES} files are compared"

        changes.append(
            CodeChange(
                processors=tuple(users[difference]),
                path=difference.path,
                action=_action(difference),
                lines=tuple(_without_values(line, secrets) for line in lines),
                note=note,
            )
        )
    return tuple(changes)


def _secret_variables(network: NetworkSpec) -> Iterator[str]:
    """Yield the variables whose secret value a recipe or the code has given."""
    for spec in network.processors:
        for name, value in with_references(spec).env.items():
            if value == SecretReference(secret_name(spec.name, name)):
                yield name


def _without_values(line: str, variables: Collection[str]) -> str:
    """Return a line of code without the secrets that it gives to these variables.

    >>> _without_values('+env={"API_TOKEN": "live-4711", "ZONE": "north"}', ["API_TOKEN"])
    '+env={"API_TOKEN": "***", "ZONE": "north"}'
    """

    def shown(given: re.Match[str]) -> str:
        start, name, quote, value = given.groups()
        return start + hidden(name, value) + quote if name in variables else given[0]

    return _GIVEN_TEXT.sub(shown, line) if any(name in line for name in variables) else line


def _sources(old: NetworkSpec, new: NetworkSpec) -> Iterator[tuple[str, Source, Source]]:
    """Yield the processors that had code before, with their old and their new source."""
    by_name = {spec.name: spec.source for spec in old.processors}
    by_project = {source.project: source for source in by_name.values() if source.project}

    for spec in new.processors:
        # A renamed or added processor continues the project of the others.
        if before := by_name.get(spec.name) or by_project.get(spec.source.project):
            yield spec.name, before, spec.source


def _action(difference: _Difference) -> Action:
    if bool(difference.old) == bool(difference.new):
        return "update"
    return "add" if difference.new else "remove"


class _StoredCode:
    """The inline code and the uploaded files of a network."""

    def __init__(self, control: Control, network: str) -> None:
        self._control = control
        self._network = network
        self._inline: Blobs = {}
        self._files = cache(self._list_files)

    def differences(self, old: Source, new: Source) -> list[_Difference]:
        """Return the files that differ between two sources, or why they are unknown."""
        # With the same commit or snapshot, the files are equal; a folder can change at any time.
        if (old.commit or old.snapshot) and (old.commit, old.snapshot) == (
            new.commit,
            new.snapshot,
        ):
            return []

        for source in old, new:
            if source.kind is not SourceKind.CODE and not source.snapshot:
                note = f"the files of a {source.kind} source are not stored"
                if old.commit and new.commit:
                    note += f"; use git diff {old.commit[:12]} {new.commit[:12]}"
                return [_Difference(note=note)]

        try:
            before, after = self._files(old), self._files(new)
        except Denied:
            return [_Difference(note=_NOT_ALLOWED)]
        except NotFound:
            return [_Difference(note="the uploaded files have expired")]
        except InvalidInput as error:
            return [_Difference(note=error.message)]

        return [
            _Difference(path, before.get(path), after.get(path))
            for path in before.keys() | after.keys()
            if before.get(path) != after.get(path)
        ]

    def compare(self, difference: _Difference) -> tuple[list[str], str]:
        """Return the changed lines of a file, and a note."""
        _, old, new, _ = difference
        if old and new and old.kind != new.kind:
            note = f"{old.kind} -> {new.kind}"
        else:
            note = "link" if any(file and file.kind == "link" for file in (old, new)) else ""

        try:
            before, after = self._content(old), self._content(new)
        except (NotFound, InvalidInput) as error:
            return [], error.message

        if before == after:
            return [], note or "empty file"

        sizes = f"{len(before):,} -> {len(after):,} bytes"
        if any(_is_large(content) for content in (before, after)):
            return [], f"too large to compare, {sizes}"

        old_lines, new_lines = _lines(before), _lines(after)
        if old_lines is None or new_lines is None:
            return [], f"binary file, {sizes}"

        hunks = list(_hunks(old_lines, new_lines))
        return hunks, note if hunks else "only the encoding differs"

    def _list_files(self, source: Source) -> dict[str, StoredFile]:
        if source.kind is SourceKind.CODE:
            content = source.code.encode()
            digest = snapshots.digest_of(content)
            self._inline[digest] = content

            path = source.module.partition(":")[0].replace(".", "/") + ".py"
            return {path: StoredFile("file", digest)}

        # The database checks an account, but not a token of the HTTP API.
        token = self._control.token
        if token and not token.may(Right.DEVELOP, self._network):
            raise Denied(_NOT_ALLOWED)

        store = self._control.store.project_files
        entries = snapshots.entries(source.snapshot, lambda names: store.read(self._network, names))
        return {path: entry for path, entry in entries.items() if entry.kind != "folder"}

    def _content(self, file: StoredFile | None) -> bytes:
        if file is None:
            return b""
        if file.digest in self._inline:
            return self._inline[file.digest]
        return self._control.store.project_files.read(self._network, [file.digest])[file.digest]


def _is_large(content: bytes) -> bool:
    return len(content) > _MOST_BYTES or content.count(b"\n") > _MOST_LINES


def _lines(content: bytes) -> list[str] | None:
    """Return the lines of a file with their line breaks; None if the file is not text."""
    with suppress(NotText):
        text = texts.decode(content, "")
        if "\0" not in text:
            return io.StringIO(text, newline="\n").readlines()
    return None


def _hunks(old: list[str], new: list[str]) -> Iterator[str]:
    for row in islice(difflib.unified_diff(old, new), 2, None):  # after the names of the files
        yield row.removesuffix("\n")
        if not row.endswith("\n"):
            yield "\\ No newline at end of file"
