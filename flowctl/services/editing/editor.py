"""Edit a text in the user's editor."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from flowctl.base.system.programs import DEFAULT_EDITOR, split_command
from flowctl.errors import InvalidInput, Refused
lazy from flowctl.base.text import texts


def editor_command(environ: Mapping[str, str] | None = None) -> str:
    """Return the command of the editor in $VISUAL or $EDITOR; empty if the user has set none."""
    environ = os.environ if environ is None else environ
    return environ.get("VISUAL") or environ.get("EDITOR") or ""


def edit_text(text: str, suffix: str, environ: Mapping[str, str] | None = None) -> str:
    """Open a text in $VISUAL, $EDITOR or vi, and return the saved text.

    Raises:
        InvalidInput: the editor cannot be started.
        Refused: the editor failed, or the text is unchanged.
    """
    named = editor_command(environ).strip()
    if not named and not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise InvalidInput(
            "no terminal for an editor", remedy="set EDITOR to a program that needs none"
        )

    command = split_command(named or DEFAULT_EDITOR)
    # On Windows, `subprocess` finds only `.exe` files, and `code` is a `.cmd` file.
    program = shutil.which(command[0]) or command[0]

    with tempfile.TemporaryDirectory(prefix="flowctl-") as folder:
        file = Path(folder) / f"edit{suffix}"
        file.write_text(text, encoding="utf-8")
        try:
            done = subprocess.run([program, *command[1:], str(file)], check=False)
        except OSError as error:
            raise InvalidInput(
                f"cannot run the editor {command[0]}: {error.strerror}", remedy="set EDITOR"
            ) from error
        after = texts.read(file)

    if done.returncode:
        raise Refused(f"{command[0]} exited with status {done.returncode}: nothing was changed")
    if after == text:
        raise Refused("the text was not edited: nothing was changed")
    return after


def save_rejected(text: str, suffix: str) -> str:
    """Save a text that could not be applied in a new file, and return its path."""
    descriptor, name = tempfile.mkstemp(prefix="flowctl-edit-", suffix=suffix)
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        file.write(text)
    return name
