"""Each command and option that a text in the source advises is one that flowctl accepts."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from typing import Any, NamedTuple

import pytest
import typer

from flowctl.cli.app import COMMANDS
from flowctl.cli.frame.typer_internals import error_message
from flowctl.errors import InvalidInput
from flowctl.output.render.basics.kinds import address
from tests.support import advice
from tests.support.command import ROOT

COMPUTED = "987"
"""Stands for a part of an f-string, and for a placeholder such as NAME."""
_PLACEHOLDER = re.compile(r"\[?[A-Z][A-Z_|]*\]?(\.\.\.)?|\.\.\.|…")
_INTRODUCES_COMMAND = re.compile(r"(`|: |\b(see|run|use|try|with|or|then) )$")
_ENGLISH = {
    "is",
    "has",
    "needs",
    "cannot",
    "does",
    "did",
    "and",
    "are",
    "carries",
    "sends",
    "there",
    "in",
}
"""Words after `flowctl` where a command could stand, in a sentence about the program."""


class Text(NamedTuple):
    place: str
    text: str
    is_remedy: bool
    """Whether it follows `try:`, or is the hint of a finding."""


def _texts(node: ast.AST, file: str, *, is_remedy: bool = False) -> Iterator[Text]:
    if isinstance(node, ast.Constant | ast.JoinedStr):
        parts = node.values if isinstance(node, ast.JoinedStr) else [node]
        text = "".join(str(p.value) if isinstance(p, ast.Constant) else COMPUTED for p in parts)
        yield Text(f"{file}:{node.lineno}", text, is_remedy)
        return
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Add):
        left = list(_texts(node.left, file, is_remedy=is_remedy))
        yield from (own._replace(text=re.sub(r"(?<=[ =])$", COMPUTED, own.text)) for own in left)
        yield from _texts(node.right, file, is_remedy=is_remedy)
        return
    is_remedy |= _names_remedy(node)
    for child in ast.iter_child_nodes(node):
        yield from _texts(child, file, is_remedy=is_remedy)


def _names_remedy(node: ast.AST) -> bool:
    match node:
        case ast.keyword(arg=str(name)) | ast.Assign(targets=[ast.Name(id=name)]):
            return name.lower().endswith(("remedy", "hint"))
        case ast.FunctionDef(name=name):
            return name.endswith(("remedy", "advice"))
        case ast.Call(func=ast.Name(id=name)):
            return name in ("Finding", "ConditionState", "about", "about_queue")
    return False


@cache
def source_texts() -> list[Text]:
    """Return the strings of the source. Docstrings count too: those of commands are their help."""
    packages = ("flowctl", "agentd", "schedulerd")
    sources = {path: path.read_text() for name in packages for path in (ROOT / name).rglob("*.py")}
    return [
        text
        for path, source in sorted(sources.items())
        if "flowctl " in source or " --" in source
        for text in _texts(ast.parse(source), str(path.relative_to(ROOT)))
        if "flowctl " in text.text or "--" in text.text
    ]


def fault_of(mention: advice.Mention, *, is_remedy: bool) -> str:
    """Return why flowctl would refuse a command; empty if it would not."""
    if not mention.path:
        word = "".join(mention.after[:1])
        is_advised = _INTRODUCES_COMMAND.search(mention.before) or (
            is_remedy and not mention.before
        )
        is_name = re.fullmatch(r"[a-z][a-z-]*", word) and word not in _ENGLISH
        return f"no command {word}" if is_advised and is_name else ""
    arguments = [
        _PLACEHOLDER.sub(COMPUTED, word) if _PLACEHOLDER.fullmatch(word) else word
        for word in mention.arguments
    ]
    if (
        arguments[:1] == [COMPUTED]
        and hasattr(advice.command_named(mention.path[0]), "commands")
        and len(mention.path) == 1
    ):
        return ""  # its subcommand is computed
    is_help = "--help" in arguments
    # A text may refer to a command by its name; a remedy only in backticks.
    only_names = is_help or not is_remedy or mention.before.endswith("`")
    try:
        context = advice.parse([*mention.path, *(word for word in arguments if word != "--help")])
        targets = context.params.get("what")
        if targets and not isinstance(targets, str) and re.match("[a-z]", targets[0]):
            address(targets)
    except InvalidInput as error:
        return error.message
    except typer.Exit:  # a group has printed its help
        return "no subcommand" if is_remedy and not is_help else ""
    except typer.TyperException as error:
        message = error_message(error)
        is_incomplete = message.startswith("Missing") or "requires an argument" in message
        has_computed_value = COMPUTED in message and "extra argument" not in message
        may_be_computed = is_incomplete and any(COMPUTED in word for word in mention.arguments)
        return (
            ""
            if has_computed_value or may_be_computed or (is_incomplete and only_names)
            else message
        )
    return ""


def faults(text: Text) -> list[str]:
    return [
        f"{text.place}: flowctl {' '.join(mention.words)}: {fault}"
        for mention in advice.mentions(text.text)
        if (fault := fault_of(mention, is_remedy=text.is_remedy))
    ]


def _options(command: Any) -> Iterator[str]:
    for parameter in command.params:
        yield from (*parameter.opts, *parameter.secondary_opts)
    for subcommand in getattr(command, "commands", {}).values():
        yield from _options(subcommand)


@pytest.mark.slow
def test_each_command_in_the_source_is_accepted() -> None:
    texts = source_texts()
    assert sum(bool(own.path) for text in texts for own in advice.mentions(text.text)) > 800
    assert [fault for text in texts for fault in faults(text)] == []


@pytest.mark.slow
def test_each_option_that_a_remedy_adds_exists() -> None:
    commands = [advice.root(), *map(advice.command_named, COMMANDS)]
    known = {"--help", *(name for command in commands for name in _options(command))}
    advised = {
        (text.place, option)
        for text in source_texts()
        if text.is_remedy and text.place.startswith("flowctl/")
        for option in re.findall(
            r"\b(?:add|give|use|with|without|increase|or) `?(--[a-z-]+)", text.text
        )
    }
    assert len(advised) > 50
    assert {(place, option) for place, option in advised if option not in known} == set()


@pytest.mark.parametrize(
    "remedy",
    [
        "flowctl retry 3f9a1c",
        "see flowctl queues",
        "flowctl queue look",
        "flowctl cancel --whole ID ends it",
        "flowctl show nonsense/price",
        "flowctl undo 1 2",
        "first `flowctl config`, then retry",
        "flowctl status, or flowctl queue move",
    ],
)
def test_a_wrong_remedy_is_noticed(remedy: str) -> None:
    assert len(faults(Text("here", remedy, is_remedy=True))) == 1
