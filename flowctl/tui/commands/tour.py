"""The tour of `flowctl demo`: a bar that names the next step until the user has done it."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from operator import or_

from flowctl.output.render.basics.lines import Line, Span, line, wrap_words
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.canvas import Bar
from flowctl.tui.widgets.panels import Invitation
lazy from flowctl.services.local import demo

_OFFER = (
    "This shop has a task that fails, an approval and a bottleneck. The tour leads through each.",
    "Everything here is private, and removed when you quit. :tour starts the tour later.",
)


@dataclass(frozen=True)
class _Step:
    """The texts of a step, in which `{ACTION}` stands for the key of an action."""

    view: str
    way: str
    """The text in any other view."""
    act: str
    cards: tuple[str, ...] = ()
    """Those of which one must be selected: the card of a task, or that of its processor."""
    select: str = ""
    """The text until it is."""


_TO_RUNS = "Each order is a run of several tasks. Press {view.runs} for the runs."
_TO_GRAPH = "The tour continues in the graph: press {view.graph}."
_PRICE = ("tasks.price", "tasks")
_SELECT_PRICE = "Press {graph.next} until price is selected."
_STEPS = (
    _Step(
        "runs",
        _TO_RUNS,
        "Some orders fail. Press {runs.preset} until the failed runs are listed, "
        "and {look.open} to open one.",
    ),
    _Step(
        "graph",
        _TO_GRAPH,
        'Press {look.edit}, add "mug": 7 to PRICES above the failing line, and save with Ctrl-S.',
        _PRICE,
        _SELECT_PRICE,
    ),
    _Step(
        "graph",
        _TO_GRAPH,
        "New mugs have a price. Press {processor.retry}, then y, to retry the failed calls: "
        "their runs continue.",
        _PRICE,
        _SELECT_PRICE,
    ),
    _Step(
        "approvals",
        "Large orders wait for your decision. Press {view.runs}, then {tab.right}, to list them.",
        "This is the whole order. Press {approval.approve}, then {look.open}, to approve it.",
    ),
    _Step(
        "graph",
        "Orders still pile up. Press {view.graph} for the graph.",
        "reserve cannot keep up. Press {stage.more} for more concurrency, then {look.open}.",
        ("warehouse.reserve", "warehouse"),
        "Press {graph.bottleneck} to find the bottleneck.",
    ),
)
_IN_RUN = (
    "A run opens folded, with the cursor on what failed: mugs have no price. "
    "Press {view.graph} to repair it in the graph."
)
_END = "No order was lost. Explore the tabs above; {help} lists all keys, and {quit} ends the demo."


class Tour(Bar):
    """Hidden until the user accepts the offer."""

    DEFAULT_CSS = "Tour { display: none; }"

    def __init__(self, screen: PartScreen) -> None:
        super().__init__()
        self._main = screen
        self._progress = demo.Progress()
        self._has_opened_run = False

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
        # What was done stays done: a saved file resets the concurrency, and new orders may fail.
        self._progress = demo.Progress(
            *map(or_, self._progress, demo.progress(control), strict=False)
        )
        self._main.call_later(self.follow)

    def _step(self) -> int:
        """Return the index of the first step that is not done."""
        done = self._progress
        is_diagnosed = self._has_opened_run or done.is_repaired
        steps = [is_diagnosed, done.is_repaired, done.is_retried, done.has_decided, done.is_scaled]
        return [*steps, False].index(False)

    def follow(self) -> None:
        """Show the instruction for the present step, view and selection."""
        if not self.display:
            return
        self._has_opened_run |= self._main.view.view_name == "trace"
        number = self._step()
        title = f" Tour {number + 1}/{len(_STEPS)} " if number < len(_STEPS) else " Tour done "
        spans = (
            Span(title, Tone.CHIP),
            Span(" "),
            *_with_keys(self._text(number), self._main.cockpit.key_label),
        )
        lines = wrap_words(Line(spans), max(20, self.screen.size.width))
        self.styles.height = len(lines)
        self.paint(lines)

    def _text(self, number: int) -> str:
        if number == len(_STEPS):
            return _END
        step = _STEPS[number]
        view = self._main.view
        if view.view_name == "trace" and not self._progress.is_repaired:
            return _IN_RUN
        if view.view_name != step.view:
            return step.way
        target = view.target()
        is_selected = not step.cards or (target is not None and target.name in step.cards)
        return step.act if is_selected else step.select


def _with_keys(text: str, key_of: Callable[[str], str]) -> list[Span]:
    parts = re.split(r"\{(.+?)\}", text)
    return [
        Span(key_of(part), Tone.KEY) if index % 2 else Span(part, Tone.STRONG)
        for index, part in enumerate(parts)
    ]
