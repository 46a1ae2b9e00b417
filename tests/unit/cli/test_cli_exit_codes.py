"""Every error has one exit code, and every code a meaning."""

import inspect
import subprocess
import sys
from pathlib import Path

import pytest

from flowctl import errors
from flowctl.base import exit_codes

INTERRUPTED_IMPORT = """
import signal
from contextlib import nullcontext
from types import SimpleNamespace

import typer

from flowctl.cli import app


def invoke(_context):
    exec("signal.raise_signal(signal.SIGINT)\\nfor _ in range(10**6): pass", {"signal": signal})


context = SimpleNamespace(meta={}, parent=None, command=SimpleNamespace(params=[]))
command = SimpleNamespace(make_context=lambda *_: nullcontext(context), invoke=invoke)
typer.main.get_command = lambda _app: command
app.run(["ls"])
"""
INTERRUPTED_CLASS = INTERRUPTED_IMPORT.replace(
    "def invoke(_context):\n",
    """class Field:
    def __set_name__(self, _owner, _name):
        signal.raise_signal(signal.SIGINT)


def invoke(_context):
    type("Owner", (), {"field": Field()})
""",
)
MADE = {
    errors.NotFound: errors.NotFound("queue", "orders"),
    errors.RecipeError: errors.RecipeError((errors.Problem("bad"),)),
    errors.SchemaMismatch: errors.SchemaMismatch(1, 2),
    errors.PublishFailed: errors.PublishFailed({"id": "full"}),
}
KINDS = [
    kind
    for _, kind in inspect.getmembers(errors, inspect.isclass)
    if issubclass(kind, errors.FlowError) and kind is not errors.FlowError
]


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.__name__)
def test_every_error_has_a_code_with_a_meaning(kind: type[errors.FlowError]) -> None:
    code = exit_codes.code_of(MADE.get(kind) or kind("it failed"))
    assert code in exit_codes.MEANINGS
    assert code != exit_codes.OK


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (errors.FlowError("x"), 1),
        (errors.CallFailed("x"), 1),
        (errors.InvalidInput("x"), 2),
        (MADE[errors.PublishFailed], 1),
        (errors.PublishFailed({"a": "full"}, accepted=("b",)), 3),
        (MADE[errors.NotFound], 4),
        (errors.Conflict("x"), 5),
        (errors.Refused("x"), 5),
        (errors.Denied("x"), 6),
        (errors.BrokerUnavailable("x"), 7),
        (errors.StateUnavailable("x"), 7),
        (errors.BrokerDenied("x"), 6),
        (errors.StateDenied("x"), 6),
        (errors.BrokerMissing("x"), 2),
        (errors.StateMissing("x"), 2),
        (MADE[errors.RecipeError], 10),
        (errors.TimedOut("x"), 124),
    ],
    ids=lambda value: type(value).__name__,
)
def test_the_table_of_exit_codes(error: errors.FlowError, code: int) -> None:
    assert exit_codes.code_of(error) == code


@pytest.mark.slow
@pytest.mark.parametrize("source", [INTERRUPTED_IMPORT, INTERRUPTED_CLASS], ids=["exec", "class"])
def test_ctrl_c_during_an_import_has_the_same_exit_code(tmp_path: Path, source: str) -> None:
    (tmp_path / "struck.py").write_text(source)
    done = subprocess.run(
        [sys.executable, "-m", "struck"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stderr) == (exit_codes.INTERRUPTED, "")
