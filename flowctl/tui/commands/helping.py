"""The help and the command palette, generated from the actions with their current keys.

The palette lists all available actions and views, which the user searches by typing.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import groupby
from pathlib import Path

from flowctl.base.text.formatting import with_article
from flowctl.model.networks.words import Words
from flowctl.output.render.basics.filters import parse
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.release_marks import RELEASE_SIGN
from flowctl.output.render.basics.tones import Tone
from flowctl.services.operations import Danger
from flowctl.tui.core.actions import Action, Group, worded
from flowctl.tui.core.header import Tab
from flowctl.tui.core.keymap import Keymap, format_key
from flowctl.tui.core.protocols import Application
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view import View
from flowctl.tui.core.view_history import ViewLocation, view_name

TABS = ("overview", "graph", "tasks", "runs", "errors", "queues", "hosts", "logs")
"""The views that the header names. The key of each is its number, from 1."""
COMMON = ("calls", "monitor", "events", "networks")
"""The views with which the menu begins."""
KEY_WIDTH = 19
"""Cells of the help before the descriptions."""
_ORDER = (
    "Views",
    "Inspect",
    "Change",
    "Plugins",
    "Graph",
    "Logs",
    "Text",
    "Move",
    "Filter and sort",
    "Mark",
)


def help_lines(
    actions: Sequence[Action], keymap: Keymap, view: View, *, readonly: bool = False
) -> list[Line]:
    """Return the keys of a view by section; disabled actions are dimmed, with the reason."""

    def rank(action: Action) -> tuple[int, str, bool, int]:
        group = str(action.group)
        position = _position(action.id.removeprefix("view.")) if group == Group.VIEWS else 0
        section = _ORDER.index(group) if group in _ORDER else len(_ORDER)
        return section, group, action.id == "menu", position

    keymap = keymap.among(actions)
    words = view.main_screen.words
    lines = []
    for group, members in groupby(sorted(actions, key=rank), key=lambda a: a.group):
        refused = readonly and group is Group.CHANGE
        why = "  read-only mode: changes are disabled" if refused else ""
        lines.append(line((str(group), Tone.HEAD), (why, Tone.WARN)))
        for action in members:
            if shown := "  ".join(map(format_key, keymap.of(action))) or keymap.key_label(action):
                tone = Tone.WARN if action.danger >= Danger.MODERATE else Tone.PLAIN
                under = Tone.DIM if refused else Tone.KEY
                description = (action.description(words), Tone.DIM if refused else tone)
                lines.append(line((_key_column(shown), under), description))
        lines.append(line(""))
        if group is Group.VIEWS:
            meanings = (*view.signs, RELEASE_SIGN)
            signs = (line(_key_column(sign), worded(meaning, words)) for sign, meaning in meanings)
            lines += [line(("Symbols", Tone.HEAD)), *signs, line("")]
    lines += [line(text) for text in _FOOT]
    return lines


def _key_column(key: str) -> str:
    return f"  {key} ".ljust(KEY_WIDTH)


def _position(word: str) -> int:
    """Return the place of a view in lists of views: the tabs, the common ones, then all others."""
    ordered = (*TABS, *COMMON)
    return ordered.index(word) if word in ordered else len(ordered)


def tabs(cockpit: Application, active: Sequence[Action], current: str) -> list[Tab]:
    """Return the tabs, and the menu, which stands for all other views.

    A tab has no key while one of the user's own actions takes it.
    """
    keymap = cockpit.keymap.among(active)
    entries = [(word.capitalize(), f"view.{word}", word == current) for word in TABS]
    entries.append(("More", "menu", current not in TABS))
    return [Tab(keymap.key_label(cockpit.registry[entry[1]]), *entry) for entry in entries]


def every_key(actions: Iterable[Action], keymap: Keymap, file: Path, words: Words) -> list[Line]:
    """Return all actions with their IDs and current keys, as needed for `keymap.toml`."""
    sorted_actions = sorted(actions, key=lambda action: action.id)
    room = max(len(action.id) for action in sorted_actions)
    rows = [
        line(
            (f"{action.id:<{room}}  ", Tone.NAME),
            (f"{'  '.join(map(format_key, keymap.of(action))) or '-':<14}  ", Tone.KEY),
            action.description(words),
        )
        for action in sorted_actions
    ]
    description = line(
        f"Change keys in {file} under [keys], for example", ('  "look.logs" = ["L"]', Tone.NOTE)
    )
    return [
        description,
        line("Actions that change objects accept only certain keys. :reload reads the file again."),
        line(""),
        *rows,
    ]


_PLACES = {
    "list": "lists",
    "text": "texts",
    "outline": "trees",
    "folds": "trees",
    "tabs": "lists with tabs",
    "feed": "events",
    "grid": "charts",
    "picture": "graphs",
    "dashboard": "dashboards",
    "panel": "panels",
    "object": "lists and graphs",
    "pick": "lists and graphs",
}
"""The names of scopes that are no views."""
_MOVING = frozenset({"global", "picture"})
"""Scopes whose actions concern the view, not the selected object."""


def no_use(
    key: str, actions: Sequence[Action], scopes: frozenset[str], target: Target | None, words: Words
) -> str:
    """Return why a key has no effect here; `actions` are all actions with this key."""
    shown = format_key(key)
    if here := [action for action in actions if action.scope in scopes]:
        kinds = ", ".join(sorted({words.of(kind) for action in here for kind in action.kinds}))
        whom = f"on {with_article(words.of(target.kind))}" if target else "without a selection"
        return (
            f"{shown} does nothing {whom}; on {with_article(kinds)}: {here[0].description(words)}"
        )
    if actions:
        scope_names = dict.fromkeys(
            _PLACES.get(action.scope) or view_name(action.scope, words) for action in actions
        )
        where = ", ".join(scope_names)
        return f"{shown} does nothing here; in {where}: {actions[0].description(words)}"
    return f"{shown} does nothing; ? shows the keys"


_FOOT = (
    "A key that changes something has one verb in all views. Rarer changes",
    "are commands, such as :purge, that act on the selection.",
    "; lists all actions.",
    "l shows logs; with `flowctl ui --keymap vim` it moves right, and",
    "L shows logs.",
    'Filter: text (regex)  !not  ~fuzzy  key=value  ready>1k  "two words"',
    "Mouse: click titles to sort, double-click to open, right-click for all",
    "actions of an object, Shift+drag to select text.",
    "Configuration: keymap.toml (keys), views.toml (columns), plugins.toml",
    "(own actions). :keymap shows their folder, :reload reads them again.",
)

Option = tuple[Line, Callable[[], None]]


def option_lines(screen: PartScreen, text: str) -> list[Option]:
    """Return the entries of the palette that match a text: available actions and all views."""
    return filter_options(
        [*_actions(screen, screen.active()), *view_options(screen, text).values()], text
    )


def filter_options(options: list[Option], text: str) -> list[Option]:
    """Return the matching options, the best first."""
    if not text:
        return options
    row_filter = parse(" ".join(f"~{word}" for word in text.split()))
    matching = [option for option in options if row_filter.matches(option[0].text, {})]
    return sorted(matching, key=lambda option: _rank(option[0].text.lower(), text.lower()))


def _rank(shown: str, text: str) -> tuple[int, int]:
    """Rank an option by how well it matches.

    First come those with the text itself, by the number of words before it; then those with its
    words in order.
    """
    if (at := shown.find(text)) >= 0:
        return 0, len(shown[:at].split())
    words = r"\b.*\b".join(map(re.escape, text.split()))
    return (1 if re.search(rf"\b{words}\b", shown) else 2), 0


_ABOUT_OBJECTS = (Group.CHANGE, Group.MARK, Group.GRAPH, Group.LOOK, Group.PLUGINS)
"""The groups of actions that objects have, in the order of their menu."""


def object_options(screen: PartScreen, text: str) -> list[Option]:
    """Return the entries for the actions of the selected object that match a text."""
    object_actions = [
        action
        for group in _ABOUT_OBJECTS
        for action in screen.active()
        if action.group is group and action.scope not in _MOVING
    ]
    return filter_options(_actions(screen, object_actions), text)


def _actions(screen: PartScreen, actions: Sequence[Action]) -> list[Option]:
    target = screen.view.target()
    keymap = screen.cockpit.keymap.among(screen.active())

    options: list[Option] = []
    for action in actions:
        if action.group is Group.VIEWS and action.id != "menu":
            continue
        is_change = action.group is Group.CHANGE
        if action.id in screen.cockpit.denied or (screen.cockpit.readonly and is_change):
            continue
        if action.when is not None and (target is None or not action.when(target)):
            continue

        key = keymap.key_label(action) if keymap.of(action) else ""
        command = action.effect.command(target, "N") if action.effect and target else ""
        shown = line(
            (f"{key:>6}  ", Tone.KEY),
            f"{action.description(screen.words)}  ",
            (command or action.id, Tone.DIM),
        )
        options.append((shown, partial(screen.run, action)))
    return options


def view_options(screen: PartScreen, text: str) -> dict[str, Option]:
    """Return the views that need no object, by their names; for a search, each of their tabs."""
    cockpit = screen.cockpit
    keymap = cockpit.keymap.among(screen.active())
    listed = [tab for tab in cockpit.views.values() if not tab.needs_object]

    options: dict[str, Option] = {}
    for tab in sorted(listed, key=lambda tab: _position(tab.view)):
        if not text and tab.name != tab.view:
            continue

        action = cockpit.registry.get(f"view.{tab.name}")
        key = keymap.key_label(action) if action else ""
        name = view_name(tab.name, screen.words)
        offered = (t for t in listed if t.view == tab.view and t.is_offered(screen.words))
        together = [view_name(other.name, screen.words) for other in offered]
        names_tabs = len(together) > 1 and not text
        description = " · ".join(together) if names_tabs else worded(tab.summary, screen.words)

        shown = line((f"{key:>6}  ", Tone.KEY), f"{name:<14}", (description, Tone.DIM))
        options[tab.name] = (shown, partial(screen.navigation.go, ViewLocation(tab.name)))

    return options
