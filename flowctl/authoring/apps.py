"""Builds the recipe of an `App`.

The tasks of one processor become a `Member`, as the methods of a decorated class do. So both ways
to write a network in Python share `network_values`, which turns members into a recipe.
"""

import json
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from flowctl.authoring.decorators import PLUGS, Edge
from flowctl.authoring.period_parameters import check_period_parameter
from flowctl.authoring.schema_fit import Schema, obstacle
from flowctl.authoring.triggers import plug_keys
from flowctl.authoring.values import (
    DecoratedFunction,
    Member,
    Values,
    import_location,
    network_values,
)
from flowctl.errors import InvalidInput
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.networks.nodes import SOURCELESS, ProcessorType
from flowctl.portable.converters.record_types import check_names
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.tasks.app import App, Task
from flowctl.portable.tasks.events import Event
from flowctl.portable.tasks.options import NetworkOptions, ProcessorOptions, SocketOptions
from flowctl.portable.tasks.signatures import schema_text
lazy from flowctl.base.text import path_text
lazy from flowctl.model.calls import field_paths

_NETWORK_KEYS = NetworkOptions.__optional_keys__
_PROCESSOR_KEYS = ProcessorOptions.__optional_keys__ - SocketOptions.__optional_keys__


def recipe_of_app(app: App, project: str) -> Values:
    """Return the recipe of an app as plain values; `project` is the directory with its code.

    Raises:
        InvalidInput: its declarations are invalid, or executors could not import a task.
    """
    if not (app.tasks or app.processors):
        remedy = 'name the modules that declare them: App(..., include=["shop.billing"])'
        raise InvalidInput(f"{import_name_of_app(app)} has no tasks", remedy=remedy)
    _check_hooks(app)
    _check_approvals(app)
    names = dict.fromkeys([*(task.processor for task in app.tasks.values()), *app.processors])
    members = [_processor_member(app, name, project) for name in names]
    options = {key: value for key, value in app.recipe_keys.items() if key in _NETWORK_KEYS}
    plugs = [
        (source, Edge(target, plug_keys(source, target, keys)))
        for source, target, keys in app.plugs
    ]
    for _, edge in plugs:
        _check_argument(edge)
    return network_values(app.name, options, members, plugs)


def home_of(app: App) -> tuple[str, str]:
    """Return the folder from which the module of an app can be imported, and the module's name.

    Raises:
        InvalidInput: it is not in a file.
    """
    return import_location(app.module, repr(app))


def import_name_of_app(app: App) -> str:
    """Return `module:name` of an app, as commands take it."""
    module = sys.modules.get(app.module)
    name = home_of(app)[1] if getattr(module, "__file__", None) else app.module
    return f"{name}:{_name_in_module(app.module, app) or 'app'}"


def _check_hooks(app: App) -> None:
    """Refuse hooks in modules that `apply` imports, but executors do not."""
    unloaded = set(app.include) - {app.module, *(task.__module__ for task in app.tasks.values())}
    for hook in (*app.hooks.on_start, *app.hooks.on_stop, *app.hooks.around_call):
        if (module := getattr(hook, "__module__", "")) in unloaded:
            raise InvalidInput(
                f"executors would not load the hooks in {module}, since it has no tasks",
                remedy=f"move them to {app.module}, or import it there instead of in `include`",
            )


def _check_approvals(app: App) -> None:
    for approval in app.approvals.values():
        try:
            _ = approval.outline
        except Mismatch as error:
            raise InvalidInput(f'the approval "{approval.name}": {error}') from None


def _with_event_types(app: App, processor: str) -> Mapping[str, Any]:
    """Return the keys of a processor, in which the socket of each event has its schema."""
    keys = app.processors.get(processor, {})
    if keys.get("type") != ProcessorType.EVENT:
        return keys
    sockets = dict(keys.get("sockets", {}))
    for event in app.events.values():
        if processor_of(SocketName(event.socket)) == processor:
            socket = sockets[event.name]
            sockets[event.name] = {**socket, "schema": _event_schema(event, socket["named_by"])}
    return {**keys, "sockets": sockets}


def _event_schema(event: Event[Any], path: str) -> Any:
    try:
        schema = json.loads(schema_text(event.converter))
    except Mismatch as error:
        raise InvalidInput(f'the event "{event.name}": {error}') from None
    with suppress(ValueError):  # the recipe reports an invalid path
        steps = field_paths.parse(path)
        if reason := obstacle(Schema(schema), steps) if steps else "it must name a field":
            message = f'the event "{event.name}": `by` "{path}" cannot match its type: {reason}'
            raise InvalidInput(message)
    return schema


def _processor_member(app: App, name: str, project: str) -> Member:
    tasks = [task for task in app.tasks.values() if task.processor == name]
    processor_keys = _with_event_types(app, name)
    if not (tasks or processor_keys.keys() & {"sockets", "type", "network"}):
        remedy = f'assign one to it: @app.task(processor="{name}")'
        raise InvalidInput(f'processor "{name}" has no tasks', remedy=remedy)
    if not tasks and not _runs_functions(processor_keys):
        return Member(name, processor_keys, (), lambda declared: dict(declared or {}))
    shared = {key: value for key, value in app.recipe_keys.items() if key not in _NETWORK_KEYS}
    options = {"typed": True, **shared, **processor_keys}
    entries = tuple(_socket_entry(app, task) for task in tasks)
    return Member(name, options, entries, partial(_source_keys, app, project))


def _runs_functions(options: Mapping[str, Any]) -> bool:
    """Return whether a processor without tasks runs functions of the app, as a router does."""
    if "network" in options or "source" in options:
        return False
    sockets = options.get("sockets", {}).values()
    names_one = any(isinstance(keys, str) or "task" in keys for keys in sockets)
    return names_one or options.get("type") not in SOURCELESS


def _source_keys(app: App, project: str, declared: Mapping[str, Any] | None) -> Values:
    folder, module = home_of(app)
    if declared and declared.keys() & {"git", "path", "project"}:
        return {"module": module, **declared}
    inner = path_text.slashed(folder).removeprefix(path_text.slashed(project)).strip("/")
    path = {} if inner in ("", ".", "src") else {"path": inner}  # agents search both
    return {"project": project, **path, "module": module, **(declared or {})}


def _socket_entry(app: App, task: Task[..., Any]) -> DecoratedFunction:
    if misplaced := sorted(task.recipe_keys.keys() & _PROCESSOR_KEYS):
        raise InvalidInput(
            f'{task.name}(): "{misplaced[0]}" is a key of processors, not of tasks',
            remedy=f'write @app.task(processor="{task.name}") and '
            f'app.processor("{task.name}", {misplaced[0]}=...), or set it for all in App(...)',
        )
    _check_task(task, lambda: task.signature)
    edges = tuple(getattr(task, PLUGS, ()))
    keys = task.recipe_keys
    if "period" in keys:
        check_period_parameter(task)
    if "after" in keys:
        keys = {**keys, "after": _upstream_names(app, keys["after"])}
    return DecoratedFunction(task.name, _function_name(app, task), task, keys, edges)


def _upstream_names(app: App, after: object) -> list[object]:
    """Return the value of `after` as in a recipe, which reports what is neither task nor name."""

    def name_of(task: object) -> object:
        if not isinstance(task, Task):
            return task
        return task.socket if task.app.name == app.name else f"{task.app.name}/{task.socket}"

    return [name_of(task) for task in (after if isinstance(after, list | tuple) else [after])]


def _function_name(app: App, task: Task[..., Any]) -> str:
    """Return the name by which executors find a task: `function`, or `module:function`."""
    for module in (task.__module__, app.module, *app.include):
        if name := _name_in_module(module, task):
            return (
                name if module == app.module else f"{import_location(module, repr(task))[1]}:{name}"
            )
    raise InvalidInput(
        f"the task {task.__qualname__} is not at the top level of {task.__module__}",
        remedy="move it there, and put @app.task above its other decorators",
    )


def _name_in_module(module: str, value: object) -> str:
    """Return the name of a module's variable that has this value; empty if there is none."""
    names = vars(sys.modules[module]) if module in sys.modules else {}
    return next((name for name, attribute in names.items() if attribute is value), "")


def _check_argument(edge: Edge) -> None:
    target = edge.target
    argument = edge.options.get("argument")
    if argument and isinstance(target, Task):
        kinds = {parameter.name: parameter.kind.name for parameter in target.signature.parameters}
        if "VAR_KEYWORD" not in kinds.values():
            _check_task(target, lambda: check_names([argument], kinds, (), "argument"))


def _check_task(task: Task[..., Any], action: Callable[[], object]) -> None:
    """Run a check, and report its mismatch as invalid input with the name of the task."""
    try:
        action()
    except Mismatch as error:
        raise InvalidInput(f"{task.__module__}.{task.__name__}(): {error}") from None
