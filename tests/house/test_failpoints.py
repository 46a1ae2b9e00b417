"""Every crash window that is named exists in the code, every one in the code is named and tried."""

import ast
import re
from pathlib import Path

import pytest

from flowctl.base.failpoints import POINTS

ROOT = Path(__file__).parents[2]


@pytest.mark.slow
def test_failpoint_names_match_their_uses() -> None:
    reached = {
        point
        for room in ("flowctl", "agentd", "schedulerd")
        for path in (ROOT / room).rglob("*.py")
        for point in re.findall(r'reach\("([a-z.]+)"\)', path.read_text())
    }
    assert reached == set(POINTS)


def test_every_failpoint_is_named_in_a_test() -> None:
    """Those of a flow of calls by one test of all, the others each by name."""
    others = {
        p for p in POINTS if not p.startswith(("worker.", "agent.")) and p != "scheduler.placed"
    }
    used = {
        text.partition(":")[0]
        for path in (ROOT / "tests").rglob("test_*.py")
        if path.name not in ("test_crash_windows.py", "test_failpoints.py")
        for text in strings_in_code(path.read_text())
    }
    assert others - used == set()


def strings_in_code(source: str) -> list[str]:
    """Return the string literals of a module that sets failpoints, without comments and docstrings."""
    if "FAILPOINT" not in source and "failpoint" not in source:
        return []
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    literals = [node for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
    return [node.value for node in literals if isinstance(node.value, str)]
