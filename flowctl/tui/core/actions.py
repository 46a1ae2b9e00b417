"""The registry of actions: keys, descriptions, scopes, and what each does.

Keys, help, palette, hints and the command line all use this registry. An action has either a
`Handler`, which calls a method of the view or of a part of the main screen, or an `Effect`, which
describes a change: one call of a service per target, and the equivalent command.

`Action.scope` names where an action is available. Active are `global`, the name of the present
view, and the scopes that this view declares: `object` if it shows objects, `pick` if it has a
cursor on one, and those for its shape or state, such as `list`, `text`, `picture` (a graph) and
`draft`.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from flowctl.base.text.formatting import with_article
from flowctl.errors import FlowError
from flowctl.model.networks.words import OF_RECIPES, Words
from flowctl.output.render.basics.lines import Line
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.tui.core.targets import Target, line

ActOnAll = Callable[[Control, Sequence[Target], Callable[[], None]], Sequence[str | FlowError]]
"""Returns a report or an error for each target, and calls its last argument after each."""
_KIND = re.compile(r"\b(a )?(networks?|sockets?)\b")
_PLUG = re.compile(r"\bplug(?=s?\b)")
_REPEATED = re.compile(r"\b(\w+) (?:and|or) \1\b")


def worded(description: str, words: Words) -> str:
    """Return a built-in description in the user's words. It must not contain names of objects.

    >>> apps = Words("app", "task")
    >>> worded("delete a network, its sockets and plugs", apps)
    'delete an app, its tasks and connections'
    >>> worded("All apps and networks", apps)
    'All apps'
    """
    if words == OF_RECIPES:
        return description

    def noun(match: re.Match[str]) -> str:
        article, kind = match.groups()
        return with_article(words.of(kind)) if article else words.of(kind)

    description = _KIND.sub(noun, description)
    description = _PLUG.sub("connection", description)
    return _REPEATED.sub(r"\1", description)


class Group(StrEnum):
    """Sections of the help."""

    GLOBAL = "Everywhere"
    VIEWS = "Views"
    MOVE = "Move"
    FILTER = "Filter and sort"
    MARK = "Mark"
    LOOK = "Inspect"
    CHANGE = "Change"
    TEXT = "Text"
    GRAPH = "Graph"
    LOGS = "Logs"
    PLUGINS = "Plugins"


@dataclass(frozen=True)
class Effect:
    """How an action changes its targets."""

    command: Callable[[Target, str], str]
    """Returns the equivalent command for a target and an argument."""
    act: Callable[[Control, Target, str], str]
    """Changes a target, and returns a report."""
    verb: str
    """Its name in commands."""
    argument: str = ""
    """Description of the argument; empty if it has none."""
    is_optional: bool = False
    """Whether the argument may be empty."""
    is_atomic: bool = False
    """Whether it is one transaction: if the database does not respond, nothing was changed."""
    warning: Callable[[Target], str] = lambda _target: ""
    """Returns a warning about a target for the confirmation."""
    preview: Callable[[Control, Target], Sequence[Line]] | None = None
    """Returns what it would change, for the confirmation."""
    act_on_all: ActOnAll | None = None
    """Changes several targets faster than `act` would."""
    amount: Callable[[Sequence[Target]], str] | None = None
    """Counts what it changes, such as `44 calls`, if each target stands for several objects."""

    @property
    def label(self) -> str:
        """Its name in confirmations."""
        return {"requeue": "retry", "again": "repeat"}.get(self.verb, self.verb)


@dataclass(frozen=True)
class Handler:
    """A function, and the class of the view or screen part that it is called with.

    Create it with `on`.
    """

    receiver: type
    call: Callable[[Any], object]


def on[T](receiver: type[T], call: Callable[[T], object]) -> Handler:
    """Return a handler whose function is type-checked against its receiver.

    If the receiver has subclasses, pass a lambda: `View.do_enter` would skip their methods.
    """
    return Handler(receiver, call)


@dataclass(frozen=True)
class Action:
    """An action of the cockpit."""

    id: str
    keys: tuple[str, ...]
    """Default keys, as characters or names; presets and `keymap.toml` may replace them."""
    summary: str
    """Its description in the words of recipes; show it with `description`."""
    group: Group
    scope: str = "global"
    """Where it is available."""
    kinds: frozenset[str] = frozenset()
    """Kinds of objects it applies to; empty if it applies to any, or needs no object."""
    danger: Danger = Danger.NONE
    handler: Handler | None = None
    effect: Effect | None = None
    when: Callable[[Target], bool] | None = None
    """Selects between two actions on one key by the state of the object."""
    switches_view: bool = False
    """Whether it opens another view without needing the data of the present one."""

    def description(self, words: Words) -> str:
        """Return its description in the user's words; that of a plugin is the user's own text."""
        return self.summary if self.group is Group.PLUGINS else worded(self.summary, words)

    def applies(self, kind: str) -> bool:
        """Return whether it applies to a kind."""
        return not self.kinds or kind in self.kinds


@dataclass(frozen=True)
class Binder[T]:
    """Creates the actions of one receiver that share a section of the help and a scope."""

    receiver: type[T]
    group: Group
    scope: str = "global"
    switches_view: bool = False

    def __call__(
        self,
        name: str,
        keys: str,
        summary: str,
        call: Callable[[T], object],
        kinds: frozenset[str] = frozenset(),
        when: Callable[[Target], bool] | None = None,
    ) -> Action:
        """Return an action; spaces separate its `keys`."""
        return Action(
            name,
            tuple(keys.split()),
            summary,
            self.group,
            self.scope,
            kinds,
            handler=on(self.receiver, call),
            when=when,
            switches_view=self.switches_view,
        )


def command(
    subcommand: str,
    arguments: Callable[[Target, str], Sequence[str]] = lambda target, _value: [target.address],
) -> Callable[[Target, str], str]:
    """Return `Effect.command` for a command, such as `queue purge`, and its arguments."""
    return lambda target, value: line("flowctl", *subcommand.split(), *arguments(target, value))


def change(
    name: str,
    key: str,
    summary: str,
    danger: Danger,
    effect: Effect,
    when: Callable[[Target], bool] | None = None,
    kinds: frozenset[str] = frozenset(),
) -> Action:
    """Return the action `KIND.VERB`, which changes objects of this kind, or of `kinds`.

    With an empty `key`, users enter its verb as a command.
    """
    kinds = kinds or frozenset({name.partition(".")[0]})
    keys = (key,) if key else ()
    return Action(
        name, keys, summary, Group.CHANGE, "object", kinds, danger, effect=effect, when=when
    )


_RENAMED = {
    "view.pulse": "view.overview",
    "view.flows": "view.networks",
    "flows.versions": "networks.versions",
    "calls.edit": "call.edit",
    "journal.follow": "feed.follow",
    "journal.other": "feed.other",
    **{f"users.{name}": f"tree.{name}" for name in ("left", "right", "in", "out")},
}
"""Former IDs of actions, which the key settings of users may still contain."""


class Registry:
    """All actions by ID."""

    def __init__(self) -> None:
        self._actions: dict[str, Action] = {}

    def add(self, *actions: Action) -> None:
        """Add actions; their IDs must be unique."""
        for action in actions:
            assert action.id not in self._actions, f"two actions are called {action.id}"
            self._actions[action.id] = action

    def __iter__(self) -> Iterator[Action]:
        """Iterate over all actions in the order they were added."""
        return iter(self._actions.values())

    def __getitem__(self, name: str) -> Action:
        """Return the action with this ID."""
        return self._actions[_RENAMED.get(name, name)]

    def get(self, name: str) -> Action | None:
        """Return the action with this ID, or None."""
        return self._actions.get(_RENAMED.get(name, name))

    def active(self, scopes: frozenset[str], kind: str = "") -> list[Action]:
        """Return the actions of these scopes for a kind."""
        return [
            action
            for action in self._actions.values()
            if action.scope in scopes and (not action.kinds or kind in action.kinds)
        ]
