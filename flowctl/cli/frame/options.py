"""Options of processors, sockets and plugs that `add` and `update` share.

Most options are not written here: a field of a spec declares its own (`model/declarations.py`).
`field_options` adds these to a command, and `with_given` applies their values. The option of a
nested field has a prefix: `retry_max` is `retry.max`.
"""

import inspect
from collections.abc import Callable, Iterator, Mapping
from enum import StrEnum
from typing import Annotated, Any, get_origin

import typer
from msgspec import Struct
from msgspec.structs import replace

from flowctl.cli.frame.completion import complete_socket
from flowctl.cli.frame.effects import Purpose
from flowctl.cli.frame.session import read_text
from flowctl.errors import InvalidInput
from flowctl.model.declarations import DeclaredField, declared_fields
from flowctl.model.networks.flow import (
    Join,
    JoinMode,
    OnFailure,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
)
from flowctl.model.networks.schedule import Schedule
from flowctl.model.synonyms import option
from flowctl.recipe.load.canvases import replace_keys
from flowctl.recipe.syntax.times import seconds
from flowctl.recipe.syntax.units import parse_size
lazy from flowctl.services.calls import calls

_OPTION_TYPES: dict[Any, Any] = {float: str, tuple: list[str], dict: list[str]}
"""The types of options whose fields have another type; a float is a duration."""


class JoinChoice(StrEnum):
    """The values of `--join`."""

    ZIP = "zip"
    LATEST = "latest"
    NONE = "none"


Cron = Annotated[str, typer.Option("--cron", help="Call the task on this cron schedule.")]
Interval = Annotated[
    str, typer.Option("-i", "--interval", help="Call the task at this interval, such as 5m.")
]
CodeFile = Annotated[
    str, typer.Option("-c", "--code", help="Read the code from this file; - reads stdin.")
]
Module = Annotated[
    str | None, typer.Option("-m", "--module", help="Module that contains the functions.")
]
JoinRule = Annotated[
    JoinChoice | None,
    typer.Option(
        "--join",
        help="Combine values for several arguments in the order of arrival (zip), use the latest"
        " of each, or pair the values of one call (none, as for a new socket).",
    ),
]
ByRun = Annotated[
    bool | None,
    typer.Option("--by-run/--any-run", help="Combine only values of the same run, or of any run."),
]
Schemas = Annotated[
    list[str] | None,
    typer.Option(
        "--schema",
        metavar="[ARGUMENT=]FILE",
        help="File with the JSON Schema of the input, or of one argument.",
    ),
    Purpose.KEYED,
]


def field_options[Command: Callable[..., None]](
    struct: type[Struct], order: str, *others: type[Struct], is_new: bool = False
) -> Callable[[Command], Command]:
    """Add the options that the fields of structs declare to a command, as its `**given`.

    The parameters of the command replace options of the same name. `order` lists the parameters
    that come last in its help. With `is_new` numbers show their default.
    """

    def decorate(command: Command) -> Command:
        signature = inspect.signature(command, eval_str=True)
        *explicit, _given = signature.parameters.values()

        last = order.split()
        names = [parameter.name for parameter in explicit]
        declared = (
            parameter
            for source in (struct, *others)
            for parameter in _parameters(source, is_new=is_new)
            if parameter.name not in names
        )

        parameters = sorted(
            [*explicit, *declared],
            key=lambda parameter: last.index(parameter.name) if parameter.name in last else -1,
        )

        extended = signature.replace(parameters=parameters)
        command.__signature__ = extended  # type: ignore[attr-defined]
        return command

    return decorate


def _parameters(
    struct: type[Struct], prefix: str = "", *, is_new: bool
) -> Iterator[inspect.Parameter]:
    for field in declared_fields(struct):
        if isinstance(field.default, Struct):
            yield from _parameters(field.type, f"{field.name}_", is_new=False)
        elif declared := field.option:
            is_number = field.type is int and not _is_size(field)
            info = typer.Option(
                *_names(field),
                help=declared.help or field.key.help,
                metavar=declared.metavar,
                min=field.key.least if is_number else None,
                autocompletion=complete_socket if field.key.format == "address" else None,
            )

            kind = _OPTION_TYPES.get(get_origin(field.type) or field.type, field.type)
            kind = str if _is_size(field) else kind
            marks = [Purpose.KEYED] if get_origin(field.type) is dict else []
            yield inspect.Parameter(
                prefix + field.name,
                inspect.Parameter.POSITIONAL_OR_KEYWORD,
                default=field.default if is_new and is_number else None,
                annotation=Annotated[kind | None, info, *marks],
            )


def _is_size(field: DeclaredField) -> bool:
    return field.key.format == "size"


def _names(field: DeclaredField) -> tuple[str, ...]:
    names = field.option.names if field.option else ""
    return tuple(names.split()) or option(field.key.name)


def with_given[S: Struct](
    spec: S, given: Mapping[str, Any], prefix: str = "", *, is_new: bool = False
) -> S:
    """Return a struct with the options of `field_options` applied.

    None means not given. Pairs are merged into a dict, and `KEY=` removes a key unless the object
    `is_new`. Values replace a whole tuple. An empty duration restores the default.

    Raises:
        InvalidInput: a value is malformed.
    """
    changes: dict[str, Any] = {}

    for field in declared_fields(type(spec)):
        present = getattr(spec, field.name)
        value = given.get(prefix + field.name)
        if isinstance(present, Struct):
            changes[field.name] = with_given(present, given, f"{field.name}_")
        elif value is None:
            continue
        elif isinstance(present, dict):
            merged = present | pairs(value, _names(field)[0])
            changes[field.name] = {key: text for key, text in merged.items() if text or is_new}
        elif isinstance(present, tuple):
            changes[field.name] = tuple(filter(None, value))
        elif isinstance(present, float):
            changes[field.name] = seconds(value) if value else field.default
        elif _is_size(field):
            changes[field.name] = _size(value, _names(field)[0])
        else:
            changes[field.name] = value

    return replace(spec, **changes)


def with_join(
    spec: SocketSpec, choice: JoinChoice | None, by_run: bool | None, given: Mapping[str, Any]
) -> SocketSpec:
    """Return a socket with the options `JoinRule` and `ByRun` applied, after `with_given`.

    `ByRun` replaces a join by a field, and `--join none` removes the whole rule.

    Raises:
        InvalidInput: the options contradict each other.
    """
    field = given.get("join_field")
    join = spec.join
    if by_run and field:
        raise InvalidInput("give --by-run or --join-by, not both")

    if choice is JoinChoice.NONE:
        if by_run or field:
            raise InvalidInput(
                f"give --join none or {'--join-by' if field else '--by-run'}, not both"
            )
        return replace(spec, join=Join(by_run=True, is_default=True, timeout=join.timeout))

    if choice or by_run is not None:
        join = join.declared
    if by_run is not None and not field:
        join = replace(join, by_run=by_run, field="")
    if choice:
        join = replace(join, mode=JoinMode(choice), by_arrival=choice is JoinChoice.ZIP)
    return replace(spec, join=join)


def with_plug_options(spec: PlugSpec, given: Mapping[str, Any]) -> PlugSpec:
    """Return a plug with its options applied.

    One that begins to gather waits for failed items, and one that stops loses its `on_failure`.
    """
    if given.get("gather") == "":
        spec = replace(spec, on_failure=None)
    elif given.get("gather") and not spec.gather:
        spec = replace(spec, on_failure=OnFailure.WAIT)
    return with_given(spec, given)


def _size(text: str, option: str) -> int:
    try:
        return parse_size(text)
    except ValueError as error:
        raise InvalidInput(
            f'{option}: invalid size "{text}"', remedy="write 512M or 2GB"
        ) from error


def canvas_of(spec: ProcessorSpec, given: Mapping[str, Any]) -> str:
    """Return the canvas of a processor with the options of `CanvasKeys` applied.

    Raises:
        RecipeError: the processor type does not accept an option, or a required one is missing.
    """
    changes = {key: given[key] for key in ("steps", "final", "size") if given.get(key)}
    if (keep := given.get("errors")) is not None:
        changes["errors"] = "keep" if keep else "stop"
    return replace_keys(spec, changes)


def pairs(texts: list[str], option: str) -> dict[str, str]:
    """Return the `KEY=VALUE` values of an option as a dictionary.

    Raises:
        InvalidInput: a value contains no `=`.
    """
    for text in texts:
        if "=" not in text:
            raise InvalidInput(f'{option}: expected KEY=VALUE, got "{text}"')
    return {key: value for key, _, value in (text.partition("=") for text in texts)}


def schemas_of(texts: list[str]) -> dict[str, str]:
    """Read the files given with `--schema`; return their schemas by argument.

    Raises:
        InvalidInput: a file cannot be read or is not valid JSON.
    """
    schemas = {}
    for text in texts:
        argument, _, place = text.rpartition("=")
        content = read_text(place)
        schemas[argument] = calls.json_payload(content).body.decode()
    return schemas


def schedule_of(cron: str, interval: str, payload: str = "") -> Schedule | None:
    """Return the schedule given by the options, or None without one.

    Raises:
        InvalidInput: both are given, or a payload without a schedule.
    """
    if payload and not (cron or interval):
        raise InvalidInput("--payload needs a schedule", remedy="add --cron or --interval")
    payload = calls.json_payload(payload or "null").body.decode()
    if cron and interval:
        raise InvalidInput("give --cron or --interval, not both")
    if cron:
        return Schedule(cron=cron, payload=payload)
    return Schedule(every=seconds(interval), payload=payload) if interval else None
