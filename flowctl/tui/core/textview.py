"""Base class of views that show a text about one object."""

from collections.abc import Mapping, Sequence
from typing import Any

from flowctl.base.text.formatting import plural
from flowctl.errors import FlowError
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.saving import save
from flowctl.tui.core.view import View
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.pager import Pager
from flowctl.tui.widgets.prompt import Question
from flowctl.tui.widgets.scroll import Scroll


class SearchableView(View):
    """A text that can be searched, copied and saved."""

    DEFAULT_CSS = "SearchableView > .framed { margin: 1 2; }"
    scopes = frozenset({"text"})
    body: Pager | Scroll

    def do_shift(self, step: int) -> None:
        """Scroll to the side."""
        self.body.shift(step)

    def do_find(self, step: int) -> None:
        """Go to the next or the previous match."""
        if not self.body.find(step):
            self.main_screen.show_message("no match: press / to search", Tone.WARN)

    def do_wrap(self) -> None:
        """Wrap long lines, or cut them."""
        self.body.wrap = not self.body.wrap
        self.body.lay_out()

    def do_only_matches(self) -> None:
        """Show only the lines that match, or all again."""

    def do_copy_text(self) -> None:
        """Copy the text."""
        text = self.body.text()
        self.main_screen.navigation.copy(text, plural(text.count("\n"), "line"))

    def do_save_text(self) -> None:
        """Ask for a file and write the text to it."""
        name = self.location.crumb.replace("/", ".").replace(" ", "-")
        self.main_screen.open_prompt(
            Question(sign="save to: ", done=self._save, start=f"{name}.txt")
        )

    def _save(self, name: str) -> None:
        try:
            self.main_screen.cockpit.refuse_remote("writing files")
            file = save(name, self.body.text())
        except FlowError as error:
            self.main_screen.show_message(error.message, Tone.BAD)
        else:
            self.main_screen.show_message(f"saved to {file.absolute()}", Tone.GOOD)


class TextView(SearchableView):
    """Lines about one object. Readers return lines."""

    period = 2.0

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.body = self.pager = Pager()

    def lines(self, value: Any) -> Sequence[Line]:
        """Return the data as lines."""
        return list(value)

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the text."""
        self.pager.set_text(self.lines(value))

    def heading(self) -> list[Span]:
        """Return the name of the object, the position in the text, and the search."""
        pager = self.pager
        last = min(pager.top + pager.page, len(pager.shown))
        spans = [Span(self.location.crumb_in(self.main_screen.words), Tone.STRONG)]
        if len(pager.shown) > pager.page:
            spans.append(Span(f"  {last}/{len(pager.shown)}", Tone.DIM))
        if self._searched:
            spans += [Span("  /"), Span(self._searched, Tone.MATCH)]
            spans.append(Span(f" {pager.matches()} lines", Tone.DIM))
        if pager.only_matches:
            spans.append(Span("  matching lines only", Tone.WARN))
        return spans

    def memory(self) -> dict[str, Any]:
        """Return the position in the text."""
        return {"top": self.pager.top, "wrap": self.pager.wrap}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        self.pager.top = memory.get("top", 0)
        self.pager.wrap = memory.get("wrap", self.pager.wrap)

    def search(self, text: str) -> None:
        """Highlight matches and go to the next one."""
        self._searched = text
        if not text:
            self.pager.only_matches = False
        self.pager.search(text)
        self.main_screen.repaint_bars()

    def do_only_matches(self) -> None:
        """Toggle between all lines and those that match."""
        self.pager.only_matches = not self.pager.only_matches
        self.pager.lay_out()
