"""The tabs of a view, and their names in the title of its frame. Pure.

A view shows related things, such as hosts and their workers, each in a tab. A view without further
tabs is its only tab. Commands, plugins and `views.toml` name tabs.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Any

from flowctl.model.networks.words import OF_RECIPES, Words
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone

_BETWEEN = " · "


class About(Enum):
    """Whether a tab is opened for one object, as in `:logs proc/parse`."""

    NEVER = auto()
    OPTIONAL = auto()
    ALWAYS = auto()


@dataclass(frozen=True)
class ViewTab:
    """One tab of a view."""

    name: str
    """Its name in commands and breadcrumbs."""
    widget: Any
    """The subclass of `View` that shows it; that module imports this one."""
    summary: str
    """What it shows, in the words of recipes."""
    about: About = About.NEVER
    key: str = ""
    """The key that opens it, beside the number of a view in the header."""
    own_scopes: frozenset[str] = frozenset()
    """The scopes that it has in addition to those of its widget."""
    view: str = ""
    """The name of the first tab of its view; `view_of` sets it."""

    @property
    def needs_object(self) -> bool:
        """Whether it can be opened only for an object."""
        return self.about is About.ALWAYS

    def is_offered(self, words: Words) -> bool:
        """Return whether titles and the menu name it; apps have no sockets or plugs."""
        return words == OF_RECIPES or self.name not in ("sockets", "plugs")

    @property
    def scopes(self) -> frozenset[str]:
        """The scopes whose keys are active when it opens."""
        return frozenset({"global", self.name, *self.own_scopes, *self.widget.scopes})


def view_of(*tabs: ViewTab) -> tuple[ViewTab, ...]:
    """Return tabs as one view. Left and Right switch between tabs that need no object."""
    turning = {"tabs"} if sum(not tab.needs_object for tab in tabs) > 1 else set()
    return tuple(
        replace(tab, view=tabs[0].name, own_scopes=tab.own_scopes | turning) for tab in tabs
    )


def title_among(title: Sequence[Span], names: Sequence[str], here: int, room: int) -> list[Span]:
    """Return the title of a tab between the names of the others; the farthest may be left out.

    >>> title, names = [Span("2 workers")], ["hosts", "workers", "deployments", "schedulers"]
    >>> for room in (60, 40, 10):
    ...     print("".join(span.text for span in title_among(title, names, 1, room)))
    hosts · [2 workers] · deployments · schedulers
    hosts · [2 workers] · deployments · …
    … · [2 workers] · …
    """
    before = list(names[:here])
    after = list(names[here + 1 :])

    while True:
        left = ["…", *before] if len(before) < here else before
        right = [*after, "…"] if len(after) < len(names) - here - 1 else after
        spans = [
            *(span for name in left for span in (Span(name, Tone.DIM), Span(_BETWEEN, Tone.FRAME))),
            *(Span("["), *title, Span("]")),
            *(
                span
                for name in right
                for span in (Span(_BETWEEN, Tone.FRAME), Span(name, Tone.DIM))
            ),
        ]
        if sum(len(span.text) for span in spans) <= room or not (before or after):
            return spans

        if len(after) > len(before):
            after.pop()
        else:
            before.pop(0)
