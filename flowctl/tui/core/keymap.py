"""The keys of actions: the defaults of the registry, then a preset, then `keymap.toml`.

    preset = "k9s"
    [keys]
    "processor.restart" = ["R", "f5"]

A test checks these rules for every preset: plain keys suffice; ctrl and F keys are aliases; changes
use only a few capitals, + and -; no change is bound to a key that is harmless in vim, less or tmux.
The last rule is also enforced for `keymap.toml`.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from textual.keys import Keys

from flowctl.base.config import toml_source as written_file
from flowctl.base.config.toml_source import Written
from flowctl.errors import Misconfigured
from flowctl.model.networks.naming import nearest
from flowctl.output.render.basics.kinds import KINDS
from flowctl.services.operations import Danger
from flowctl.tui.core.actions import Action, Group, Registry
from flowctl.tui.core.targets import Target

FILE = "keymap.toml"
VERBS = {
    "A": "add",
    "B": "copy",
    "C": "connect",
    "D": "delete",
    "K": "stop",
    "M": "move",
    "O": "approve",
    "P": "pause or resume",
    "Q": "retry",
    "R": "restart",
    "S": "set",
    "X": "reject",
    "+": "raise",
    "-": "lower",
}
"""The only keys that change something, each with the verb that it has in all views.

A change with another verb has no key: users enter the verb, as in `:purge`.
"""
NEVER = frozenset(
    {f"ctrl+{letter}" for letter in "hijmabzsq"}
    | {"ctrl+left_square_bracket", "ctrl+enter", "ctrl+space", "ctrl+at"}
)
"""Keys that terminals, tmux or screen intercept: no action may depend on them."""

_NEWER = frozenset(
    {
        "processor.rename",
        "processor.copy",
        "version.restore",
        "graph.past",
        "socket.send",
        "socket.pause",
        "socket.resume",
        "look.failures",
        "graph.try",
        "draft.mark",
        "draft.copy",
        "library.save",
        "networks.versions",
        "processors.versions",
        "processor.retry",
        "panel.next",
        "panel.previous",
        "panel.enlarge",
        "trace.left",
        "trace.right",
        "trace.slowest",
        "view.runs",
        "view.errors",
        "view.networks",
        "view.processors",
        "view.events",
        "tab.left",
        "tab.right",
        "call.edit",
        "page.next",
        "page.previous",
        "page.unpin",
        "agent.drain",
        "agent.resume",
        "rollout.promote",
    }
    | {f"network.{verb}" for verb in ("pause", "start", "restart", "stop", "rename", "copy")}
    | {f"{kind}.{verb}" for kind in ("run", "approval") for verb in ("approve", "reject")}
)
"""Actions that are newer than the first plugins: a plugin that has one of their keys keeps it."""
_NEWER_CHANGING = "O"
"""Earlier plugins may have this key although they change nothing."""

_DELETED = ("network", "processor", "socket", "plug", "message")
_SCROLLED = ("list", "text", "graph", "outline", "panel")
_SIDEWAYS = ("move", "text", "tree", "trace", "tab")
_LEFT: dict[str, tuple[str, ...]] = {f"{scope}.left": ("left", "h") for scope in _SIDEWAYS}
"""`l` shows logs, as in k9s; only the preset `vim` makes it the counterpart of `h`."""
PRESETS: dict[str, dict[str, tuple[str, ...]]] = {
    "default": {},
    "plain": {},
    "k9s": {
        "view.last": ("-", "`"),
        **dict.fromkeys(("stage.less", "draft.less"), ("_",)),
        "list.wide": ("w", "ctrl+w"),
        **{f"{scope}.half-down": (")",) for scope in _SCROLLED},
        **{f"{kind}.delete": ("D", "ctrl+d") for kind in _DELETED},
    },
    "vim": {
        **{f"{scope}.right": ("right", "l") for scope in _SIDEWAYS},
        "look.logs": ("L",),
        "library.save": ("I",),
    },
}
"""The differences of each preset from the defaults."""


@dataclass(frozen=True)
class Keymap:
    """The keys of every action."""

    keys: Mapping[str, tuple[str, ...]]
    own: frozenset[str] = frozenset()
    """Actions whose keys the user chose; they take precedence over others with the same key."""

    def of(self, action: Action) -> tuple[str, ...]:
        """Return the keys of an action."""
        return self.keys.get(action.id, action.keys)

    def key_label(self, action: Action) -> str:
        """Return the name of the first key of an action; for a change without one, its command."""
        if keys := self.of(action):
            return format_key(keys[0])

        return f":{action.effect.verb}" if action.effect else ""

    def among(self, actions: Iterable[Action]) -> Keymap:
        """Return the keys where these actions are available.

        A key that the user chose is removed from other actions.
        """
        available = list(actions)
        taken = {key for action in available if action.id in self.own for key in self.of(action)}
        if not taken:
            return self
        others = (action for action in available if action.id not in self.own)
        left = {other.id: tuple(k for k in self.of(other) if k not in taken) for other in others}
        return Keymap({**self.keys, **left}, self.own)

    def find(self, key: str, actions: Iterable[Action], target: Target | None) -> Action | None:
        """Return the action of a key: one that the user chose, else that of the nearest scope.

        If none fits the present state of the object, the first is returned, to report why not.
        """
        bound = [action for action in actions if key in self.of(action)]
        bound.sort(key=lambda a: (a.id not in self.own, a.scope == "global", not a.kinds))
        fitting = [a for a in bound if a.when is None or (target and a.when(target))]
        return next(iter([*fitting, *bound]), None)


def load(registry: Registry, path: Path | None, preset: str = "") -> Keymap:
    """Return the keymap of a preset with the changes in `keymap.toml`.

    Raises:
        Misconfigured: the file cannot be read, or names an unknown action or preset.
    """
    source = written_file.read(path) if path is not None else Written(FILE)
    document = source.document
    chosen = preset or str(document.get("preset", "default"))
    if chosen not in PRESETS:
        preset_names = ", ".join(PRESETS)
        wrong = f'unknown keymap preset "{chosen}"'
        if preset:
            raise Misconfigured(wrong, remedy=f"one of {preset_names}")
        raise source.wrong(["preset"], wrong, remedy=f"one of {preset_names}")
    keys = {**_LEFT, **PRESETS[chosen]}
    user_keys = document.get("keys", {})
    if not isinstance(user_keys, dict):
        raise source.wrong(["keys"], "[keys] must be a table of action IDs", remedy="id = [keys]")
    own: dict[str, tuple[str, ...]] = {}
    for name, value in user_keys.items():
        its_keys = _own(registry, source, name, value, frozenset(keys.get(name, ())))
        action_id = registry[name].id
        own[action_id] = own.get(action_id, ()) + its_keys  # two former IDs may name one action

    keys |= own
    if chosen == "plain":
        keys |= {action.id: _plain(keys.get(action.id, action.keys)) for action in registry}
    return Keymap(keys, frozenset(own))


def _own(
    registry: Registry, source: Written, name: str, value: object, preset: frozenset[str]
) -> tuple[str, ...]:
    """Return the keys that the user chose for an action, after checking that they are safe."""
    action = registry.get(name)
    if action is None:
        near = nearest(name, [action.id for action in registry])
        hint = f' (did you mean "{near}"?)' if near else ""
        wrong = f'unknown action "{name}"{hint}'
        raise source.wrong(
            ["keys", name], wrong, remedy="flowctl ui; enter :keymap to list all actions"
        )
    keys = [value] if isinstance(value, str) else value
    if not isinstance(keys, list) or not all(isinstance(word, str) for word in keys):
        wrong = f"{name} must be a key or a list of keys"
        raise source.wrong(["keys", name], wrong, remedy='"x"')
    for key in keys:
        if why := _key_conflict(action, key, preset):
            raise source.wrong(["keys", name], why[0], remedy=why[1], word=key)
    return tuple(keys)


def _key_conflict(action: Action, key: str, preset: frozenset[str]) -> tuple[str, str] | None:
    """Return why an action cannot have a key, and an alternative."""
    if len(key) != 1 and key not in _NAMES:
        near = nearest(key, [*_NAMES])
        hint = f' (did you mean "{near}"?)' if near else ""
        return (
            f'unknown key "{key}"{hint}',
            "a character, or a name such as f5, ctrl+r, pageup",
        )
    if action.group is Group.CHANGE and key not in preset and not is_safe(key):
        wrong = (
            f"{action.id} changes something, and {format_key(key)} is harmless in vim, less or tmux"
        )
        return wrong, f"one of {_reserved_keys()}, or F1 to F24"
    return None


def is_safe(key: str) -> bool:
    """Return whether a key is not pressed by habit, so that it may change something."""
    return key in VERBS or is_function_key(key)


def _reserved_keys() -> str:
    return " ".join(VERBS)


def _plain(keys: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(key for key in keys if "+" not in key[:-1] and not is_function_key(key))


def is_function_key(key: str) -> bool:
    """Return whether a key is one of F1 to F24."""
    return key[:1] == "f" and key[1:].isdigit()


def clash(
    action: Action, keys: Keymap, registry: Registry, scope_sets: Iterable[frozenset[str]]
) -> str:
    """Return why an action cannot have its keys in one of these scopes; empty if it can."""
    changes = action.danger is not Danger.NONE
    for key in keys.of(action):
        if key in NEVER:
            return f"{format_key(key)} does not work in every terminal"
        if (key in VERBS) != changes and key != _NEWER_CHANGING:
            return (
                f"{format_key(key)}: the keys {_reserved_keys()} are for changes only, "
                "and changes use no others"
            )
        for other in _neighbours(action, registry, scope_sets):
            if key in keys.of(other) and not _gives_way(other, key):
                return f"{format_key(key)} is already bound to {other.id} ({other.summary})"
    return ""


def _gives_way(action: Action, key: str) -> bool:
    """Return whether a plugin may take this key from a built-in action."""
    return key == "h" or action.id in _NEWER or action.id.startswith(("draft.", "past."))


def _neighbours(
    action: Action, registry: Registry, scope_sets: Iterable[frozenset[str]]
) -> Iterator[Action]:
    """Yield the actions that are available together with another one in some scope."""
    kinds = action.kinds or frozenset({"", *KINDS})
    for scopes in scope_sets:
        if action.scope in scopes:
            for kind in kinds:
                yield from (other for other in registry.active(scopes, kind) if other is not action)


_WRITTEN = {
    "escape": "Esc",
    "enter": "Enter",
    "space": "Space",
    "tab": "Tab",
    "pageup": "PgUp",
    "pagedown": "PgDn",
    "up": "Up",
    "down": "Down",
    "left": "Left",
    "right": "Right",
    "home": "Home",
    "end": "End",
    "backspace": "Backspace",
}
_NAMES = frozenset({*_WRITTEN, *(key.value for key in Keys)})
"""The names of keys that are not characters."""


def key_of(shown: str) -> str:
    """Return the internal name of a key.

    >>> key_of("Ctrl-R"), key_of("Esc"), key_of("j"), key_of("F1")
    ('ctrl+r', 'escape', 'j', 'f1')
    """
    if shown.startswith("Ctrl-"):
        return f"ctrl+{shown[5:].lower()}"
    if is_function_key(shown.lower()):
        return shown.lower()
    return next((key for key, word in _WRITTEN.items() if word == shown), shown)


def format_key(key: str) -> str:
    """Return the displayed name of a key.

    >>> format_key("ctrl+r"), format_key("escape"), format_key("j"), format_key("f1")
    ('Ctrl-R', 'Esc', 'j', 'F1')
    """
    if key.startswith("ctrl+"):
        return f"Ctrl-{key[5:].upper()}"
    if is_function_key(key):
        return key.upper()
    return _WRITTEN.get(key, key)
