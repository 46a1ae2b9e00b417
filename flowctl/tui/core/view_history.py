"""The history of views. Pure.

A *place* is a view with its object, and a *stop* one visit of a place. The stops are in the order
of time, for going back and forward as in a browser. The *trail* is the breadcrumbs: the places that
were opened one inside the other, such as a processor and then its logs. Going back or forward cuts
the trail to the new place; `out` only removes its end.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from flowctl.model.networks.words import OF_RECIPES, Words
from flowctl.tui.core.programs import Execution
from flowctl.tui.core.targets import Target

FORMER_LIFE = "former life"
"""The filter that opens logs at the end of the previous worker."""
RENAMED = {"pulse": "overview", "flows": "networks"}
"""Former names of views, which commands and settings of users may still contain."""
_ID = re.compile(r"[0-9a-f]{32}")


@dataclass(frozen=True)
class ViewPlace:
    """A view with its object and filter."""

    view: str
    """The name of the view."""
    about: Target | None = None
    """The object that it shows, if any."""
    filter: str = ""
    """The first filter of a list; in a graph the item to select, and in `past` the time."""
    execution: Execution | None = None
    """The execution of a command whose output is shown; returning does not repeat it."""

    def __post_init__(self) -> None:
        """Replace a former name of the view."""
        object.__setattr__(self, "view", RENAMED.get(self.view, self.view))

    @property
    def crumb(self) -> str:
        """Its text, in the words of recipes."""
        return self.crumb_in(OF_RECIPES)

    def crumb_in(self, words: Words) -> str:
        """Return its text in the breadcrumbs."""
        if self.about is None:
            return view_name(self.view, words)
        name = _ID.sub(lambda match: match[0][:12], self.about.address)
        view = "" if self.view == self.about.kind else self.view
        # The address of a socket names a task just as well.
        kind = "" if self.about.kind == "socket" else words.of(self.about.kind)
        return f"{kind} {name} {view}".strip()


def view_name(view: str, words: Words) -> str:
    """Return a name that opens a view, in the user's words; `tasks` does not open `sockets`."""
    return words.of(view) if view == "networks" else view


@dataclass
class Stop:
    """A place with the state of its view: cursor, order, scrolling."""

    place: ViewPlace
    memory: Mapping[str, Any] = field(default_factory=dict)


MOST = 200
"""Maximum number of places."""


class History:
    """The visited places."""

    def __init__(self, first: ViewPlace) -> None:
        self._stops = [Stop(first)]
        self._at = 0
        self._trail = [first]
        self._before = -1
        """The index of the stop that was shown before this one; -1 if there is none."""

    @property
    def here(self) -> Stop:
        """The present place."""
        return self._stops[self._at]

    @property
    def trail(self) -> list[ViewPlace]:
        """The breadcrumbs, from the top level to the present place."""
        return list(self._trail)

    @property
    def can_go_back(self) -> bool:
        """Whether there is a parent or an earlier place."""
        return self._at > 0 or len(self._trail) > 1

    def go(self, place: ViewPlace, *, inside: bool) -> Stop:
        """Go to a place; `inside` appends it to the breadcrumbs, otherwise they start again."""
        if place == self.here.place:
            return self.here
        del self._stops[self._at + 1 :]
        self._stops.append(Stop(place))
        del self._stops[:-MOST]
        self._before = len(self._stops) - 2
        self._at = len(self._stops) - 1
        self._trail = [*self._trail, place] if inside else [place]
        return self.here

    def step(self, step: int) -> Stop | None:
        """Go back (-1) or forward (1); None at the end."""
        if not 0 <= self._at + step < len(self._stops):
            return None
        return self._jump(self._at + step)

    def last(self) -> Stop | None:
        """Go to the previous place; the next call returns here."""
        return self._jump(self._before) if 0 <= self._before < len(self._stops) else None

    def out(self) -> Stop | None:
        """Go to the parent place; None at the top level."""
        if len(self._trail) < 2:
            return None
        trail = self._trail[:-1]
        last_place = trail[-1]
        known = [n for n, stop in enumerate(self._stops) if stop.place == last_place]
        if known:
            stop = self._jump(known[-1])
        else:
            self.go(last_place, inside=False)
            stop = self.here
        self._trail = trail
        return stop

    def _jump(self, at: int) -> Stop:
        self._before = self._at
        self._at = at
        self._trail = [self.here.place]
        return self.here
