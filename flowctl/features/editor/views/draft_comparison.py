"""Compare a draft with the recorded calls of its network, as `flowctl plan --against 24h` does."""

from collections.abc import Sequence
from datetime import timedelta
from threading import Event

from flowctl.base.text.formatting import printable
from flowctl.errors import FlowError
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.networks.comparisons import comparison_lines
from flowctl.recipe.editing.draft import Draft
from flowctl.services.control import Control
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.panels import TextSheet
lazy from flowctl.services.editing import drafts
lazy from flowctl.services.local import comparisons


def show(screen: PartScreen, draft: Draft) -> None:
    """Open a sheet with the progress and then the report; closing it ends the comparison."""
    rows = [line(("choosing recorded calls", Tone.DIM))]
    cancelled = Event()
    sheet = TextSheet(f"Draft of {draft.network} against recorded calls", rows)
    screen.open_panel(sheet)

    def draw(lines: Sequence[Line]) -> None:
        rows[:] = lines
        if sheet.open:
            sheet.draw()
        else:
            cancelled.set()

    def compare(control: Control) -> None:
        request = comparisons.Request(
            since=control.clock.now() - timedelta(days=1),
            environ=screen.cockpit.environ,
            cancelled=cancelled,
            on_progress=lambda text: screen.call_later(draw, [line((text, Tone.DIM))]),
        )
        planned = drafts.plan(control, draft)
        (comparison,) = comparisons.compare(control, [planned.recipe], [planned], request)
        screen.call_later(draw, comparison_lines(comparison))

    def on_error(error: FlowError) -> None:
        screen.call_later(draw, [line((printable(sentence(error)), Tone.BAD))])

    screen.threads.submit(compare, on_error)
