"""Global options, which are accepted anywhere on the command line.

Typer accepts the options of a group only before the command. Therefore they are moved to the front
before Typer parses the command line. Everything else, and everything after `--`, keeps its
position.
"""

import os
import sys
from collections.abc import Mapping, Sequence
from enum import StrEnum

from msgspec import Struct


class OutputFormat(StrEnum):
    """The output format."""

    TABLE = "table"
    WIDE = "wide"
    JSON = "json"
    JSONL = "jsonl"
    YAML = "yaml"
    NAME = "name"
    CSV = "csv"


class Color(StrEnum):
    """Whether colours are used."""

    AUTO = "auto"
    ALWAYS = "always"
    NEVER = "never"


class Flags(Struct, frozen=True):
    """The values of the global options."""

    output: OutputFormat = OutputFormat.TABLE
    network: str = ""
    quiet: bool = False
    debug: bool = False
    is_interactive: bool = True
    """False with `--no-input`. Code that prompts must also check for a terminal."""
    color: Color = Color.AUTO
    headers: bool = True
    columns: str = ""
    """Keys of the columns to show, separated by commas."""
    sort: str = ""
    filter: str = ""
    """A filter in the syntax of `/` in the cockpit."""
    jq: str = ""
    """A jq expression that filters the JSON output."""
    context: str = ""
    environment: str = ""
    confirm: str = ""
    """The name of the context, which confirms a change in production."""


VALUED = frozenset(
    [
        "-o",
        "--output",
        "-n",
        "--network",
        "--app",
        "--color",
        "--columns",
        "--sort",
        "--filter",
        "--jq",
        "--context",
        "--environment",
        "--confirm",
    ]
)
"""The global options that take a value; like `BARE`, they must match `root` in `cli/app.py`."""
OWN_OUTPUT = frozenset({"graph", "import"})
"""Commands with their own `--output`, which accepts other formats."""
BARE = frozenset({"-q", "--quiet", "--debug", "--no-input", "--no-headers"})
"""The global options without a value."""


def hoist(line: Sequence[str]) -> list[str]:
    """Return the words of a command line with the global flags first.

    >>> hoist(["ls", "processors", "-o", "json", "--", "-q"])
    ['-o', 'json', 'ls', 'processors', '--', '-q']
    >>> hoist(["ls", "--output=name", "-oyaml"])
    ['--output=name', '-o', 'yaml', 'ls']
    >>> hoist(["-o", "dot", "graph", "-n", "shop"])
    ['-n', 'shop', 'graph', '-o', 'dot']
    >>> hoist(["ls", "processors", "-n"])
    ['-n']
    """
    front: list[str] = []
    command_options: list[str] = []
    rest: list[str] = []
    words = list(line)
    verb = _verb(words)

    while words:
        word = words.pop(0)
        place = command_options if _is_own(verb, word) else front
        if word == "--":
            rest += [word, *words]
            break

        if word in VALUED:
            if not words:  # the value is missing: do not use another word as the value
                return [*front, word]
            place += [word, words.pop(0)]
        elif word in BARE or word.partition("=")[0] in VALUED:
            place.append(word)
        elif word[:2] in VALUED and len(word) > 2 and word[1] != "-":
            place += [word[:2], word[2:]]
        else:
            rest.append(word)

    return [*front, *rest[:1], *command_options, *rest[1:]]


def _is_own(verb: str, word: str) -> bool:
    """Return whether a command has its own option with the name of a global one."""
    return verb in OWN_OUTPUT and (word.partition("=")[0] == "--output" or word[:2] == "-o")


def _verb(line: Sequence[str]) -> str:
    """Return the first word that is neither a flag nor the value of one."""
    words = iter(line)
    for word in words:
        if word in VALUED:
            next(words, None)
        elif not word.startswith("-"):
            return word
    return ""


def requests_json(line: Sequence[str]) -> bool:
    """Return whether a command line requests JSON, for errors that occur before it is parsed."""
    words = hoist(line)
    pairs = zip(words, [*words[1:], ""], strict=True)
    return any(
        (word in ("-o", "--output") and value.startswith("json"))
        or word.startswith("--output=json")
        for word, value in pairs
    )


def colorful(
    color: Color, environ: Mapping[str, str] | None = None, *, tty: bool | None = None
) -> bool:
    """Return whether to use colours on stdout.

    `--color` decides, then NO_COLOR, FORCE_COLOR, and last the terminal.
    """
    environ = os.environ if environ is None else environ
    if color is not Color.AUTO:
        return color is Color.ALWAYS
    if environ.get("NO_COLOR"):
        return False
    if environ.get("FORCE_COLOR") or environ.get("CLICOLOR_FORCE"):
        return True
    tty = sys.stdout.isatty() if tty is None else tty
    return tty and environ.get("TERM") != "dumb"
