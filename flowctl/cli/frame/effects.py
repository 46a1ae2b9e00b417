"""The terms in which a command declares its effect, and the meaning of its parameters.

`app.command` takes the effect. A parameter has *marks* in its `Annotated` type: `Names`, `Purpose`,
`UnusedWith` and `UnusedWithout`. `given_options` enforces these declarations, and
`tests/unit/cli/test_cli_option_effects.py` compares them with what the commands do.
"""

import inspect
from collections.abc import Callable
from enum import Enum, auto
from functools import cache
from typing import Any, NamedTuple, get_args

import typer


class Changes(Enum):
    """What a command changes; with `--dry-run`, it is always `NOTHING`."""

    NOTHING = auto()
    NEW = auto()
    """It only adds, such as a call or a file."""
    SELECTED = auto()
    """Existing objects, which its arguments and options select."""
    ALL = auto()
    """Something that all networks depend on."""


class Prints(Enum):
    """The most that a command prints; some forms of the command may print less."""

    LISTING = auto()
    """Rows, to which `--filter`, `--sort` and `--columns` apply."""
    DOCUMENT = auto()
    """Values, to which `-o` and `--jq` apply."""
    TEXT = auto()


class Scope(Enum):
    """What `-n` and the environment mean to a command."""

    NETWORK = auto()
    """They limit it, except for objects that are given by their full names or IDs."""
    NETWORKS = auto()
    """The same; it spans all networks, so `--environment production` leaves out the copies."""
    LOGIN = auto()
    """They limit the token or account; `-n` takes several names."""
    CONTEXT = auto()
    """The context stores `-n`; any environment may be selected."""
    CLUSTER = auto()
    """They have no effect, so in an environment the command must not change anything."""
    ANYWHERE = auto()
    """They have no effect, and the command changes nothing of production."""


class Effect(NamedTuple):
    """The declaration of a command."""

    changes: Changes
    prints: Prints
    scope: Scope

    @property
    def is_in_networks(self) -> bool:
        """Whether `-n` and the environment select the objects of the command."""
        return self.scope in (Scope.NETWORK, Scope.NETWORKS)


class Names(Enum):
    """What the words of a parameter name; `named_objects` reads them."""

    OBJECT = auto()
    """`[NETWORK/]NAME` of a part of a network, such as a task or a queue."""
    PROCESSORS = auto()
    """The same, or `app` and the names of networks."""
    NETWORK = auto()
    """A network, or its version or processor."""
    VERSION = auto()
    """`NETWORK[/PROCESSOR]@NUMBER`."""
    NEW_NETWORK = auto()
    """The second name of a copy or a renaming, which differs from that of `-n` on purpose."""
    ADDRESS = auto()
    """`KIND [NAME]...` or `KIND/NAME...`."""
    NETWORK_OR_ADDRESS = auto()
    CALL = auto()
    """The ID of a call or a run."""
    CHANGE = auto()
    """The number of a change."""
    KIND = auto()
    """A kind of records, which stands for all of them."""
    DESTINATION = auto()
    """An object that may be in another network on purpose; the service finds its copy."""
    PATH = auto()
    """A file, a folder or a module."""
    VALUE = auto()
    """Data, or a name that contains no network."""


class Purpose(Enum):
    """What an option does to the objects of its command."""

    SELECTS = auto()
    """It chooses them, or what is sent; a change refuses a second value."""
    NARROWS = auto()
    """The same, and without it there are more of them; a change also refuses an empty value."""
    GIVES_OBJECTS = auto()
    """As `NARROWS`, and it names them as arguments do."""
    KEYED = auto()
    """It is repeatable, with one value for each key in `KEY=VALUE`."""
    ENABLES_CHANGE = auto()
    """The command changes nothing without one of the options that have this purpose."""


class UnusedWith:
    """Marks an option that has no effect with any of some others, such as `--output json`."""

    def __init__(self, *options: str) -> None:
        self.options = options


class UnusedWithout:
    """Marks an option that needs one of some others."""

    def __init__(self, *options: str) -> None:
        self.options = options


class PathIf(NamedTuple):
    """Marks an argument that takes a path too, with the test by which its command decides."""

    is_path: Callable[[str], bool]


def argument(
    names: Names, metavar: str, text: str, completion: Callable[..., list[str]] | None = None
) -> Any:
    """Return an argument that has the mark `names`; `text` is its help."""
    info = typer.Argument(metavar=metavar, help=text, autocompletion=completion)
    info.names = names
    return info


def marks_of[Mark](command: Any, parameter: Any, kind: type[Mark]) -> list[Mark]:
    """Return the marks of one kind that a parameter of a command has."""
    marks = _marks(command.callback).get(parameter.name, ())
    return [mark for mark in marks if isinstance(mark, kind)]


@cache
def _marks(function: Callable[..., Any]) -> dict[str, list[Any]]:
    return {
        name: [getattr(item, "names", item) for item in get_args(parameter.annotation)[1:]]
        for name, parameter in inspect.signature(function).parameters.items()
    }
