"""The kinds of objects with their singular, plural and short names."""

from collections.abc import Sequence

from flowctl.errors import InvalidInput
lazy from flowctl.model.networks.naming import nearest

KINDS: dict[str, tuple[str, ...]] = {
    "network": ("networks", "net", "nets", "app", "apps"),
    "node": ("nodes", "host", "hosts"),
    "agent": ("agents", "ag"),
    "scheduler": ("schedulers",),
    "processor": ("processors", "proc", "procs"),
    "socket": ("sockets", "so"),
    "task": ("tasks",),
    "plug": ("plugs", "pl"),
    "queue": ("queues", "q"),
    "wait": ("waits", "held"),
    "join": ("joins",),
    "approval": ("approvals",),
    "deployment": ("deployments", "dep", "deps"),
    "worker": ("workers", "w"),
    "call": ("calls",),
    "run": ("runs",),
    "event": ("events", "ev"),
    "schedule": ("schedules", "sc"),
    "change": ("changes",),
    "version": ("versions",),
    "rollout": ("rollouts",),
    "alert": ("alerts",),
    "channel": ("channels",),
}
"""Each kind's singular to its other words; the first of them is the plural."""

_WORDS = {word: kind for kind, words in KINDS.items() for word in (kind, *words)}


def plural_of(kind: str) -> str:
    """Return the plural of a kind."""
    return KINDS[kind][0]


def is_kind(word: str) -> bool:
    """Tell whether a word names a kind."""
    return word.lower() in _WORDS


def kind_of(word: str) -> str:
    """Return the kind for one of its names.

    Raises:
        InvalidInput: there is no such kind.
    """
    if kind := _WORDS.get(word.lower()):
        return kind
    near = nearest(word.lower(), _WORDS)
    hint = f' (did you mean "{near}"?)' if near else ""
    raise InvalidInput(f'unknown kind "{word}"{hint}', remedy=f"one of app, {', '.join(KINDS)}")


def address(words: Sequence[str]) -> list[tuple[str, str]]:
    """Read `KIND NAME...` or `KIND/NAME...` and return pairs of kind and name.

    A kind without a name gives an empty name, which means all of them.

    >>> address(["proc", "parse", "store"])
    [('processor', 'parse'), ('processor', 'store')]
    >>> address(["q/shop.parse.rows", "proc/parse"])
    [('queue', 'shop.parse.rows'), ('processor', 'parse')]

    Raises:
        InvalidInput: a kind is unknown.
    """
    if not words:
        return []
    if "/" in words[0]:
        return [_pair(word) for word in words]
    kind, *names = words
    return [(kind_of(kind), name) for name in names or [""]]


def _pair(word: str) -> tuple[str, str]:
    kind, _, name = word.partition("/")
    return kind_of(kind), name
