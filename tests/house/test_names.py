"""Identifiers use standard terms, in the source and in the tests."""

import ast
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PACKAGES = ("flowctl", "agentd", "schedulerd", "tests")
BETTER_TERMS = {
    "said say says": "message, output, print",
    "tell tells told": "report, send, notify",
    "ask asks asked": "request, prompt, query",
    "hear hears heard": "receive",
    "wanted": "desired, required, selected",
    "door": "the name of what is opened",
    "face": "interface",
    "blame": "set an error",
    "patience": "timeout",
    "settle settled": "acknowledge, record, finish, lay out",
    "anew": "again",
    "mend": "repair",
}
AVOIDED = {word: better for words, better in BETTER_TERMS.items() for word in words.split()}


def defined_names(source: str) -> Iterator[tuple[int, str]]:
    """Yield the line and name of each definition; test functions are sentences and are left out."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                if not name.startswith("test_"):
                    yield node.lineno, name
            case (
                ast.ClassDef(name=name)
                | ast.arg(arg=name)
                | ast.alias(asname=str(name))
                | ast.Name(id=name, ctx=ast.Store())
                | ast.Attribute(attr=name, ctx=ast.Store())
            ):
                yield node.lineno, name


def complaints(source: str) -> list[str]:
    return [
        f"{line}: {name} (use {AVOIDED[word.lower()]})"
        for line, name in defined_names(source)
        for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name)
        if word.lower() in AVOIDED
    ]


def defined_terms(source: str) -> set[str]:
    """Return the terms that docstrings define, which stand in italics."""
    texts = " ".join(re.findall(r'"""(.*?)"""', source, re.DOTALL))
    return set(re.findall(r"(?<![\w*`])\*([a-z][a-z -]*[a-z])\*(?![\w*])", texts))


@pytest.mark.slow
def test_no_term_is_defined_twice() -> None:
    assert defined_terms('"""A *claim* is `*args*`."""') == {"claim"}
    glossary = (ROOT / "docs" / "architecture.md").read_text().partition("\n## Glossary")[2]
    terms = re.findall(r"^\| ([a-z ]+) \|", glossary.partition("\n## ")[0], re.MULTILINE)[1:]
    for package in ("flowctl", "agentd", "schedulerd"):
        for file in (ROOT / package).rglob("*.py"):
            terms += defined_terms(file.read_text())
    assert [term for term, count in Counter(terms).items() if count > 1] == []


def test_avoided_words_are_found_as_whole_words_of_a_name() -> None:
    source = "class FrontDoor:\n    MAX_PATIENCE = 1\n    interface = task = file.tell()\n"
    assert complaints(source) == [
        "1: FrontDoor (use the name of what is opened)",
        "2: MAX_PATIENCE (use timeout)",
    ]


@pytest.mark.slow
def test_no_identifier_contains_an_avoided_word() -> None:
    found = [
        f"{path.relative_to(ROOT)}:{complaint}"
        for package in PACKAGES
        for path in sorted((ROOT / package).rglob("*.py"))
        for complaint in complaints(path.read_text())
    ]
    assert found == []
