"""Finds the mistakes that an `App`'s annotations reveal: in types across plugs, and in paths.

Those in types are warnings, because an app may work although some values would not fit.

The paths name fields of the input of a task, such as `order.customer` in `limit.by`. One that
cannot match is an error: no run would get the tag, or all customers would share one debounce.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from inspect import Parameter
from typing import Any

from flowctl.authoring.positions import of_plug, of_task
from flowctl.authoring.schema_fit import Schema, misfit, obstacle
from flowctl.authoring.step_uses import is_step_of
from flowctl.authoring.triggers import plug_keys
from flowctl.errors import InvalidInput
from flowctl.portable.converters.conversion import list_of
from flowctl.portable.converters.scalar_types import Converter
from flowctl.portable.tasks.app import App, Task
from flowctl.portable.tasks.signatures import schema_of
from flowctl.portable.tasks.steps import NOT_DEBOUNCED, NOT_JOINED
lazy from flowctl.model.calls import field_paths

_MANY = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
_NOT_FOR_STEPS = {"debounce": NOT_DEBOUNCED, "join": NOT_JOINED}


def type_warnings(app: App) -> list[str]:
    """Return a sentence for each mistake, with its file and line.

    The recipe of the app must be valid.
    """
    warnings = [
        f"{of_task(task)}: {task.name}(): {mistake}"
        for task in app.tasks.values()
        for mistake in (*_webhook_mistakes(task), *_ignored_as_step(app, task))
    ]
    for number, (source, target, keys) in enumerate(app.plugs):
        mistakes = [
            *_plug_mistakes(app, _socket(source), _socket(target), plug_keys(source, target, keys))
        ]
        mistakes += _unfollowed(app, _socket(source), keys.get("on", "result"))
        warnings += [f"{of_plug(app, number)}: {mistake}" for mistake in mistakes]
    return warnings


def check_paths(app: App) -> None:
    """Raise `InvalidInput` for the first path that cannot match; the recipe must be valid."""
    mistakes = [
        f"{of_task(task)}: {task.name}(): {mistake}"
        for task in app.tasks.values()
        if not task.recipe_keys.get("webhook")
        for mistake in _path_mistakes(task)
    ]
    mistakes += [
        f"{of_plug(app, number)}: {mistake}"
        for number, (source, target, keys) in enumerate(app.plugs)
        for mistake in _delay_mistakes(app, _socket(source), plug_keys(source, target, keys))
    ]
    if mistakes:
        raise InvalidInput(mistakes[0], remedy="correct the path, or add the field to the type")


def _webhook_mistakes(task: Task[..., Any]) -> Iterator[str]:
    """Yield the doubtful paths of a webhook, whose body may have more fields than its type."""
    if task.recipe_keys.get("webhook"):
        yield from _path_mistakes(task)


def _delay_mistakes(app: App, source: str, keys: Mapping[str, Any]) -> Iterator[str]:
    given = _output(app, source) if keys.get("on", "result") == "result" else None
    delay = keys.get("delay")
    until = delay.get("until") if isinstance(delay, Mapping) else None
    if given and until and (reason := _path_obstacle(until, {keys.get("argument", ""): given})):
        yield f'`delay.until` "{until}" cannot match the result of {source}: {reason}'


def _socket(end: object) -> str:
    return str(getattr(end, "socket", end))


def _schema(converter: Converter) -> Schema:
    with suppress(Exception):  # libraries have types without a schema
        return Schema(schema_of(converter))
    return Schema({})


def _plug_mistakes(app: App, source: str, target: str, keys: Mapping[str, Any]) -> Iterator[str]:
    given = _output(app, source) if keys.get("on", "result") == "result" else None
    if given is None:
        return
    given = list_of(given) if keys.get("gather") else given
    expected = _input(app, target, keys.get("argument", ""))
    if keys.get("none_as_default") and given.name == "None":
        return
    if expected and (reason := misfit(_schema(given), _schema(expected))):
        yield (
            f"{target} takes {expected.name}, but its plug from {source} brings {given.name}: "
            f"{reason}"
        )


def _unfollowed(app: App, source: str, outcome: str) -> Iterator[str]:
    """Yield a warning if a plug for failures or rejections begins at a step of a composition."""
    step = app.approvals.get(source) or app.tasks.get(source)
    if step is None or outcome not in ("error", "reject"):
        return
    for task in app.tasks.values():
        if task is not step and is_step_of(step, task.function):
            yield (
                f"{source} is a step of the composition that {task.name}() returns, "
                "and a step does not"
                f' follow its plug on="{outcome}"; {task.name}() fails with it, '
                'so plug that with on="error"'
            )
            return


def _ignored_as_step(app: App, step: Task[..., Any]) -> Iterator[str]:
    """Yield a warning for each option of a task that has no effect where it is a step."""
    reasons = [reason for key, reason in _NOT_FOR_STEPS.items() if key in step.recipe_keys]
    if not reasons:
        return
    for task in app.tasks.values():
        if is_step_of(step, task.function):
            yield from (f"{task.name}() makes it a step, but {reason}" for reason in reasons)
            return


def _output(app: App, socket: str) -> Converter | None:
    """Return the converter of the values that leave a socket; None if it is not known."""
    if approval := app.approvals.get(socket):
        return approval.outline[0]
    if (task := app.tasks.get(socket)) is None:
        return None
    return task.signature.yields if task.signature.is_generator else task.signature.result


def _input(app: App, socket: str, argument: str) -> Converter | None:
    """Return the converter of the parameter that a plug fills.

    Return None if it is not known, or if the plug fills several.
    """
    if approval := app.approvals.get(socket):
        return approval.converter
    if event := app.events.get(socket):
        return event.converter
    task = app.tasks.get(socket)
    if task is None or "wait" in task.recipe_keys:
        return None
    named = _named_parameters(task)
    if argument:
        return named.get(argument)
    parameters = task.signature.parameters
    needs_others = any(parameter.default is Parameter.empty for parameter in parameters[1:])
    return None if needs_others or not parameters else named.get(parameters[0].name)


def _named_parameters(task: Task[..., Any]) -> dict[str, Converter]:
    signature = task.signature
    names = [parameter.name for parameter in signature.parameters if parameter.kind not in _MANY]
    return {name: signature.converters[name] for name in names}


def _path_mistakes(task: Task[..., Any]) -> Iterator[str]:
    named = _named_parameters(task)
    if len(named) < len(task.signature.parameters):
        return
    for key, path in _paths(task.recipe_keys):
        if reason := _path_obstacle(path, named):
            yield f'`{key}` "{path}" cannot match its input: {reason}'
    join = task.recipe_keys.get("join")
    path = join.get("by", "") if isinstance(join, Mapping) else ""
    if not path or path == "run":
        return
    for name, converter in named.items():
        is_required = name not in task.signature.keyword_defaults
        if is_required and (reason := _path_obstacle(path, {name: converter})):
            yield f'`join.by` "{path}" cannot match the argument {name}: {reason}'


def _paths(keys: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the keys of a socket that name a field of its input, with their paths."""
    for key in ("limit", "fair", "debounce"):
        rule = keys.get(key)
        if isinstance(rule, Mapping) and rule.get("by"):
            yield f"{key}.by", rule["by"]
    tags = keys.get("tags")
    if isinstance(tags, Mapping):
        for name, path in tags.items():
            yield f"tags.{name}", path


def _path_obstacle(path: str, parameters: Mapping[str, Converter]) -> str:
    """Return why a path matches in none of these parameters, whose names it may begin with."""
    steps = field_paths.parse(path)
    schemas = {name: _schema(converter) for name, converter in parameters.items()}
    reasons = [obstacle(schema, steps) for schema in schemas.values()]
    if steps and steps[0] in schemas:
        reasons.insert(0, obstacle(schemas[steps[0]], steps[1:]))
    elif len(schemas) != 1:
        # This reason is the one to report: the first step names none of the parameters.
        fields: dict[str, Any] = {name: {} for name in schemas or [""]}
        reasons.insert(0, obstacle(Schema({"type": "object", "properties": fields}), steps))
    return reasons[0] if all(reasons) else ""
