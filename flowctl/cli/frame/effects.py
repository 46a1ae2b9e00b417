"""What each command changes and prints, and so which global options can take effect on it.

`given_options` enforces this table, and `tests/unit/cli/test_cli_option_effects.py` compares it
with what the commands do.
"""

from enum import Enum, auto
from typing import NamedTuple


class Changes(Enum):
    """What a command changes; with `--dry-run`, it is always `NOTHING`."""

    NOTHING = auto()
    NEW = auto()
    """It only adds, such as a call or a file."""
    SELECTED = auto()
    """Existing objects, which its arguments and options select."""
    ALL = auto()
    """Something that all networks depend on."""


class Network(Enum):
    """What `-n` means to a command."""

    SELECTS = auto()
    """It limits the command, except for objects that are given by their full names or IDs."""
    VALUE = auto()
    """The command stores it, as the networks of a token."""
    UNUSED = auto()


class Prints(Enum):
    """The most that a command prints; some forms of the command may print less."""

    LISTING = auto()
    """Rows, to which `--filter`, `--sort` and `--columns` apply."""
    DOCUMENT = auto()
    """Values, to which `-o` and `--jq` apply."""
    TEXT = auto()


class Effect(NamedTuple):
    """The declaration of a command."""

    changes: Changes
    network: Network
    prints: Prints


def _declare(changes: Changes, network: Network, **commands: str) -> dict[str, Effect]:
    """Declare commands by what they print; a comma separates them, and `a b|c` is `a b, a c`."""
    declared = {}
    for prints, text in commands.items():
        for entry in text.split(", "):
            group, _, names = entry.rpartition(" ")
            for name in names.split("|"):
                effect = Effect(changes, network, Prints[prints.upper()])
                declared[f"{group} {name}".strip()] = effect
    return declared


EFFECTS = {
    **_declare(
        Changes.NOTHING,
        Network.SELECTS,
        listing="ls, get, versions, why, find, top, tree, events, listen, history, info, "
        "config view, alerts ls, errors ls|explain, queue ls|peek, data ls, gate ls, "
        "schedule ls, task ls|functions, secret ls",
        document="try, plan, diff, export, rollout status, status, show, describe, logs, trace, "
        "graph, periods, result, errors show, wait, gate show",
        text="ui, serve",
    ),
    **_declare(
        Changes.NOTHING,
        Network.UNUSED,
        listing="library ls|search, explain, alerts rules|channels, doctor, context ls, "
        "host status, service status, store ls, token ls, user ls",
        document="dev, library show, import, db check|json, config path, context show, user show, "
        "whoami, version, resident look|daemons|try",
        text="demo, completion, help, resident check",
    ),
    **_declare(
        Changes.NEW,
        Network.SELECTS,
        document="send, call, data emit|add, schedule fire|backfill, library add|insert, "
        "add processor|socket|plug|deployment|network, copy processor|network",
    ),
    **_declare(Changes.NEW, Network.VALUE, document="token add, user add, context add"),
    **_declare(
        Changes.NEW,
        Network.UNUSED,
        document="up, report, backup, db init|migrate|load, context import, "
        "secret new-key|reencrypt",
        text="init, db dump",
    ),
    **_declare(
        Changes.SELECTED,
        Network.SELECTS,
        listing="gc, queue trash",
        document="run, apply, restore, rollout promote|abort, library update, errors retry|rm, "
        "replay, cancel, approve, reject, queue purge|rm|retry|move, scale, pause, resume, start, "
        "stop, restart, kill, edit, rename processor|network, delete, undo, redo, gate open|close, "
        "schedule set|rm|pause|resume, task code|edit, lock, unlock, secret set|rm, "
        "update processor|socket|plug|task",
    ),
    **_declare(Changes.SELECTED, Network.VALUE, document="user update"),
    **_declare(
        Changes.SELECTED,
        Network.UNUSED,
        listing="alerts test, host install|upgrade|passwd|remove",
        document="library delete, alerts set|set-channel|rm-channel, context use|rm, token rm, "
        "agent drain|resume|stop|rm, user passwd|delete|rm, "
        "resident settle|passwd|halt|timer|backup|leave",
        text="service install|uninstall",
    ),
    **_declare(
        Changes.ALL,
        Network.UNUSED,
        listing="host recover",
        document="recover, db drop, store set",
        text="down",
    ),
}
"""The effect of each command, by its words."""

CHANGES_ONLY_WITH = {
    "run": ("--here",),
    "queue trash": ("--empty",),
    "task code": ("--set", "--reset"),
    "schedule backfill": ("--from", "--pause", "--resume", "--cancel"),
}
"""Commands that change nothing without one of these options."""

_TEXT_FORMS = ("--output dot", "--output mermaid")
UNUSED_WITH: dict[str, dict[str, tuple[str, ...]]] = {
    "add processor": {"--path": ("--code",), "--module": ("--command",)},
    "alerts ls": {"--exit-code": ("--watch",)},
    "data add": {"--object": ("--json", "--csv", "--url")},
    "dev": {"--theme": ("--log",)},
    "graph": {
        "--width": (*_TEXT_FORMS, "--output json"),
        "--orient": (*_TEXT_FORMS, "--output json"),
        "--live": _TEXT_FORMS,
    },
    "library insert": dict.fromkeys(("--wait", "--timeout"), ("--dry-run",)),
    "library update": dict.fromkeys(("--wait", "--timeout"), ("--dry-run",)),
    "replay": {"--edit": ("--dry-run",)},
    "restore": dict.fromkeys(("--wait", "--timeout", "--comment"), ("--dry-run",)),
    "run": {"--keep": ("--here",)},
    "service install": dict.fromkeys(("--root", "--enable"), ("--print",)),
}
"""By command, its options that have no effect together with any of some others."""
UNUSED_WITHOUT: dict[str, dict[str, tuple[str, ...]]] = {
    "add processor": {"--ref": ("--git",), "--path": ("--module", "--git", "--command")},
    "graph": {"--hops": ("--focus",)},
    "trace": {"--limit": ("--tag", "--ran-by")},
    "update processor": {"--wait-timeout": ("--wait",)},
}
"""By command, its options that need one of some others."""

NAMES_A_NETWORK = frozenset(
    ["export", "graph", "tree", "versions", "restore"]
    + [f"rollout {verb}" for verb in ("status", "promote", "abort")]
    + [f"{verb} network" for verb in ("add", "copy", "rename")]
)
"""Commands whose first argument, if it is a single word, is a network."""

IN_ANY_ENVIRONMENT = frozenset(
    ["init", "up", "report", "backup", "db init", "db dump"]
    + [f"context {verb}" for verb in ("add", "import", "use", "rm")]
)
"""Commands without networks that change nothing of production; an environment refuses others."""

NARROWING = frozenset(
    [
        "--network",
        "--context",
        "--filter",
        "--socket",
        "--processor",
        "--type",
        "--since",
        "--before",
        "--tag",
        "--ran-by",
        "--older-than",
        "--account",
    ]
)
"""Options without which a command concerns more objects, or those of the default cluster."""
SELECTING = NARROWING.union(
    [
        "--environment",
        "--limit",
        "--django",
        "--plan",
        "--into",
        "--from",
        "--to",
        "--root",
        "--arg",
    ]
)
"""Options that choose the objects of a command, or what it sends."""
NAMING = frozenset({"--file", "--plan", "--celery", "--django"})
"""Options that name the objects of a command, as its arguments do."""
KEYED = frozenset({"--arg", "--env", "--keep", "--label", "--route", "--schema"})
"""Repeatable options with one value for each key in `KEY=VALUE`."""
