"""The history of views. Pure.

The visits are in the order of time, for going back and forward as in a browser. `trail` has the
breadcrumbs: the locations that were opened one inside the other, such as a processor and then its
logs. Going back or forward leaves only the new location in `trail`; `out` removes only its end.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from flowctl.model.networks.words import OF_RECIPES, Words
from flowctl.tui.core.programs import Execution
from flowctl.tui.core.targets import Target

FORMER_LIFE = "former life"
"""The filter that opens logs at the end of the previous worker."""
_OTHER_NAMES = {
    "overview": ("pulse",),
    "graph": ("g", "topology"),
    "schedules": ("cron",),
    "runs": ("traces", "find"),
    "approvals": ("inbox",),
    "errors": ("failures", "dead"),
    "hosts": ("agents", "nodes", "top"),
    "logs": ("log",),
    "monitor": ("pages",),
    "stats": ("charts",),
    "networks": ("flows", "fl"),
    "rollouts": ("canaries",),
    "clusters": ("contexts",),
    "events": ("feed",),
    "history": ("journal", "changes"),
    "tree": ("xray",),
    "users": ("used-by",),
    "describe": ("call", "message"),
    "source": ("commits",),
}
RENAMED = {other: name for name, others in _OTHER_NAMES.items() for other in others}
"""Synonyms and former names of views, which commands and settings of users may contain."""
PAGED = frozenset({"call", "message"})
"""The kinds that `describe` shows as a page instead of a sheet."""
_ID = re.compile(r"[0-9a-f]{32}")


@dataclass(frozen=True)
class ViewLocation:
    """A view with its object and filter."""

    view: str
    """The name of the view, or of one of its tabs."""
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
        view = "" if self.view == "describe" and self.about.kind in PAGED else self.view
        # The address of a socket names a task just as well.
        kind = "" if self.about.kind == "socket" else words.of(self.about.kind)
        return f"{kind} {name} {view}".strip()


def location_of(view: str, target: Target) -> ViewLocation:
    """Return the location of a view about an object, without its data, which would be outdated.

    A message is named `QUEUE ID` there. It has no YAML, and its timeline is that of its run.
    """
    if target.kind != "message":
        return ViewLocation(view, Target(target.kind, target.name, target.network))

    if view == "trace" and (run_id := target.document.get("run_id")):
        return ViewLocation(view, Target("run", str(run_id)))

    queue = target.document.get("queue", "")
    about = Target("message", f"{queue} {target.name}".strip(), target.network)
    return ViewLocation("describe", about)


def view_name(view: str, words: Words) -> str:
    """Return a name that opens a view, in the user's words; `tasks` does not open `sockets`."""
    return words.of(view) if view == "networks" else view


@dataclass
class Visit:
    """A location with the state of its view: cursor, order, scrolling."""

    location: ViewLocation
    memory: Mapping[str, Any] = field(default_factory=dict)


MAX_VISITS = 200
"""Maximum number of visits."""


class History:
    """The visited locations."""

    def __init__(self, first: ViewLocation) -> None:
        self._visits = [Visit(first)]
        self._at = 0
        self._trail = [first]
        self._before = -1
        """The index of the visit that was shown before this one; -1 if there is none."""

    @property
    def here(self) -> Visit:
        """The present location."""
        return self._visits[self._at]

    @property
    def trail(self) -> list[ViewLocation]:
        """The breadcrumbs, from the top level to the present location."""
        return list(self._trail)

    @property
    def can_go_back(self) -> bool:
        """Whether there is a parent or an earlier location."""
        return self._at > 0 or len(self._trail) > 1

    def go(self, location: ViewLocation, *, inside: bool) -> Visit:
        """Go to a location; `inside` appends it to the breadcrumbs, otherwise they start again."""
        if location == self.here.location:
            return self.here
        del self._visits[self._at + 1 :]
        self._visits.append(Visit(location))
        del self._visits[:-MAX_VISITS]
        self._before = len(self._visits) - 2
        self._at = len(self._visits) - 1
        self._trail = [*self._trail, location] if inside else [location]
        return self.here

    def turn(self, location: ViewLocation) -> Visit:
        """Go to another tab of the present view, which takes its place in the breadcrumbs."""
        parents = self._trail[:-1]
        visit = self.go(location, inside=False)
        self._trail = [*parents, location]
        return visit

    def step(self, step: int) -> Visit | None:
        """Go back (-1) or forward (1); None at the end."""
        if not 0 <= self._at + step < len(self._visits):
            return None
        return self._jump(self._at + step)

    def last(self) -> Visit | None:
        """Go to the previous location; the next call returns here."""
        return self._jump(self._before) if 0 <= self._before < len(self._visits) else None

    def out(self) -> Visit | None:
        """Go to the parent location; None at the top level."""
        if len(self._trail) < 2:
            return None
        trail = self._trail[:-1]
        parent = trail[-1]
        visits_of_parent = [n for n, visit in enumerate(self._visits) if visit.location == parent]
        if visits_of_parent:
            visit = self._jump(visits_of_parent[-1])
        else:
            self.go(parent, inside=False)
            visit = self.here
        self._trail = trail
        return visit

    def _jump(self, at: int) -> Visit:
        self._before = self._at
        self._at = at
        self._trail = [self.here.location]
        return self.here
