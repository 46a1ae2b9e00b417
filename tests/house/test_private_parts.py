"""Private parts of typer, Textual, textual-serve and Rich are used in one module for each library.

Ruff (SLF001) finds private attributes of other objects. These tests find what it does not: private modules
and names in imports, and private members that a subclass uses, sets or overrides.
"""

import ast
import importlib
import inspect
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
LIBRARIES = ("typer", "textual", "textual_serve", "rich")
ALLOWED = {
    ("flowctl.cli.frame.typer_internals", "typer"),
    ("flowctl.tui.widgets.textual_internals", "textual"),
    ("flowctl.tui.web.page_server", "textual_serve"),
}
SOURCES = {
    ".".join(file.relative_to(ROOT).with_suffix("").parts): file.read_text()
    for package in (
        "cli",
        "tui",
        "features/*/commands",
        "features/*/views",
    )  # import rules keep the libraries out of the others
    for file in sorted((ROOT / "flowctl").glob(f"{package}/**/*.py"))
}


def is_private(name: str) -> bool:
    return name.startswith("_") and not name.startswith("__")


def private_imports(tree: ast.Module) -> Iterator[tuple[str, str]]:
    """Yield the library and the full name of each private import."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            for alias in node.names:
                library, *parts = (prefix + alias.name).split(".")
                if library in LIBRARIES and any(map(is_private, parts)):
                    yield library, prefix + alias.name


@cache
def private_members(base: type) -> set[str]:
    """Return the private methods and attributes that a class defines, also those set by `__init__`."""
    code = getattr(inspect.unwrap(vars(base).get("__init__", object)), "__code__", None)
    return set(filter(is_private, [*vars(base), *(code.co_names if code else ())]))


def inherited_private_members(module: str, tree: ast.Module) -> Iterator[tuple[str, str]]:
    """Yield the library and the full name of each private member of a base class that a class names."""
    for node in tree.body:
        if not (isinstance(node, ast.ClassDef) and node.bases):
            continue
        names = {
            getattr(child, "attr", None)
            or getattr(child, "name", None)
            or getattr(child, "id", None)
            for child in ast.walk(node)
        }
        for base in getattr(importlib.import_module(module), node.name).__mro__:
            if (library := base.__module__.partition(".")[0]) in LIBRARIES:
                for name in names & private_members(base):
                    yield library, f"{base.__name__}.{name}"


@pytest.mark.slow
def test_each_library_has_one_module_with_private_uses() -> None:
    uses: dict[tuple[str, str], list[str]] = {}
    for module, source in SOURCES.items():
        tree = ast.parse(source)
        for library, name in (*private_imports(tree), *inherited_private_members(module, tree)):
            uses.setdefault((module, library), []).append(name)
    assert {place: names for place, names in uses.items() if place not in ALLOWED} == {}
    assert set(uses) == ALLOWED
    assert "AppService._stdin" in uses["flowctl.tui.web.page_server", "textual_serve"]


def test_only_these_modules_switch_off_the_rule_of_ruff() -> None:
    exempt = {module for module, source in SOURCES.items() if "SLF001" in source}
    assert exempt <= {module for module, _ in ALLOWED}
