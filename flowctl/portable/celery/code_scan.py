"""Reads from the code of a project what its import cannot show.

An import runs neither tasks nor views, and a worker does not even import most senders. So only
the text has the queue in `apply_async(queue="urgent")`, or a call that needs another broker.
"""

from __future__ import annotations

import ast
import os
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from flowctl.portable.celery.support import CHORDS, LATE_SENDS
from flowctl.portable.celery.support_worker import COMMANDS, NAMES_OF_USES
from flowctl.portable.django_settings import django_settings

_NOT_CODE = re.compile(r"\..*|tests?|test_.*|conftest\.py|node_modules|site-packages|__pycache__")
_MAY_NAME_QUEUE = re.compile(rb"\bqueue\s*=")
_SENDING = re.compile(r"apply_async\w*|send_task|signature|subtask|set|retry")
_UNKNOWN = object()
_COMMAND = re.compile(r"(?i)(?:^|(?:^|[._])(?:control|insp\w*|i))\.(\w+)\(")
"""A method of `app.control`, of a variable for its `inspect()`, or of the result of a call."""
_USES_CONTROL = re.compile(r"\bcontrol\.\w+\(|^from celery\.app\.control import ")


class _Feature(NamedTuple):
    """How code uses a feature of `support.FEATURES`."""

    use: str
    """A pattern for the texts of `_uses`."""
    decorator: str = ""
    """If given, only functions with a matching decorator count."""


_REDELIVERED = "redelivered"
"""The key of `delivery_info` by which a task may guard against a second run."""
_FEATURES = {
    "revoke or purge in tasks": _Feature(
        r"(?:\.revoke|\bcontrol\.purge)\(", decorator=r"\b(?:shared_)?task$"
    ),
    LATE_SENDS: _Feature(
        r"\.(?:delay|apply_async|send_task)\(",
        decorator=r"\bworker_(?:\w*shut\w+|before_create_process)\.connect$",
    ),
    "connections of kombu": _Feature(
        r"\bkombu\.(?:connection\.)?Connection\("
        r"|^from kombu(?:\.connection)? import (?:Broker)?Connection$"
        r"|\.connection(?:_for_\w+)?\(.*\btransport="
    ),
    CHORDS: _Feature(
        r"^from celery(?:\.canvas)? import (?:chord|group)$|\bcelery\.(?:chord|group)\("
    ),
    _REDELIVERED: _Feature(f"^{_REDELIVERED}$"),
    "queue lengths in Redis": _Feature(r"\.(?:llen|lrange)\("),
    "event receivers": _Feature(r"\bevents\.(?:Receiver|State)\(|\bEventReceiver\(|\bsend_event\("),
}


class CodeScan(NamedTuple):
    """What the code of a project shows."""

    queues: list[str]
    """The queues that it names where it sends."""
    unknown_queues: list[str]
    """The places, as `FILE:LINE`, at which it sends to a queue that only a run would show."""
    files_by_feature: dict[str, list[str]]
    """The files that use each feature that works differently in flowctl."""
    files_by_command: dict[str, list[str]]
    """The files that call each of Celery's commands of `control` and `inspect`."""
    files_by_name: dict[str, list[str]]
    """The files that have each name of `support_worker.NAMES_OF_USES`."""
    module_files: dict[str, str]
    """The file of each module of the project that can be imported by name."""


def scan_code(modules: Iterable[str] = ()) -> CodeScan:
    """Read the code below the working directory, and the installed packages with these modules.

    The application must have been imported.
    """
    here = os.getcwd()
    labels = {file: os.path.relpath(file) for file in _python_files(here)}
    features: dict[str, list[str]] = {feature: [] for feature in _FEATURES}
    scan = CodeScan([], [], features, {}, {}, _module_files([*labels]))
    for place in _places_of_packages(modules):
        for file in _python_files(place) if os.path.isdir(place) else [place]:
            labels.setdefault(file, os.path.relpath(file, os.path.dirname(place)))
    namespaces = (getattr(module, "__dict__", {}) for module in [*sys.modules.values()])
    names_by_file = {names.get("__file__"): names for names in namespaces}
    for file, label in labels.items():
        with suppress(OSError, SyntaxError, ValueError, RecursionError):
            _add_file(scan, file, label, names_by_file.get(file, {}))
    return scan


def _places_of_packages(modules: Iterable[str]) -> Iterator[str]:
    """Yield the folders of the top packages of some modules; for a single module, its file."""
    tops = {module.partition(".")[0] for module in modules} - {"celery", "flowctl", "__main__"}
    for names in (getattr(sys.modules.get(top), "__dict__", {}) for top in sorted(tops)):
        places = names.get("__path__") or filter(None, [names.get("__file__")])
        yield from map(os.path.abspath, places)


def _add_file(scan: CodeScan, file: str, label: str, imported_names: dict[str, Any]) -> None:
    # With a path of bytes, `discovery` does not count this as a read by the application.
    with open(os.fsencode(file), "rb") as stream:
        code = stream.read()

    uses_celery = b"celery" in code.lower()
    if not (uses_celery or _MAY_NAME_QUEUE.search(code)):
        return

    module = ast.parse(code)
    names = {"settings": django_settings(), **imported_names}
    for node in _queues_in(module, names):
        queue = _value(node, names)
        if queue and isinstance(queue, str):
            scan.queues.append(queue)
        elif queue is _UNKNOWN:
            scan.unknown_queues.append(f"{label}:{node.lineno}")

    if uses_celery:
        _add_uses(scan, module, label)


def _add_uses(scan: CodeScan, module: ast.Module, label: str) -> None:
    uses = list(_uses(module))
    for feature in _features_in(module, uses):
        scan.files_by_feature[feature].append(label)
    for command in _commands_in(uses):
        scan.files_by_command.setdefault(command, []).append(label)
    for name in NAMES_OF_USES.intersection(_names_in(module)):
        scan.files_by_name.setdefault(name, []).append(label)


def _names_in(module: ast.Module) -> Iterator[str]:
    """Yield the names of variables, attributes and keywords."""
    for node in ast.walk(module):
        yield from (getattr(node, field, "") for field in ("id", "attr", "arg"))


def _python_files(top: str) -> Iterator[str]:
    """Yield the code below a folder, without tests and environments."""
    for folder, inner, files in os.walk(top):
        is_environment = "pyvenv.cfg" in files or "conda-meta" in inner
        inner[:] = sorted(n for n in inner if not (is_environment or _NOT_CODE.fullmatch(n)))
        for name in sorted(files):
            if name.endswith(".py") and not _NOT_CODE.fullmatch(name):
                yield os.path.join(folder, name)


def _module_files(files: list[str]) -> dict[str, str]:
    """Return files by the names of their modules; the first on the import path has the name."""
    files_by_name: dict[str, str] = {}
    for folder in sys.path:
        start = os.path.join(os.path.realpath(folder), "")
        for file in (file for file in files if file.startswith(start)):
            parts = re.sub(
                r"(?:/__init__)?\.py$", "", file[len(start) :].replace(os.sep, "/")
            ).split("/")
            if all(part.isidentifier() for part in parts):
                files_by_name.setdefault(".".join(parts), file)
    return files_by_name


def _queues_in(module: ast.Module, names: dict[str, Any]) -> Iterator[ast.expr]:
    """Yield the expressions for the queues of sends; `names` gets the module's constants."""
    for statement in module.body:  # constants of a module that workers do not import
        if isinstance(statement, ast.Assign) and isinstance(statement.targets[0], ast.Name):
            names.setdefault(statement.targets[0].id, _value(statement.value, names))
    for call in ast.walk(module):
        if not isinstance(call, ast.Call):
            continue
        if not _SENDING.fullmatch(_dotted_name(call.func).rpartition(".")[2]):
            continue
        for queue in (keyword.value for keyword in call.keywords if keyword.arg == "queue"):
            yield from [queue.body, queue.orelse] if isinstance(queue, ast.IfExp) else [queue]


def _value(node: ast.expr, names: dict[str, Any]) -> object:
    """Return the value of a literal or of a dotted name; `_UNKNOWN` for anything else."""
    if isinstance(node, ast.Attribute):
        with suppress(Exception):  # a property or proxy of the application
            return getattr(_value(node.value, names), node.attr)
    if isinstance(node, ast.Name):
        return names.get(node.id, _UNKNOWN)
    return node.value if isinstance(node, ast.Constant) else _UNKNOWN


def _commands_in(uses: list[str]) -> list[str]:
    if not any(map(_USES_CONTROL.search, uses)):
        return []
    methods = {match[1] for match in map(_COMMAND.search, uses) if match}
    return sorted(methods.intersection(" ".join(COMMANDS).split()))


def _features_in(module: ast.Module, module_uses: list[str]) -> Iterator[str]:
    for name, feature in _FEATURES.items():
        uses = _uses_in_functions(module, feature.decorator) if feature.decorator else module_uses
        if any(map(re.compile(feature.use).search, uses)):
            yield name


def _uses_in_functions(module: ast.Module, decorator: str) -> Iterator[str]:
    for node in ast.walk(module):
        if not isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            continue
        applied = (
            mark.func if isinstance(mark, ast.Call) else mark for mark in node.decorator_list
        )
        if any(re.search(decorator, _dotted_name(mark)) for mark in applied):
            yield from _uses(node)


def _uses(code: ast.AST) -> Iterator[str]:
    """Yield the imported names, the calls with the names of their keywords, and two features.

    >>> list(_uses(ast.parse("from kombu import Queue as Q; app.connection(url, ssl=True)")))
    ['from kombu import Queue', 'app.connection(ssl=)']
    """
    for node in ast.walk(code):
        if isinstance(node, ast.ImportFrom):
            yield from (f"from {node.module} import {alias.name}" for alias in node.names)
        elif isinstance(node, ast.Call):
            keywords = ", ".join(f"{keyword.arg}=" for keyword in node.keywords)
            yield f"{_dotted_name(node.func)}({keywords})"
        elif isinstance(node, ast.Constant) and node.value == _REDELIVERED:
            yield _REDELIVERED


def _dotted_name(node: ast.expr) -> str:
    """Return a name such as `app.control.ping`; of `client().llen` only `.llen`."""
    if isinstance(node, ast.Attribute):
        return f"{_dotted_name(node.value)}.{node.attr}"
    return node.id if isinstance(node, ast.Name) else ""
