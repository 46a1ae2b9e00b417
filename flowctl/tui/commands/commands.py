"""Parse lines typed after `:`. Pure.

A command line of `flowctl` has the same effect as in a shell. The name of a view opens the view; a
network and a `/filter` may follow. If a view and a command have the same name, the arguments
decide, see `_is_shell`.

`parse` returns the `Meaning` of a line, which `command_line.py` carries out:

    queues shop /dead       Open
    describe proc/parse     Look
    scale parse=4           ChangeCommand
    theme light             CockpitCommand
    queue purge NAME        Shell
"""

import json
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import takewhile

from flowctl.errors import InvalidInput
from flowctl.model.addresses import has_socket, split_name
from flowctl.model.calls.tags import selector
from flowctl.model.networks.naming import nearest
from flowctl.output.render.basics.kinds import KINDS, is_kind, kind_of
from flowctl.tui.core.selector_terms import Selectors


@dataclass(frozen=True)
class Open:
    """Go to a view."""

    view: str
    filter: str = ""
    network: str = ""
    """The network to switch to, or `all`; empty keeps the present choice."""


@dataclass(frozen=True)
class Look:
    """Open a view about one object; no name means the one under the cursor."""

    view: str
    kind: str
    name: str


@dataclass(frozen=True)
class ChangeCommand:
    """Change objects; without names, the selected ones."""

    verb: str
    names: tuple[tuple[str, str], ...] = ()
    """Pairs of kind (which may be empty) and name."""
    argument: str = ""


@dataclass(frozen=True)
class CockpitCommand:
    """A command of the cockpit itself."""

    name: str
    rest: str = ""


@dataclass(frozen=True)
class Shell:
    """A command of flowctl: it runs once, and its output is shown."""

    arguments: tuple[str, ...]


Meaning = Open | Look | ChangeCommand | CockpitCommand | Shell
OF_ONE_KIND = {"ctx": "context", "theme": "theme"}
"""Commands that take one name, and its kind."""
NOW = "!"
"""Argument of `quit`: do not ask for confirmation."""
OWN = ("quit", "help", "messages", "theme", "ctx", "keymap", "readonly", "reload", "write", "tour")
NEED_TERMINAL = frozenset({"demo", "dev", "run", "ui"})
"""Commands of flowctl that cannot run inside the cockpit."""
SUBCOMMANDS = {
    "agent": frozenset({"drain", "resume", "stop", "rm"}),
    "alerts": frozenset({"ls", "rules", "set", "test", "channels", "set-channel", "rm-channel"}),
    "errors": frozenset({"ls", "show", "explain", "retry", "rm"}),
    "host": frozenset({"install", "upgrade", "status", "remove", "passwd", "recover"}),
    "library": frozenset({"ls", "search", "show", "add", "insert", "update", "delete"}),
    "queue": frozenset({"ls", "peek", "purge", "rm", "trash", "retry", "move"}),
    "rollout": frozenset({"status", "promote", "abort"}),
    "schedule": frozenset({"ls", "set", "rm", "pause", "resume", "fire", "backfill"}),
    "task": frozenset({"ls", "functions", "code", "edit"}),
}
"""The subcommands of those commands that share their name with a view."""
COMMANDS_WITH_ARGUMENTS = frozenset({"call", "copy", "rename", "restore", "top", "wait"})
"""Commands whose arguments are never a network."""
_REPEATING = (
    *("replay", "errors retry", "queue retry", "queue move", "data emit"),
    *("schedule fire", "schedule backfill", "plan --against"),
    *("send --restart-failed", "call --restart-failed"),
    *("kill", "restart --force", "stop --force", "down --force", "agent stop --force"),
)
"""The words of the commands of flowctl that can run a function again, also by interrupting it."""
_WITHOUT_QUESTION = frozenset({"-y", "--yes", "--dry-run", "-h", "--help"})
_WITH_DATA = re.compile(
    r"""((?:call|send)\s+(?:'[^']*'|"[^"]*"|[^\s'"-]\S*))\s+([{\["].*)""", re.DOTALL
)
"""`call` or `send` with a socket, and the JSON after it."""
_NETWORK = re.compile(r"[A-Za-z][\w-]*")
NO_NAMES: Mapping[str, Iterable[str]] = {}


@dataclass(frozen=True)
class CommandNames:
    """All words that a command may begin with."""

    views: Mapping[str, str]
    """Each word for a view to the view."""
    looks: frozenset[str]
    """Views that are or can be about one object, such as `describe` and `logs`."""
    verbs: Mapping[str, frozenset[str]]
    """Verbs of changes, each with the kinds that the cockpit can do it to."""
    shell: frozenset[str]
    """Commands of flowctl."""

    @property
    def all(self) -> list[str]:
        """Return all words, sorted."""
        return sorted({*self.views, *self.looks, *self.verbs, *OWN, *self.shell})


def is_act(meaning: Meaning) -> bool:
    """Return whether a line changes more than what the screen shows."""
    writes = isinstance(meaning, CockpitCommand) and meaning.name == "write"
    return writes or isinstance(meaning, ChangeCommand | Shell)


def needs_confirmation(words: Sequence[str]) -> bool:
    """Return whether a command of flowctl runs a function again, and has no `-y`."""
    given = {word.partition("=")[0] for word in words}
    repeats = any(name[0] == words[0] and {*name} <= given for name in map(str.split, _REPEATING))
    return repeats and _WITHOUT_QUESTION.isdisjoint(words)


def needs_cursor(meaning: Meaning) -> bool:
    """Return whether a line is about the object under the cursor."""
    if isinstance(meaning, Look):
        return not meaning.name
    return isinstance(meaning, ChangeCommand) and not meaning.names


def parse(
    text: str, command_names: CommandNames, names: Mapping[str, Iterable[str]] = NO_NAMES
) -> Meaning:
    """Read a line; `names` are those of objects, by kind, as far as they are known.

    Raises:
        InvalidInput: the line is not valid; the message offers the nearest word.
    """
    text = text.strip()
    head, _, rest = text.partition(" ")
    rest = rest.strip()
    if text == "q":  # as in vi and k9s; with a filter or a name, `q` is short for queues
        return CockpitCommand("quit")

    view = command_names.views.get(KINDS[kind_of(head)][0] if is_kind(head) else head)
    if head in NEED_TERMINAL and (rest or not view):
        raise InvalidInput(f"{head} cannot run in the cockpit", remedy=f"flowctl {head} in a shell")
    if head in command_names.shell and _is_shell(head, rest):
        return Shell(_split(text))
    if head == "find":
        return Open("runs", Selectors(selector(_split(rest) or "")).terms())
    if view and not (head in command_names.looks and _is_object(rest)):
        return _parse_names(view, rest, names) if view in ("logs", "errors") else _open(view, rest)
    return _act(text, head, rest, command_names, names)


def _act(
    text: str,
    head: str,
    rest: str,
    command_names: CommandNames,
    names_by_kind: Mapping[str, Iterable[str]],
) -> Meaning:
    """Read a line that does not open a view by its name."""
    if head in ("q!", "exit"):
        return CockpitCommand("quit", NOW if head == "q!" else rest)
    if head in OWN:
        return CockpitCommand(head, rest)
    if head in command_names.looks:
        return _look(head, rest)
    if head in command_names.verbs:
        return _change(text, command_names, names_by_kind)
    if head in command_names.shell:
        return Shell(_split(text))
    near = nearest(head, command_names.all)
    hint = f' (did you mean "{near}"?)' if near else ""
    raise InvalidInput(f'unknown command "{head}"{hint}', remedy="? shows the keys")


def _is_shell(head: str, rest: str) -> bool:
    """Return whether a line is a command of `flowctl`, although a view has the same name."""
    arguments = list(takewhile(lambda word: not word.startswith("/"), rest.split()))
    if not arguments:
        return head == "version"  # `:versions` opens the view
    first = arguments[0]
    if any(word.startswith("-") for word in arguments) or first in SUBCOMMANDS.get(head, ()):
        return True
    if head == "history":
        return first.isdigit()
    if head == "events":
        return is_kind(first) and len(arguments) == 1
    return head in COMMANDS_WITH_ARGUMENTS


def _split(text: str) -> tuple[str, ...]:
    """Split a line as a shell does, except that JSON after a socket needs no quotes."""
    if match := _WITH_DATA.fullmatch(text):
        before, data = match.groups()
        if end := _end_of_json(data):
            return (*_split(before), data[:end], *_split(data[end:]))
    try:
        return tuple(shlex.split(text))
    except ValueError as error:
        raise InvalidInput(f"{text}: {error}") from error


def _end_of_json(text: str) -> int:
    """Return where the JSON at the start of a text ends; 0 if the text is quoted for a shell."""
    try:
        value, end = json.JSONDecoder().raw_decode(text)
    except ValueError:
        return 0 if text.startswith('"') else len(text)  # the command reports the error
    if isinstance(value, str) and (end < len(text) or value.startswith(("{", "["))):
        return 0  # such as "two words" --text, or "{\"id\": 1}"
    return end


def _open(view: str, rest: str) -> Open:
    network, slash, filter_text = rest.partition("/")
    network = network.strip()
    if network and not _NETWORK.fullmatch(network):
        raise InvalidInput(f'invalid name "{network}"', remedy=f"{view} [APP] [/FILTER]")
    return Open(view, filter_text if slash else "", network)


def _parse_names(view: str, rest: str, names: Mapping[str, Iterable[str]]) -> Meaning:
    """Parse the arguments of `logs` and `errors`.

    They are a network, as for any view, or names, as in `flowctl`.
    """
    networks = names.get("network", ())
    if not (rest and networks) or "/" in rest or rest in ("all", *networks):
        return _open(view, rest)
    for kind in ("processor", "socket", "worker"):
        if view == "logs" and rest in names.get(kind, ()):
            return Look(view, kind, rest)
    return Shell((view, *_split(rest)))


def _is_object(rest: str) -> bool:
    kind, slash, name = rest.replace(" ", "/", 1).partition("/")
    return bool(slash and name) and is_kind(kind)


def _look(view: str, rest: str) -> Meaning:
    if not rest:
        return Look(view, "", "")
    if view == "trace" and not _is_object(rest):
        return Look(view, "run", rest)
    if view == "periods" and not _is_object(rest):
        return Shell((view, *_split(rest))) if " " in rest else Look(view, "schedule", rest)
    kind, slash, name = rest.replace(" ", "/", 1).partition("/")
    if not slash:
        raise InvalidInput(f"{view} needs a kind and a name", remedy=f"{view} KIND/NAME")
    return Look(view, kind_of(kind), name.strip())


_REQUESTS = frozenset({"start", "stop", "pause", "resume", "restart"})
"""Commands that take processors, or `network` and names; in `net/price` they read a processor."""


def _change(
    text: str, command_names: CommandNames, names_by_kind: Mapping[str, Iterable[str]]
) -> Meaning:
    """Parse a change; return a command of `flowctl` if the cockpit cannot make it in one step."""
    verb, *given = _split(text)
    if verb in _REQUESTS and given and given[0] != "network":
        heads = {word.partition("/")[0] for word in given}
        has_network = any(is_kind(head) and kind_of(head) == "network" for head in heads)
        if has_network or "processor" not in command_names.verbs[verb]:
            return Shell(_split(text))

    if len(given) > 1 and is_kind(given[0]):
        given = [f"{given[0]}/{word}" for word in given[1:]]
    amounts = set[str]()
    names = []
    for word in given:
        name, equals, value = word.partition("=")
        amounts.add(value if equals else "")
        head, slash, tail = name.partition("/")
        names.append((kind_of(head), tail) if slash and is_kind(head) else ("", name))

    if verb in ("pause", "resume") and any(
        _is_task(name, names_by_kind) and not kind for kind, name in names
    ):
        names = [
            (kind or ("socket" if _is_task(name, names_by_kind) else "processor"), name)
            for kind, name in names
        ]

    kinds = {kind for kind, _ in names if kind}
    if verb in command_names.shell and (
        kinds - command_names.verbs[verb] or len(kinds) > 1 or len(amounts) > 1
    ):
        return Shell(_split(text))
    if len(amounts) > 1:
        raise InvalidInput(
            f"{verb} takes one value for all names", remedy="enter one command for each value"
        )

    return ChangeCommand(verb, tuple(names), "".join(amounts))


def _is_task(name: str, names_by_kind: Mapping[str, Iterable[str]]) -> bool:
    """Return whether a word names a socket; the name of a processor means that."""
    short_name = split_name(name)[1]
    is_known = short_name in names_by_kind.get("socket", ())
    return has_socket(name) or (is_known and short_name not in names_by_kind.get("processor", ()))


def complete(
    text: str, command_names: CommandNames, names: Mapping[str, Iterable[str]], limit: int = 50
) -> Sequence[str]:
    """Return the completions of a line; `names` are those of objects, by kind."""
    head, space, rest = text.partition(" ")
    if not space:
        return [word for word in command_names.all if word.startswith(head) and word != head][
            :limit
        ]

    is_view = head in command_names.views or (
        is_kind(head) and KINDS[kind_of(head)][0] in command_names.views
    )
    has_subcommand = " " in rest and rest.split()[0] in SUBCOMMANDS.get(head, ())
    if is_view and not has_subcommand and head not in command_names.looks | COMMANDS_WITH_ARGUMENTS:
        candidates = sorted([*names.get("network", ()), *SUBCOMMANDS.get(head, ()), "all"])
        return [f"{head} {name}" for name in candidates if name.startswith(rest) and name != rest]

    before, _, last = rest.rpartition(" ")
    stem = f"{head} {before} " if before else f"{head} "
    kinds = [OF_ONE_KIND[head]] if head in OF_ONE_KIND else _kinds(last, names)
    candidates = [name for kind in kinds for name in names.get(kind, ())]

    prefix, _, part = last.rpartition("/") if "/" in last else ("", "", last)
    lead = f"{prefix}/" if prefix else ""
    completions = [
        f"{stem}{lead}{name}" for name in candidates if name.startswith(part) and name != part
    ]
    return sorted(set(completions))[:limit]


def _kinds(word: str, names: Mapping[str, Iterable[str]]) -> list[str]:
    head, slash, _ = word.partition("/")
    if slash and is_kind(head):
        return [kind_of(head)] if kind_of(head) in names else []
    return [kind for kind in names if kind not in ("context", "theme")]
