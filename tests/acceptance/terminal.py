"""A real terminal (tmux) in which a program runs: keys go in, the screen is read."""

import os
import shlex
import subprocess
from collections.abc import Mapping
from pathlib import Path

from tests.support.cluster import until
from tests.support.needs import need_program

ROOT = Path(__file__).parents[2]


class Tmux:
    """A terminal that counts the keys that are pressed in it."""

    def __init__(
        self, folder: Path, command: str, env: Mapping[str, str], *, editor: str,
        size: tuple[int, int] = (100, 30),
    ) -> None:  # fmt: skip
        need_program("tmux")
        self._socket = folder / "tmux"
        self.keys = 0
        """The number of keys pressed so far."""
        self.clicks = 0
        """The number of clicks so far."""
        reported = [f"{name}={value}" for name, value in env.items() if name.startswith("FLOWCTL_")]
        reported.append(f"EDITOR={editor}")
        # The processes of a parallel run inherit a size in these variables, which would win.
        variables = shlex.join(["-u", "COLUMNS", "-u", "LINES", *reported])
        line = f"cd {shlex.quote(str(ROOT))} && env {variables} {command}"
        width, height = map(str, size)
        self._tmux("-f", "/dev/null", "new-session", "-d", "-x", width, "-y", height, line)

    def _tmux(self, *words: str) -> str:
        done = subprocess.run(
            ["tmux", "-S", str(self._socket), *words], capture_output=True, text=True, check=False,
            env={**os.environ, "TERM": "xterm-256color", "LANG": "C.UTF-8"},
        )  # fmt: skip
        return done.stdout

    def type(self, *keys: str) -> None:
        """Press keys, by the names that tmux has for them."""
        self.keys += len(keys)
        self._tmux("send-keys", *keys)

    def write(self, text: str) -> None:
        """Type a text."""
        self.keys += len(text)
        self._tmux("send-keys", "-l", text)

    def type_line(self, text: str) -> None:
        """Type a text and Enter."""
        self.write(text)
        self.type("Enter")

    def click(self, text: str) -> None:
        """Click on a text, once it stands on the screen."""
        rows = self.until(text).splitlines()
        y, row = next((number, row) for number, row in enumerate(rows, 1) if text in row)
        self.clicks += 1
        for end in "Mm":  # pressed, released
            self._tmux("send-keys", "-l", f"\x1b[<0;{row.index(text) + 1};{y}{end}")

    @property
    def screen(self) -> str:
        return self._tmux("capture-pane", "-p")

    def until(self, *texts: str) -> str:
        """Wait until all these texts stand on the screen."""

        def look() -> str:
            seen = self.screen
            return seen if all(text in seen for text in texts) else ""

        try:
            return until(look, f"{texts} on the screen")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.screen}") from error

    def close(self) -> None:
        """End it."""
        self._tmux("kill-server")
