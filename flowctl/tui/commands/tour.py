"""The tour of `flowctl demo`: a bar that names the next step until the user has done it."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass

from flowctl.model.addresses import address_of
from flowctl.render.basics.lines import Line, Span, line, wrap_words
from flowctl.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.local import demo
from flowctl.tui.core.dashboard import Dashboard
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.canvas import Bar
from flowctl.tui.widgets.panels import Invitation

_OFFER = (
    "This shop has a bottleneck and a step that fails. The tour shows how to find and repair both.",
    "Everything here is private, and removed when you quit. :tour starts the tour later.",
)


@dataclass(frozen=True)
class _Step:
    processor: str
    """The card that must be selected."""
    select: str
    """The text until it is. `{ACTION}` stands for the key of an action."""
    act: str


_PRICE = "Press {graph.next} until price is selected."
_STEPS = (
    _Step(
        "stock",
        "Orders pile up in the flow. Press {graph.bottleneck} to find the bottleneck.",
        "stock cannot keep up. Press {stage.more} for more concurrency, then {look.open}.",
    ),
    _Step(
        "price",
        f"The backlog now shrinks, but some orders fail. {_PRICE}",
        "Press {look.failures} for the traceback and the input of the failed calls.",
    ),
    _Step(
        "price",
        _PRICE,
        'Mugs have no price. Press {look.edit}, add "mug": 7 to PRICES, and save with Ctrl-S.',
    ),
    _Step(
        "price",
        _PRICE,
        "Press {processor.retry} to retry the failed orders; "
        "if they fail again, {look.edit} edits the code.",
    ),
)
_TO_GRAPH = "The tour continues in the graph: press {view.graph}."
_END = "No order was lost. Explore the tabs above; {help} lists all keys, and {quit} ends the demo."


class Tour(Bar):
    """Hidden until the user accepts the offer."""

    DEFAULT_CSS = "Tour { display: none; }"

    def __init__(self, screen: PartScreen) -> None:
        super().__init__()
        self._main = screen
        self._progress = demo.Progress()
        self._has_seen_failure = False

    def offer(self) -> None:
        """Offer the tour."""
        lines = [line(text) for text in _OFFER]
        self._main.open_panel(Invitation("Take a tour of one minute?", lines, self.begin))

    def begin(self) -> None:
        """Show the first step that is not done."""
        self.display = True
        self.follow()

    def tick(self) -> None:
        """Read what the user has changed."""
        if self.display and self._step() < len(_STEPS):
            self._main.threads.submit(self._read, lambda _error: None)  # the view reports outages

    def _read(self, control: Control) -> None:
        self._progress = demo.progress(control)
        self._main.call_later(self.follow)

    def _step(self) -> int:
        """Return the index of the first step that is not done."""
        done = self._progress
        is_diagnosed = self._has_seen_failure or done.is_repaired
        return [done.is_scaled, is_diagnosed, done.is_repaired, done.is_retried, False].index(False)

    def follow(self) -> None:
        """Show the instruction for the present step, view and selection."""
        if not self.display:
            return
        view = self._main.view
        self._has_seen_failure |= view.word == "errors" or (
            isinstance(view, Dashboard) and view.focused_name == "errors"
        )
        number = self._step()
        title = f" Tour {number + 1}/{len(_STEPS)} " if number < len(_STEPS) else " Tour done "
        spans = (Span(title, Tone.CHIP), Span(" "), *_with_keys(self._text(number), self._key))
        lines = wrap_words(Line(spans), max(20, self.screen.size.width))
        self.styles.height = len(lines)
        self.paint(lines)

    def _text(self, number: int) -> str:
        if number == len(_STEPS):
            return _END
        step = _STEPS[number]
        view = self._main.view
        if view.word != "graph":
            return _TO_GRAPH
        target = view.target()
        is_selected = target is not None and target.address == address_of(
            demo.NETWORK, step.processor
        )
        return step.act if is_selected else step.select

    def _key(self, action: str) -> str:
        cockpit = self._main.cockpit
        return cockpit.keymap.key_label(cockpit.registry[action])


def _with_keys(text: str, key_of: Callable[[str], str]) -> list[Span]:
    parts = re.split(r"\{(.+?)\}", text)
    return [
        Span(key_of(part), Tone.KEY) if index % 2 else Span(part, Tone.STRONG)
        for index, part in enumerate(parts)
    ]
