"""`plugins.toml`: the user's keys for a command of the cockpit or a program.

They get the selected object as arguments.

    [ssh]
    key = "T"
    words = "a shell on the host"
    on = "agent"              # kinds, or a view such as `in = "logs"`; default: everywhere
    run = ["ssh", "{name}"]   # started without a shell
    terminal = true

    [dead]
    key = "I"
    command = ":queues /role=dead ready>0"

Placeholders are `{name}`, `{network}`, `{address}`, `{kind}`, `{host}`, and keys and paths of the
object's document. Values in `shell = "..."` are quoted. Values that begin with `-` are refused: a
program would read them as options.
"""

import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from flowctl.base.config.toml_source import Written
from flowctl.base.text.formatting import with_article
from flowctl.errors import InvalidInput, Misconfigured
from flowctl.output.render.basics.columns import value_at
from flowctl.output.render.basics.kinds import is_kind, kind_of
from flowctl.services.operations import Danger
from flowctl.tui.core.actions import Action, Group
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import PAGED, RENAMED

FILE = "plugins.toml"
_FIELD = re.compile(r"\{([\w.-]+)\}")
_WAYS = ("command", "run", "shell")
_KEYS: Mapping[str, tuple[type, ...]] = {
    "key": (str, list),
    "words": (str,),
    "on": (str, list),
    "in": (str,),
    "command": (str,),
    "run": (list,),
    "shell": (str,),
    "confirm": (bool,),
    "dangerous": (bool,),
    "background": (bool,),
    "terminal": (bool,),
}
PREFIX = "plugin."
_STATES = PAGED | {"find"}
"""Scopes of `describe` for a call or message, and of `runs` while the filter has a tag."""


@dataclass(frozen=True)
class Plugin:
    """An action that the user has defined."""

    name: str
    action: Action
    """Its handler is added by `user_config`."""
    command: str = ""
    """A command of the cockpit, with the leading colon."""
    run: tuple[str, ...] = ()
    shell: str = ""
    confirm: bool = False
    background: bool = False
    """Run in the background, and show the last line of the output at the end."""
    terminal: bool = False
    """Let the program use the terminal until it ends."""

    @property
    def dangerous(self) -> bool:
        """Whether it changes something."""
        return self.action.danger is not Danger.NONE

    @property
    def about(self) -> bool:
        """Whether it is about an object."""
        return bool(_FIELD.search(" ".join((self.command, self.shell, *self.run))))

    def line(self, target: Target | None) -> str:
        """Return the command line, for the confirmation and the message."""
        if self.command:
            return _fill_template(self.command, target, shlex.quote)
        return shlex.join(self.program(target)) if self.run else self.program(target)[2]

    def program(self, target: Target | None) -> list[str]:
        """Return the arguments of the process.

        Raises:
            InvalidInput: the object lacks a value, or it is not safe in a command.
        """
        if self.run:
            return [_fill_template(word, target, str) for word in self.run]
        return ["sh", "-c", _fill_template(self.shell, target, shlex.quote)]


def _fill_template(text: str, target: Target | None, quote: Any) -> str:
    return _FIELD.sub(lambda match: quote(_value(match[1], target)), text)


def _value(key: str, target: Target | None) -> str:
    if target is None:
        raise InvalidInput("nothing is selected")
    placeholders = {
        "name": target.name,
        "network": target.network,
        "address": target.address,
        "kind": target.kind,
        "host": target.name if target.kind in ("agent", "node") else None,
    }
    stored = placeholders.get(key)
    stored = value_at(target.document, _ALIASES.get(key, key)) if stored is None else stored
    if stored is None or isinstance(stored, dict | list):
        raise InvalidInput(f'{with_article(target.kind)} has no "{key}" here')
    value = str(stored)
    if value[:1] == "-" or not value.isprintable():
        raise InvalidInput(f'the {key} "{value}" is not safe in a command')
    return value


_ALIASES = {"host": "agent"}


def read(source: Written, views: Iterable[str]) -> list[Plugin]:
    """Return the plugins of a file; `views` are the names of all views.

    Raises:
        Misconfigured: one of them is invalid.
    """
    words = frozenset(views)
    return [_plugin(source, name, value, words) for name, value in source.document.items()]


def _check(source: Written, name: str, declaration: Mapping[str, Any]) -> None:
    """Check that all keys are known and their values have the right type."""
    for key, value in declaration.items():
        if key == "run" and not isinstance(value, list):
            raise source.wrong([name, key], f"{name}: run is a list of words", remedy=_EXAMPLE)
        if key not in _KEYS or not isinstance(value, _KEYS[key]):
            raise source.wrong(
                [name, key],
                f"{name}: invalid setting {key} = {value!r}",
                remedy="one of " + ", ".join(_KEYS),
            )


def _plugin(source: Written, name: str, declaration: Any, views: frozenset[str]) -> Plugin:
    if not isinstance(declaration, dict):
        raise source.wrong([name], f"{name} must be a table", remedy=f"[{name}]")
    _check(source, name, declaration)

    ways = [way for way in _WAYS if declaration.get(way)]
    if len(ways) != 1:
        raise source.wrong(
            [name], f"{name} needs exactly one of command, run and shell", remedy=_EXAMPLE
        )
    if ways == ["command"] and not declaration["command"].startswith(":"):
        raise source.wrong(
            [name, "command"],
            f"{name}: command must begin with a colon",
            remedy='command = ":queues /dead"',
        )

    run = tuple(declaration.get("run", ()))
    if not all(isinstance(word, str) for word in run):
        raise source.wrong([name, "run"], f"{name}: run is a list of words", remedy=_EXAMPLE)
    if declaration.get("terminal") and declaration.get("background"):
        raise source.wrong([name], f"{name}: terminal and background exclude each other")

    return Plugin(
        name=name,
        action=_action(source, name, declaration, views),
        command=declaration.get("command", ""),
        run=run,
        shell=declaration.get("shell", ""),
        confirm=declaration.get("confirm", False) or declaration.get("dangerous", False),
        background=declaration.get("background", False),
        terminal=declaration.get("terminal", False),
    )


_EXAMPLE = 'run = ["ssh", "{name}"]'


def _action(
    source: Written, name: str, declaration: Mapping[str, Any], views: frozenset[str]
) -> Action:
    view = declaration.get("in", "")
    kinds = _as_list(declaration.get("on", []))
    if view not in _STATES:
        view = RENAMED.get(view, view)

    if view and view not in views | _STATES:
        raise source.wrong(
            [name, "in"],
            f'{name}: unknown view "{view}"',
            remedy="one of " + ", ".join(sorted(views)),
        )
    for kind in kinds:
        if not is_kind(kind):
            raise source.wrong(
                [name, "on"], f'{name}: unknown kind "{kind}"', remedy="flowctl explain kinds"
            )
    keys = _as_list(declaration.get("key", []))
    if not all(isinstance(key, str) and key for key in keys):
        raise source.wrong([name, "key"], f"{name}: key must be a key or a list of keys")
    return Action(
        f"{PREFIX}{name}",
        tuple(keys),
        declaration.get("words", name),
        Group.PLUGINS,
        scope=view or ("object" if kinds else "global"),
        kinds=frozenset(kind_of(kind) for kind in kinds),
        danger=Danger.MODERATE if declaration.get("dangerous") else Danger.NONE,
    )


def _as_list(value: Any) -> Sequence[Any]:
    return [value] if isinstance(value, str) else list(value)


def clash(source: Written, name: str, reason: str) -> Misconfigured:
    """Return the error for a plugin whose key is already used."""
    return source.wrong(
        [name, "key"], f"{name}: {reason}", remedy="choose another key; ? shows all"
    )
