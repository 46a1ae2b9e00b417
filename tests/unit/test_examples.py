"""Every example in the code gives what it says, and every public name has one that runs."""

import ast
import doctest
import importlib
import inspect
import pkgutil
import re
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest

import agentd
import flowctl
import schedulerd
from flowctl import client
from tests.support.pages import DOCS, GENERATED

FINDER = doctest.DocTestFinder()
PAGE = "".join(GENERATED.sub("", page.read_text()) for page in sorted(DOCS.rglob("*.md")))
FOR_THE_CLIENT = {"keep"}
"""What `map` and `amap` tell a handle; nobody else does."""
BLOCK = re.compile(r"^```pycon\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def modules() -> Iterator[ModuleType]:
    for room in (flowctl, agentd, schedulerd):
        for walk_package in pkgutil.walk_packages(room.__path__, f"{room.__name__}."):
            if not walk_package.name.endswith("__main__"):
                yield importlib.import_module(walk_package.name)


@pytest.mark.slow
def test_docstring_examples_pass() -> None:
    runner = doctest.DocTestRunner(verbose=False)
    for module in modules():
        if ">>>" not in Path(str(module.__file__)).read_text():
            continue  # looking through all its names takes long
        for item in FINDER.find(module):
            runner.run(item)
    assert runner.summarize().failed == 0
    assert runner.summarize().attempted > 100


def used_names(text: str) -> set[str]:
    """Return every name and attribute that the examples of a text use."""
    found: set[str] = set()
    for example in doctest.DocTestParser().get_examples(text):
        for node in ast.walk(ast.parse(example.source)):
            if isinstance(node, ast.Name):
                found.add(node.id)
            elif isinstance(node, ast.Attribute):
                found.add(node.attr)
            elif isinstance(node, ast.alias):
                found.add(node.name)
    return found


def documented_names() -> set[str]:
    """Return what the manual shows, and the examples in the docstrings of the client."""
    found = {name for block in BLOCK.findall(PAGE) for name in used_names(block)}
    for module in modules():
        if module.__name__.startswith(("flowctl.client", "flowctl.authoring", "flowctl.errors")):
            texts = (item.docstring for item in FINDER.find(module) if item.examples)
            found |= {name for text in texts for name in used_names(text)}
    return found


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind", [client.Flow, client.Handle, client.Socket, client.Pattern, client.LocalRun]
)
def test_everything_public_is_shown_in_an_example_that_runs(kind: type) -> None:
    own = {
        name
        for name, value in vars(kind).items()
        if not name.startswith("_")
        and (inspect.isfunction(value) or isinstance(value, property | staticmethod))
    }
    assert own - documented_names() - FOR_THE_CLIENT == set()


@pytest.mark.slow
def test_every_name_of_the_package_is_shown_in_an_example_that_runs() -> None:
    assert {
        name for name in flowctl.__all__ if not name.startswith("_")
    } - documented_names() == set()
