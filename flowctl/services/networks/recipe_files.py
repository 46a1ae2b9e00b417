"""Write the edits of a draft into recipe files, whose comments and layout are kept."""

import difflib
import io
from dataclasses import dataclass
from pathlib import Path
from stat import S_IMODE

from flowctl.base.config.paths import expand
from flowctl.base.system.files import open_atomically, set_mode
from flowctl.errors import Conflict, InvalidInput, NotText, Refused
from flowctl.model.networks.flow import Network
from flowctl.portable.formats import charsets
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.recipe.editing.rewrite import rewrite_recipe
from flowctl.recipe.load.layer_names import split_layer_names
from flowctl.services.daemons.host_limits import usable_cores
lazy from flowctl.base.text import texts
lazy from flowctl.services.networks import recipe_reading

DIFFS = (".diff", ".patch")
"""The endings of files that get a diff instead of a recipe."""
_RECIPES = (".yaml", ".yml")


@dataclass(frozen=True)
class FileChange:
    """A recipe file before and after the edits of a draft."""

    file: Path
    before: str
    after: str

    @property
    def diff(self) -> str:
        """The changes as a unified diff for `git apply` or `patch -p1` in the working directory."""
        file = self.file.absolute()
        name = file.relative_to(Path.cwd()) if file.is_relative_to(Path.cwd()) else file
        # Unlike `splitlines`, these end at line feeds only, as for git.
        before, after = (list(io.StringIO(text)) for text in (self.before, self.after))
        lines = difflib.unified_diff(before, after, f"a/{name}", f"b/{name}")
        return "".join(line if line.endswith("\n") else f"{line}\n{_NO_NEWLINE}" for line in lines)

    def write(self) -> None:
        """Change the file.

        Raises:
            Conflict: it was edited in the meantime.
            InvalidInput: it cannot be written.
        """
        if _text_of(self.file) != self.before:
            raise Conflict(f"{self.file} was edited in the meantime", remedy="save the draft again")
        try:
            _replace(self.file.resolve(), self.after)
        except OSError as error:
            raise InvalidInput(f"cannot write {self.file}: {error.strerror}") from error


_NO_NEWLINE = "\\ No newline at end of file\n"


def source_file(network: Network) -> str:
    """Return the recipe file that a network was applied from last; empty if there is none.

    Of merged files, that is the first.
    """
    first = split_layer_names(network.recipe)[0]
    return first if first.endswith(_RECIPES) else ""


def plan_change(draft: Draft, path: str) -> FileChange:
    """Return the change that adds the edits of a draft to a recipe file; nothing is written.

    What the file contains besides, also if it is not applied yet, is kept.

    Raises:
        RecipeError: the file is no valid recipe.
        Conflict: the file changes what the draft changes too.
        Refused: it is the recipe of another network, or cannot be changed line by line.
    """
    file = expand(path)
    text = _text_of(file)
    folder = file.absolute().parent
    present = recipe_reading.parse_recipe(text, str(file), folder).spec
    if present.name != draft.network:
        raise Refused(
            f"{file} is the recipe of network {present.name}, not {draft.network}",
            remedy="choose another file",
        )

    try:
        target = drafted.rebase(draft, present, 0).spec
    except Conflict as error:
        what = error.message.partition(": ")[2]
        remedy = "apply the file first, or save the draft in a new file"
        raise Conflict(
            f"{file} differs in what the draft changes: {what}", remedy=remedy
        ) from error

    after = rewrite_recipe(text, target, folder=str(folder), auto_concurrency=usable_cores())
    if after is None:
        raise Refused(
            f"{file} cannot be changed line by line", remedy="save the draft in a new file"
        )

    return FileChange(file, text, after)


def _replace(file: Path, text: str) -> None:
    """Replace the text of a file, completely or not at all; its encoding and permissions stay."""
    content = charsets.encode(text, file.read_bytes())
    with open_atomically(file, is_durable=False) as stream:
        set_mode(stream.fileno(), S_IMODE(file.stat().st_mode))
        stream.write(content)


def _text_of(file: Path) -> str:
    """Return the text of a file with its line ends."""
    try:
        return texts.decode(file.read_bytes(), str(file))
    except OSError as error:
        raise InvalidInput(f"cannot read {file}: {error.strerror}") from error
    except NotText as error:
        raise InvalidInput(f"{file}: {error.reason}") from error
