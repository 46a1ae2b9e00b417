"""Progress of a run or a repair on stderr: a bar on a terminal, occasional lines in a log."""

import sys
from collections.abc import Callable
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING

from flowctl.base.clock import Clock
from flowctl.base.system.progress_lines import ProgressLines
from flowctl.base.text.formatting import duration
from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.output import print_message

if TYPE_CHECKING:
    from flowctl.services.local.run_recipe import Progress

_WIDTH = 30
_FIRST_LINE = 10.0
_BAR_EVERY = 0.1
_FIRST_COUNT = 0.5


class Progressing:
    """Context manager that shows progress and clears the bar at the end."""

    def __init__(self, flags: Flags, clock: Clock) -> None:
        self._quiet = flags.quiet
        self._clock = clock
        self._bar = sys.stderr.isatty()
        self._began = clock.monotonic()
        self._shown = self._began
        self._lines = ProgressLines(partial(print_message, flags), clock.monotonic, _FIRST_LINE)

    def __enter__(self) -> Progressing:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        stack: TracebackType | None,
    ) -> None:
        if self._bar and not self._quiet and self._shown > self._began:
            sys.stderr.write("\r\x1b[K")

    def update(self, progress: Progress) -> None:
        """Show the progress of a run."""
        self.show(line(progress, self._clock.monotonic() - self._began))

    def counting(self, noun: str) -> Callable[[int, int], None]:
        """Return a function that shows how many of all things are done, unless that is quick."""

        def show(done: int, total: int) -> None:
            seconds = self._clock.monotonic() - self._began
            if seconds >= _FIRST_COUNT:
                self.show(f"{_bar(done, total)}  {done:,} of {total:,} {noun}  {duration(seconds)}")

        return show

    def show(self, text: str) -> None:
        """Show a line, at a limited rate."""
        now = self._clock.monotonic()
        if not self._bar:
            self._lines.show(text)
        elif not self._quiet and now - self._shown >= _BAR_EVERY:
            self._shown = now
            sys.stderr.write(f"\r{text}\x1b[K")
            sys.stderr.flush()


def _bar(done: int, total: int) -> str:
    filled = min(_WIDTH, _WIDTH * done // max(1, total))
    return f"[{'#' * filled}{'.' * (_WIDTH - filled)}]"


def line(progress: Progress, seconds: float) -> str:
    """Return progress as one line.

    >>> from flowctl.model.calls.runs import OpenCalls, RunState, RunStatus
    >>> from flowctl.services.local.run_recipe import Progress
    >>> queued = OpenCalls(status=RunStatus.QUEUED, queue="shop.price.total", count=5, call="a")
    >>> state = RunState(id="run", finished=4, failed=1, waits=(queued,))
    >>> line(Progress(state=state, sentence="", busy=2), 3)
    '[###############...............]  5 of 10 calls, 2 running, 1 failed  3s'
    """
    state = progress.state
    if not state.ended and not progress.running:
        return f"{progress.sentence}  {duration(seconds)}"
    bar = _bar(state.ended, progress.expected)
    failed = f", {state.failed:,} failed" if state.failed else ""
    return (
        f"{bar}  {state.ended:,} of {progress.expected:,} calls, "
        f"{progress.running:,} running{failed}  {duration(seconds)}"
    )
