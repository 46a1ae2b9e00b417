"""`make reference`: write the commands, Python interface, recipe keys and settings into the pages of docs/reference.

Each page has marks, `<!-- generated: NAME -->` and `<!-- end -->`; the text around them is kept.
"""

import argparse
import ast
import inspect
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

import typer

from agentd import __main__ as agentd
from agentd.execution.worker_timeouts import WorkerTimeouts
from flowctl.base.config.settings import DEFAULTS, Settings
from flowctl.base.daemons.daemon_options import variables
from flowctl.base.exit_codes import MEANINGS
from flowctl.cli.app import COMMANDS, app
from flowctl.cli.frame.lazy import load
from flowctl.portable.celery import support, support_worker
from flowctl.portable.celery.support_worker import Refusal
from flowctl.recipe.syntax.kinds import (
    Anything,
    Forms,
    Key,
    Kind,
    ListOf,
    MapOf,
    Plain,
    RecordKind,
    Variants,
)
from flowctl.recipe.syntax.schema import RECIPE
from schedulerd import __main__ as schedulerd
from schedulerd.policy import Policy
from tests.support import python_reference
from tests.support.pages import DOCS, GENERATED, anchor

_NAMES = ("celery", "cli", "commands", "python", "recipe", "settings")
PAGES = [DOCS / "reference" / f"{name}.md" for name in _NAMES]


def _text(text: str) -> str:
    """Return plain text as one line of Markdown; `code` is kept, and options become code."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [
        re.sub(r"(?<![\w-])--[a-z][\w-]*", r"`\g<0>`", re.sub(r"[*<]", r"\\\g<0>", part))
        for part in parts[::2]
    ]
    return "`".join(parts)


def _table(headers: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in rows]
    return "\n".join([f"| {' | '.join(headers)} |", "|---" * len(headers) + "|", *lines])


def _link(title: str, heading: str) -> str:
    return f"[{title}](#{anchor(heading)})"


def _parameters(command: Any) -> Iterator[str]:
    ctx = typer.Context(command)
    # The page says once that a change without a prompt accepts `-y` too.
    used = [option for option in command.params if option.expose_value or "-y" not in option.opts]
    records = filter(None, (parameter.get_help_record(ctx) for parameter in used))
    if items := [f"- `{name}`: {_text(text)}" for name, text in records]:
        yield "\n".join(items)


def _command(command: Any, path: str) -> Iterator[str]:
    """Yield the paragraphs about a command and its subcommands."""
    yield f"{'#' * (2 + path.count(' '))} {path}"
    subcommands = getattr(command, "commands", {})
    _options, *arguments = command.collect_usage_pieces(typer.Context(command))
    if arguments and not subcommands:
        yield f"`{path} {' '.join(arguments)}`"
    yield from map(_text, inspect.cleandoc(command.help or "").split("\n\n"))
    yield from _parameters(command)
    if command.epilog and not subcommands:
        yield f"Examples: {', '.join(f'`{line}`' for line in command.epilog.splitlines())}"
    for name, subcommand in subcommands.items():
        if not subcommand.hidden:
            yield from _command(subcommand, f"{path} {name}")


def commands() -> Iterator[str]:
    """Yield an index of the commands, the global options, and the help of each command."""
    panels: dict[str, list[str]] = {}
    for name, place in COMMANDS.items():
        if not place.hidden:
            panels.setdefault(place.panel, []).append(name)
    index = [
        (panel, ", ".join(_link(name, f"flowctl {name}") for name in names))
        for panel, names in panels.items()
    ]
    yield _table(("group", "commands"), index)
    yield "## Options of every command"
    yield from _parameters(typer.main.get_command(app))
    for panel, names in panels.items():
        yield f"## {panel}"
        for name in names:
            yield from _command(load(COMMANDS[name], name), f"flowctl {name}")


def _expected(kind: Plain | Anything) -> str:
    """Return what a value is, without the rules of its spelling."""
    if isinstance(kind, Anything):
        return "any JSON value"
    return _text(kind.expects.partition(": ")[0].removeprefix("one of "))


def _meaning(key: Key) -> str:
    default = f" Default: {key.default}." if key.default else ""
    return _text(key.doc + (" Required." if key.required else default))


class _RecipeKeys:
    """One section for each mapping of a recipe, named by its path as in `flowctl explain`."""

    def __init__(self) -> None:
        self._sections = [(RECIPE, "Top level")]

    def paragraphs(self) -> Iterator[str]:
        """Yield the sections; writing one appends those that it refers to."""
        written = {}
        for record, path in self._sections:
            prefix = "" if record is RECIPE else f"{path.partition(' ')[0]}."
            written[path] = [
                (f"`{key.name}`", self._value(key.kind, prefix + key.name), _meaning(key))
                for key in record.keys
            ]
        top, *others = written
        order = [key.name for key in RECIPE.keys]
        others.sort(key=lambda path: (order.index(re.split(r"[. ]", path)[0]), path))
        for path in (top, *others):
            yield f"{'###' if '.' in path else '##'} {path}"
            yield _table(("key", "value", "meaning"), written[path])

    def _value(self, kind: Kind, path: str) -> str:
        match kind:
            case Plain() | Anything():
                return _expected(kind)
            case ListOf():
                return f"list: {self._value(kind.item, path)}"
            case MapOf():
                return f"by name: {self._value(kind.value, path)}"
            case Forms():
                return f"{_expected(kind.short)}; or {self._value(kind.long, path)}"
            case Variants():
                return "one of " + ", ".join(
                    _link(name, self._section(record, f"{path} with {name}"))
                    for name, record in kind.records
                )
        return f"a {_link('mapping', self._section(kind, path))}"

    def _section(self, record: RecordKind, path: str) -> str:
        """Return the heading of the section about a mapping, which is added if it is new."""
        known = next((heading for other, heading in self._sections if other == record), None)
        if known is None:
            self._sections.append((record, path))
        return known or path


def settings() -> Iterator[str]:
    """Yield the table of settings, from the docstrings of the fields of `Settings`."""
    (definition,) = ast.parse(inspect.getsource(Settings)).body
    meanings = {
        field.target.id: text.value.value
        for field, text in pairwise(definition.body)
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr)
    } | {"ssh": Settings.ssh.__doc__}
    rows = [
        (f"`{name}`", f"`FLOWCTL_{name.upper()}`", _text(meanings[name]))
        for name in (*DEFAULTS, "context")
    ]
    yield _table(("setting", "variable", "meaning"), rows)


def _daemon(parser: argparse.ArgumentParser, timeouts: type, signals: Mapping) -> Iterator[str]:
    options = []
    for action in parser._actions:
        if action.dest != "help":
            value = action.metavar or ("" if action.nargs == 0 else action.dest.upper())
            names = ", ".join(f"`{name} {value}".rstrip() + "`" for name in action.option_strings)
            text, _, default = (action.help or "").partition(" [default: ")
            options.append((names, _text(text), default.rstrip("]")))
    yield _table(("option", "meaning", "default"), options)
    rows = [
        (f"`{name}`", _text(text), f"{value:.10g}") for name, text, value in variables(timeouts)
    ]
    yield _table(("environment variable", "meaning, in seconds", "default"), rows)
    yield _table(("signal", "effect"), [(name, _text(text)) for name, text in signals.items()])


def celery() -> Iterator[str]:
    """Yield the tables by which `plan` reports the differences of a Celery application."""
    named = {
        "Settings": support.SETTINGS,
        "Options of the command line": support.COMMAND_OPTIONS,
        "Options of tasks": support.TASK_OPTIONS,
        "Signals": support.SIGNALS,
        "Commands of inspect and control": {
            names: f"raises an error; {effect}" if isinstance(effect, Refusal) else effect
            for names, effect in support_worker.COMMANDS.items()
        },
    }
    for title, table in named.items():
        lists = {_as_code(key): table[key] for key in table}
        yield f"## {title}"
        if same := [names for names, effect in lists.items() if effect == support.SAME]:
            yield f"These work as in Celery: {', '.join(same)}."
        yield _effects("name", lists)
    yield "## Other features"
    yield _effects("feature", support.FEATURES)
    yield "## Refused features"
    yield "`plan` and `apply` refuse an application that has one of these features."
    refused = [(feature, _text(reason)) for feature, reason in support.REFUSED.items()]
    yield _table(("feature", "reason and remedy"), refused)
    yield "## Fields that differ"
    yield (
        "A test runs one application on Celery's worker with RabbitMQ and on flowctl, with the pools "
        "prefork, threads and solo, and with the settings above that a worker reads. It compares the requests, signals, hooks, results, log records and replies "
        "to commands field by field. Only these differ. A word before a colon is the case, such as "
        "a task that is killed, and `count` is how often something occurs."
    )
    rows = [
        (_text(row.effect), _as_code(row.uses), _as_code(fields))
        for fields, row in support_worker.FIELDS.items()
    ]
    yield _table(("in flowctl", "`plan` reports it for", "fields"), rows)


def _as_code(names: str) -> str:
    return ", ".join(f"`{name}`" for name in names.split())


def _effects(subject: str, effects: dict[str, str]) -> str:
    rows = [
        (name, "harmless" if isinstance(text, support.Harmless) else "warning", _text(text))
        for name, text in effects.items()
        if text != support.SAME
    ]
    return _table(
        (subject, "kind", "in flowctl"), sorted(rows, key=lambda row: row[1] == "harmless")
    )


BLOCKS: dict[str, Callable[[], Iterable[str]]] = {
    "celery": celery,
    "commands": commands,
    "exits": lambda: [
        _table(("code", "meaning"), [(str(code), _text(text)) for code, text in MEANINGS.items()])
    ],
    "python": python_reference.paragraphs,
    "recipe": lambda: _RecipeKeys().paragraphs(),
    "settings": settings,
    "agentd": lambda: _daemon(agentd.command_line(), WorkerTimeouts, agentd.SIGNALS),
    "schedulerd": lambda: _daemon(schedulerd.command_line(), Policy, schedulerd.SIGNALS),
}
"""The paragraphs of each generated block, by its name."""


def current(page: Path) -> str:
    """Return the text of a page with its generated blocks written again."""

    def block(match: re.Match[str]) -> str:
        paragraphs = [f"<!-- generated: {match[1]} -->", *BLOCKS[match[1]](), "<!-- end -->"]
        return "\n\n".join(paragraphs)

    return GENERATED.sub(block, page.read_text())


if __name__ == "__main__":
    for reference_page in PAGES:
        reference_page.write_text(current(reference_page))
