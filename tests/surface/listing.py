"""What programs and people rely on: commands, options, exit codes, recipe keys, variables, Python names, JSON keys.

`python -m tests.surface` adds what is new to released.json. A name may leave the list if the
manual never had it, or with a step in the changelog; see tests/compatibility/README.md.
"""

import inspect
import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import typer

import flowctl
from agentd.execution.worker_timeouts import WorkerTimeouts
from flowctl import authoring
from flowctl.base import exit_codes as codes
from flowctl.base.config.settings import DEFAULTS
from flowctl.base.daemons.daemon_options import variables as daemon_variables
from flowctl.cli.app import app
from flowctl.cli.commands.explain import _keys
from flowctl.cli.frame.lazy import LazyGroup, load
from flowctl.recipe.syntax.schema import describe
from schedulerd.policy import Policy

ROOT = Path(__file__).parents[2]
VARIABLE = re.compile(r"\bFLOWCTL_[A-Z][A-Z_]*[A-Z]\b")

RELEASED = Path(__file__).with_name("released.json")
KINDS = (
    "network", "node", "agent", "scheduler", "processor", "socket", "task", "plug", "queue", "join",
    "deployment", "worker", "call", "run", "event", "schedule", "change", "alert",
)  # fmt: skip
DOCUMENTS = ("status", "doctor", "info", "config view", "errors", "top")
RECIPE = """
version: 1
network: surface
processors:
  p:
    source:
      code: |
        def one(x): return x
        def pair(left, right): return left
        def fail(x): raise ValueError(x)
    sockets: {one: one, pair: pair, fail: fail, tick: {task: one, every: 1h}}
plugs: [{from: p.one, to: p.pair, argument: left}]
"""
"""A network with an object of every kind that a recipe may hold."""
_NAMED_BY_USERS = ("labels.", "env.", "objects.")


def released_names() -> dict[str, list[str]]:
    """Return what some release offered."""
    found: dict[str, list[str]] = json.loads(RELEASED.read_text())
    return found


def options() -> Iterator[str]:
    """Yield every command, and every option after its command; hidden ones as well."""
    root = typer.main.get_command(app)
    yield from _options("flowctl", root)


def _options(path: str, command: Any) -> Iterator[str]:
    yield path
    for parameter in command.params:
        if parameter.param_type_name == "option":
            yield from (f"{path} {word}" for word in (*parameter.opts, *parameter.secondary_opts))
    for name, inner in getattr(command, "commands", {}).items():
        if isinstance(command, LazyGroup):
            inner = load(command.places[name], name)
        yield from _options(f"{path} {name}", inner)


def recipe_keys() -> Iterator[str]:
    """Yield the path of every key that a recipe may have."""
    yield from _paths("", describe(), 4)


def _paths(prefix: str, schema: dict[str, Any], depth: int) -> Iterator[str]:
    for key, inner in _keys(schema).items():
        yield prefix + key
        if depth > 1:
            yield from _paths(f"{prefix}{key}.", inner, depth - 1)


def exit_codes() -> Iterator[str]:
    """Yield each exit code with its name, and with the errors that it stands for."""
    yield from (f"{name} {code}" for name, code in vars(codes).items() if isinstance(code, int))
    yield from (f"{error.__name__} {code}" for error, code in codes._CODES)


def variables() -> Iterator[str]:
    """Yield the environment variables that flowctl and its daemons read."""
    for package in ("flowctl", "agentd", "schedulerd"):
        for path in (ROOT / package).rglob("*.py"):
            yield from VARIABLE.findall(path.read_text())
    yield from (f"FLOWCTL_{name.upper()}" for name in DEFAULTS)
    yield from (
        name for group in (WorkerTimeouts, Policy) for name, _, _ in daemon_variables(group)
    )


def python_names() -> Iterator[str]:
    """Yield the public names of the packages that programs import, with their parameters."""
    for module in (flowctl, authoring):
        for name in module.__all__:
            yield from _members(f"{module.__name__}.{name}", getattr(module, name))


def _members(path: str, thing: Any) -> Iterator[str]:
    yield path
    if callable(thing) and not inspect.isclass(thing):
        yield from (f"{path}({name})" for name in _parameters(thing))
    if inspect.isclass(thing):
        for name, value in inspect.getmembers(thing):
            if not name.startswith("_") and not _is_of_python(thing, name):
                yield f"{path}.{name}"
                if callable(value):
                    yield from (f"{path}.{name}({parameter})" for parameter in _parameters(value))


def _is_of_python(cls: type, name: str) -> bool:
    """Return whether a member is one of `Path` or of exceptions, which changes with Python."""
    return hasattr(BaseException, name) or (issubclass(cls, Path) and hasattr(Path, name))


def _parameters(function: Any) -> list[str]:
    try:
        return [name for name in inspect.signature(function).parameters if name != "self"]
    except TypeError, ValueError:
        return []


def json_keys(answer: Callable[..., str]) -> Iterator[str]:
    """Yield the keys of everything that a running flowctl prints as JSON.

    `answer` runs a command and returns what it printed.
    """
    for words in (*(f"ls {kind}" for kind in KINDS), *DOCUMENTS):
        found = json.loads(answer(*words.split(), "-o", "json"))
        yield from sorted({f"{words}: {path}" for path in _key_paths(found)})


def _key_paths(value: Any, prefix: str = "") -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from _key_paths(item, prefix)
    elif isinstance(value, dict) and not prefix.endswith(_NAMED_BY_USERS):
        for key, inner in value.items():
            yield prefix + key
            yield from _key_paths(inner, f"{prefix}{key}.")
