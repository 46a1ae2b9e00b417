"""Finds the commands in a sentence of flowctl, and parses or runs them with the real tree of commands."""

import io
import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from functools import cache
from typing import Any, NamedTuple
from unittest.mock import patch

import typer

from flowctl.base.clock import within
from flowctl.cli.app import COMMANDS, _run_guarded, app
from flowctl.cli.frame.flags import VALUED, hoist
from flowctl.cli.frame.lazy import ListGroup, load
from flowctl.cli.frame.session import Session
from flowctl.output.render.basics.kinds import is_kind
from flowctl.services.calls import cancellations
from flowctl.services.control import Control

_MENTION = re.compile(r"(?<![\w/.@-])flowctl (?=\S)")
_END = re.compile(r"[,;:.](\s|$)|[`)\n]|\s[(|<>&#]|\s\s|$")
_WORD = re.compile(r"[a-z]+('s)?")


class Mention(NamedTuple):
    """What follows the word `flowctl` in a sentence."""

    path: list[str]
    """The names of a command and its subcommand; empty if the next word is no command."""
    arguments: list[str]
    before: str
    """The text before it."""
    after: list[str]
    """The words with which the sentence continues."""

    @property
    def words(self) -> list[str]:
        return [*self.path, *self.arguments]


@cache
def root() -> Any:
    return typer.main.get_command(app)


@cache
def command_named(name: str) -> Any:
    return load(COMMANDS[name], name)


def mentions(text: str) -> Iterator[Mention]:
    """Yield the commands in a text. One ends with its backticks, at punctuation, or at an English word."""
    for match in _MENTION.finditer(text):
        before, rest = text[: match.start()], text[match.end() :]
        is_quoted = before.endswith("`")
        line = rest.partition("`")[0] if is_quoted else _END.split(rest)[0]
        line = re.split(r"\s[|<>]\s", line)[0]
        line = line.partition('"')[0] if line.count('"') % 2 else line
        try:
            words = shlex.split(line)
        except ValueError:  # an apostrophe
            words = line.split()
        yield _mention(words, before, is_quoted=is_quoted)


def _mention(words: list[str], before: str, *, is_quoted: bool) -> Mention:
    if not words or words[0] not in COMMANDS:
        return Mention([], [], before, words)
    path, command = words[:1], command_named(words[0])
    for word in words[1:]:
        if word not in getattr(command, "commands", {}):
            break
        path.append(word)
        command = command.commands[word]
    rest = words[len(path) :]
    count = len(rest) if is_quoted else _count_arguments(command, rest)
    return Mention(path, rest[:count], before, rest[count:])


def _count_arguments(command: Any, words: Sequence[str]) -> int:
    """Return how many of these words belong to a command."""
    options = [own for own in command.params if own.param_type_name == "option"]
    valued = VALUED.union(*(option.opts for option in options if not option.is_flag))
    needs_word = any(own.required for own in command.params) or (
        hasattr(command, "commands") and not isinstance(command, ListGroup)
    )
    for index, word in enumerate(words):
        is_value = index > 0 and words[index - 1] in valued
        is_first = index == 0 and (is_kind(word) or (needs_word and len(words) == 1))
        if _WORD.fullmatch(word) and not (is_value or is_first):
            return index
    return len(words)


def parse(words: Sequence[str]) -> Any:
    """Return the context of the command that these words run; raise `CommandLineError` if they are invalid."""
    command, name, rest = root(), "flowctl", hoist(words)
    context = None
    while True:
        context = command.make_context(name, rest, parent=context)
        if not hasattr(command, "commands"):
            return context
        first = vars(context).get("_protected_args") or getattr(context, "protected_args", [])
        if not (rest := [*first, *context.args]):
            return context
        if command is root() and rest[0] in COMMANDS:
            name, command, rest = rest[0], command_named(rest[0]), rest[1:]
        else:
            name, command, rest = command.resolve_command(context, rest)


def run_command(
    control: Control, words: Sequence[str], confirm: Callable[..., None] = lambda *_, **__: None
) -> tuple[int, str]:
    """Return the exit code and the output of a command line on a local flow; it does not wait for workers."""

    @contextmanager
    def opened(_session: Session, *, timeout: float = 0.0, **_: Any) -> Iterator[Control]:
        with within(timeout or None):
            yield control

    output = io.StringIO()
    with ExitStack() as stack:
        for owner, name, value in (
            (Session, "settings", control.settings),
            (Session, "control", opened),
            (Session, "confirm", confirm),
            (cancellations, "await_workers", lambda *_: ()),
        ):
            stack.enter_context(patch.object(owner, name, value))
        stack.enter_context(redirect_stdout(output))
        stack.enter_context(redirect_stderr(output))
        code = _run_guarded(root(), list(words))
    return code, output.getvalue()
