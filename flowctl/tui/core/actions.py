"""The registry of actions: keys, descriptions, scopes, and what each does.

Keys, help, palette, hints and the command line all use this registry. `does` names a method of the view
or of the main screen's parts, for actions that change nothing. An `Effect` describes a change: one call of
a service per target, and the equivalent command.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.tui.core.targets import Target, line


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
    """Its name in commands and confirmations."""
    argument: str = ""
    """Description of the argument; empty if it has none."""
    whole: bool = False
    """Whether it is one transaction: if the database does not respond, nothing was changed."""
    warning: Callable[[Target], str] = lambda _target: ""
    """Returns a warning about a target for the confirmation."""


@dataclass(frozen=True)
class Action:
    """An action of the cockpit."""

    id: str
    keys: tuple[str, ...]
    """Default keys, as characters or names; presets and `keymap.toml` may replace them."""
    words: str
    group: Group
    scope: str = "global"
    """`global`, `list`, `text`, `object`, `pick`, or the name of a view."""
    kinds: frozenset[str] = frozenset()
    """Kinds of objects it applies to; empty for all, or none."""
    danger: Danger = Danger.NONE
    does: str = ""
    effect: Effect | None = None
    when: Callable[[Target], bool] | None = None
    """Selects between two actions on one key by the state of the object."""

    def applies(self, kind: str) -> bool:
        """Return whether it applies to a kind."""
        return not self.kinds or kind in self.kinds


def command(
    words: str,
    arguments: Callable[[Target, str], Sequence[str]] = lambda target, _value: [target.address],
) -> Callable[[Target, str], str]:
    """Return `Effect.command` for a command, such as `queue purge`, and its arguments."""
    return lambda target, value: line("flowctl", *words.split(), *arguments(target, value))


def change(
    name: str,
    key: str,
    words: str,
    danger: Danger,
    effect: Effect,
    when: Callable[[Target], bool] | None = None,
    kinds: frozenset[str] = frozenset(),
) -> Action:
    """Return the action `KIND.VERB`, which changes objects of this kind, or of `kinds`."""
    kinds = kinds or frozenset({name.partition(".")[0]})
    return Action(
        name, (key,), words, Group.CHANGE, "object", kinds, danger, effect=effect, when=when
    )


class Registry:
    """All actions by ID."""

    def __init__(self) -> None:
        self._actions: dict[str, Action] = {}

    def add(self, *actions: Action) -> None:
        """Add actions; their IDs must be unique."""
        for action in actions:
            assert action.id not in self._actions, f"two actions are called {action.id}"
            self._actions[action.id] = action

    def __iter__(self):  # type: ignore[no-untyped-def]
        """Iterate over all actions in the order they were added."""
        return iter(self._actions.values())

    def __getitem__(self, name: str) -> Action:
        """Return the action with this ID."""
        return self._actions[name]

    def get(self, name: str) -> Action | None:
        """Return the action with this ID, or None."""
        return self._actions.get(name)

    def active(self, scopes: frozenset[str], kind: str = "") -> list[Action]:
        """Return the actions of these scopes for a kind."""
        return [
            action
            for action in self._actions.values()
            if action.scope in scopes and (not action.kinds or kind in action.kinds)
        ]
