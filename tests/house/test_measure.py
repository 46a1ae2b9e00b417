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


def function_lengths(source: str) -> Iterator[tuple[str, int]]:
    """Yield the line and name of each function, and its length without blank lines and comments."""
    lines = [line.strip() for line in source.split("\n")]
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            own_lines = lines[node.lineno - 1 : node.end_lineno]
            counted = [line for line in own_lines if line and not line.startswith("#")]
            yield f"{node.lineno} {node.name}", len(counted)


def test_blank_lines_and_comments_do_not_make_a_function_longer() -> None:
    source = "def double(x):\n    y = x  # a copy\n\n    # A reason.\n    return x + y\n"
    assert list(function_lengths(source)) == [("1 double", 3)]


@pytest.mark.slow
def test_functions_stay_within_the_line_limit() -> None:
    functions = {
        f"{place(path)}:{name}": length
        for path in SOURCES
        for name, length in function_lengths(path.read_text())
    }
    assert {name: lines for name, lines in functions.items() if lines > 60} == {}


def test_no_file_has_a_generic_name() -> None:
    assert [place(p) for p in SOURCES if p.stem in VAGUE] == []


def test_source_has_no_todo_markers() -> None:
    marks = ("TODO", "FIXME", "XXX", "NotImplementedError")
    found = [f"{place(p)}: {m}" for p in SOURCES for m in marks if m in p.read_text()]
    assert found == []
