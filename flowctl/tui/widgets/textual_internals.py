"""The only module that uses private parts of Textual, each where Textual has no public way.

`tests/tui/test_tui_textual_internals.py` fails if a release of Textual changes them.
"""
# ruff: noqa: SLF001

import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from rich.cells import set_cell_size
from rich.console import Console
from rich.control import Control
from rich.segment import Segment
from textual import events
from textual._compositor import ChopsUpdate, Compositor
from textual._styles_cache import StylesCache
from textual._xterm_parser import XTermParser
from textual.app import App
from textual.color import Color
from textual.driver import Driver
from textual.drivers._writer_thread import WriterThread
from textual.filter import LineFilter
from textual.screen import Screen
from textual.timer import Timer
from textual.widget import Widget

from flowctl.base.text.formatting import harmless

ESCAPE = "\x1b"
_LONGER = "[O" + ESCAPE
"""Characters after Esc that begin longer sequences, such as those of the arrow keys."""
_ONE_KEY = "\t\x7f"
"""Characters that form one key with Esc: Shift+Tab on the Linux console, and Alt+Backspace."""


class Changes(ChopsUpdate):
    """An update of parts of lines."""

    def render_segments(self, console: Console) -> str:
        """Return the text to send."""
        sent: list[str] = []
        for y, first, last in self.spans:
            for end, (x, strip) in zip(self.chop_ends[y], self.chops[y].items(), strict=False):
                start = max(x, first)
                stop = min(end, last)
                if strip is None or start >= stop:
                    continue
                part = strip if (start, stop) == (x, end) else strip.crop(start - x, stop - x)
                sent += [Control.move_to(start, y).segment.text, part.render(console)]
        return "".join(sent)


class PartialCompositor(Compositor):
    """Sends a changed line from its first changed cell; Textual sends it from its beginning."""

    def render_partial_update(self) -> ChopsUpdate | None:
        """Return the update of the changed cells."""
        update = super().render_partial_update()
        if update is None:
            return None
        return Changes(update.chops, update.spans, update.chop_ends)


class ControlFilter(LineFilter):
    """Removes the control sequences in texts of users from all that widgets draw."""

    def apply(self, segments: list[Segment], background: Color) -> list[Segment]:
        """Return segments of the same widths."""
        return [
            segment
            if segment.text.isprintable()
            else Segment(set_cell_size(harmless(segment.text), segment.cell_length), segment.style)
            for segment in segments
        ]


def filter_controls(app: App[Any]) -> None:
    """Keep the control sequences in texts of users from the terminal."""
    app._filters.append(ControlFilter())


def use_partial_compositor(screen: Screen[Any]) -> None:
    """Make a screen send only changed cells."""
    screen._compositor = PartialCompositor()


def cells(screen: Screen[Any]) -> list[list[Segment]]:
    """Return the content of a screen as a list of segments per line."""
    return [list(strip) for strip in screen._compositor.render_strips()]


def update_layout(screen: Screen[Any]) -> None:
    """Compute the layout now instead of with the next repaint."""
    screen._refresh_layout()


def clear_style_caches() -> None:
    """Free the cached content of removed widgets; Textual keeps that of the last thousand."""
    StylesCache.get_inner_outer.cache_clear()


def after_escape(sequence: str) -> str:
    r"""Return the key that was pressed after Esc; empty if the sequence is a single key.

    >>> after_escape("\x1b5"), after_escape("\x1b["), after_escape("\x1b[A"), after_escape("5")
    ('5', '', '', '')
    """
    if len(sequence) != 2 or sequence[0] != ESCAPE or sequence[1] in _LONGER + _ONE_KEY:
        return ""
    return sequence[1]


class Keyboard(XTermParser):
    """Corrects how Textual reads Esc and Enter.

    A terminal sends Esc and then 5 as the same two characters as Alt+5. If they arrive together, as
    over a slow connection or in tmux, Textual reads them as one key, and Esc is lost. No action
    uses Alt, so here they are always two keys.

    Before the cockpit controls the terminal, the kernel converts the carriage return of Enter to a
    line feed. Textual reads that as Ctrl+J, so commands typed early would not run.
    """

    def _sequence_to_key_events(self, sequence: str, alt: bool = False) -> Iterable[events.Key]:
        key = sequence if alt else after_escape(sequence)
        if key:
            yield events.Key("escape", ESCAPE)
        pressed = key or sequence
        yield from super()._sequence_to_key_events("\r" if pressed == "\n" else pressed)


class Output(WriterThread):
    """Writes to the terminal, and drops the text once the terminal has closed.

    Textual's thread would end there, and the app would then wait for room in its queue forever.
    """

    def run(self) -> None:
        """Write the queued text until the driver closes."""
        while (text := self._queue.get()) is not None:
            with suppress(OSError):
                self._file.write(text)
                if self._queue.empty():
                    self._file.flush()

        with suppress(OSError):
            self._file.flush()


def adapt_driver(driver: type[Driver]) -> None:
    """Make a driver use `Keyboard` and `Output`; ignore drivers without a terminal."""
    module: Any = sys.modules[driver.__module__]
    if hasattr(module, "XTermParser"):
        module.XTermParser = Keyboard
    if hasattr(module, "WriterThread"):
        module.WriterThread = Output


def stop_input(app: App[Any]) -> None:
    """End the thread that reads the terminal.

    An interrupt can skip Textual's shutdown, and that thread would then keep the process alive.
    """
    if exit_event := getattr(app._driver, "exit_event", None):
        exit_event.set()


def call_after(widget: Widget, seconds: float, callback: Callable[[], None]) -> Timer:
    """Call a function once after a delay.

    `set_timer` would drop it if the process stalls while the timer starts.
    """
    timer = widget.set_timer(seconds, callback, pause=True)
    timer._skip = False
    timer.resume()
    return timer
