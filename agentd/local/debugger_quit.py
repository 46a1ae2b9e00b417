"""Ends a local run when the user quits pdb.

pdb quits by raising an exception in the code that it has stopped. That would be one failed attempt,
and the code or Celery may catch it. So the command is noted where the prompt ends.
"""

import pdb
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any


class DebuggerQuit(KeyboardInterrupt):
    """The user has quit the debugger."""


class Prompts:
    """The prompts of pdb and of the debuggers that extend it; there is one instance."""

    def __init__(self) -> None:
        self.has_quit = False
        self.is_post_mortem = False
        """Whether the last prompt was about an exception, so that quitting interrupted no code."""
        self._open = 0

    @contextmanager
    def ending_at_quit(self) -> Iterator[None]:
        """Raise `DebuggerQuit` at the end of a `with` block in which the user has quit."""
        interaction = pdb.Pdb.interaction

        def noting_quit(debugger: pdb.Pdb, frame: FrameType | None, traceback: Any) -> None:
            has_exited = False
            self._open += 1
            try:
                interaction(debugger, frame, traceback)
            except SystemExit:  # `q` at a breakpoint()
                has_exited = True
                raise
            finally:
                self._open -= 1
                # Quitting the command `debug` only returns to the outer prompt.
                if not self._open and (has_exited or debugger.quitting):
                    self.has_quit = True
                    self.is_post_mortem = frame is None

        pdb.Pdb.interaction = noting_quit  # type: ignore[method-assign,assignment]
        try:
            yield
        finally:
            pdb.Pdb.interaction = interaction  # type: ignore[method-assign]
            if self.has_quit:
                self.has_quit = False
                raise DebuggerQuit from None


prompts = Prompts()
