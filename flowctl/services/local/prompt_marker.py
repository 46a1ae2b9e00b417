"""Tells a command that the process of its local run waits at the prompt of a debugger.

The process keeps a file beside its request for as long as it waits.
"""

from contextlib import suppress
from pathlib import Path

from flowctl.base.clock import Clock


def set_marker(request_file: Path, is_at_prompt: bool) -> None:
    """Create or remove the file."""
    marker = _marker_of(request_file)
    with suppress(OSError):  # the command has ended, and has removed the folder
        if is_at_prompt:
            marker.touch()
        else:
            marker.unlink()


class RunningTime:
    """Measures how long the process has run; it must be read several times a second."""

    def __init__(self, clock: Clock, request_file: Path) -> None:
        self._clock = clock
        self._marker = _marker_of(request_file)
        self._read_at = clock.monotonic()
        self._seconds = 0.0

    def seconds(self) -> float:
        """Return the seconds since the start, without those at prompts."""
        now = self._clock.monotonic()
        if not self._marker.exists():
            self._seconds += now - self._read_at

        self._read_at = now
        return self._seconds


def _marker_of(request_file: Path) -> Path:
    return request_file.with_name(f"{request_file.name}.prompt")
