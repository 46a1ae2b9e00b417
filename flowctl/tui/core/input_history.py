"""History of inputs for each prompt, kept in a file that only its owner can read."""

from contextlib import suppress
from pathlib import Path

MOST = 500
"""Maximum number of lines."""
KEPT = ":/"
"""The prompts whose history is stored."""


class InputHistory:
    """Inputs by the sign of their prompt, oldest first."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._lines: dict[str, list[str]] = {sign: [] for sign in KEPT}
        for line in _read(file):
            if line[:1] in self._lines and line[1:]:
                self._lines[line[0]].append(line[1:])

    def of(self, sign: str) -> list[str]:
        """Return the inputs of a prompt."""
        return self._lines.setdefault(sign, [])

    def add(self, sign: str, text: str) -> None:
        """Add an input; repetitions are ignored."""
        known = self.of(sign)
        if not text or text in known[-1:]:
            return
        known.append(text)
        if sign in KEPT and text.isprintable():
            _append(self._file, f"{sign}{text}")


def _read(file: Path) -> list[str]:
    """Return the newest lines, and truncate a file that is too long."""
    try:
        lines = file.read_text("utf-8", errors="replace").splitlines()
    except OSError:
        return []
    if len(lines) > 2 * MOST:
        with suppress(OSError):
            file.write_text("".join(f"{line}\n" for line in lines[-MOST:]), "utf-8")
    return lines[-MOST:]


def _append(file: Path, line: str) -> None:
    """Append a line; errors are ignored."""
    with suppress(OSError):
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        file.touch(mode=0o600)
        with file.open("a", encoding="utf-8") as stream:
            stream.write(f"{line}\n")
