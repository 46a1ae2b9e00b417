"""Functions fit on a screen, files have specific names, and no work is left as a marker."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
ROOMS = ("flowctl", "agentd", "schedulerd")
VAGUE = {"utils", "util", "common", "manager", "helper", "helpers", "misc"}


def source_files() -> Iterator[Path]:
    for room in ROOMS:
        yield from sorted((ROOT / room).rglob("*.py"))


SOURCES = list(source_files())


def place(path: Path) -> str:
    return str(path.relative_to(ROOT))


@pytest.mark.slow
def test_functions_stay_within_the_line_limit() -> None:
    functions = {
        f"{place(path)}:{node.lineno} {node.name}": (node.end_lineno or 0) - node.lineno + 1
        for path in SOURCES
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    }
    assert {name: lines for name, lines in functions.items() if lines > 60} == {}


def test_no_file_has_a_generic_name() -> None:
    assert [place(p) for p in SOURCES if p.stem in VAGUE] == []


def test_source_has_no_todo_markers() -> None:
    marks = ("TODO", "FIXME", "XXX", "NotImplementedError")
    found = [f"{place(p)}: {m}" for p in SOURCES for m in marks if m in p.read_text()]
    assert found == []
