"""Copy text from a local or remote terminal.

It goes through OSC 52, tmux and a program of the desktop, and into a file.
"""

import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from shutil import which

LIMIT = 100_000
"""Maximum number of bytes; terminals drop longer texts."""


def for_terminal(text: str) -> str:
    """Return as much of a text as terminals accept."""
    return text.encode()[:LIMIT].decode(errors="ignore")


_PROGRAMS = (
    ("WAYLAND_DISPLAY", ("wl-copy",)),
    ("DISPLAY", ("xclip", "-selection", "clipboard")),
    ("DISPLAY", ("xsel", "--clipboard", "--input")),
    ("HOME", ("pbcopy",)),
    ("WSL_DISTRO_NAME", ("clip.exe",)),
)
"""Programs that copy their input, each with an environment variable that it requires."""


_TMUX = ("TMUX", ("tmux", "load-buffer", "-w", "-"))
"""By default, tmux ignores OSC 52 from programs; this command passes the text to its terminal."""


def native(environ: Mapping[str, str]) -> list[list[str]]:
    """Return the commands that copy: tmux if in use, and a desktop program unless over SSH."""
    tmux = [list(_TMUX[1])] if _is_there(_TMUX, environ) else []
    near = () if environ.get("SSH_CONNECTION") else _PROGRAMS
    desktop = [list(program[1]) for program in near if _is_there(program, environ)]
    return tmux + desktop[:1]


def _is_there(program: tuple[str, tuple[str, ...]], environ: Mapping[str, str]) -> bool:
    variable, words = program
    return bool(environ.get(variable) and which(words[0], path=environ.get("PATH")))


def hand_over(words: Sequence[str], text: str) -> None:
    """Pass a text to a program; ignore failures, as the terminal and the file also get the text."""
    with suppress(OSError, subprocess.TimeoutExpired):
        subprocess.run(
            words,
            input=text.encode(),
            check=False,
            timeout=5.0,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )


def keep(folder: Path, text: str) -> Path:
    """Write a copied text to the file `copied` in a folder; return its path."""
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    file = folder / "copied"
    file.touch(mode=0o600)
    file.write_text(text, "utf-8")
    return file
