"""The signature of a typed function: checks arguments and result, and converts their JSON.

Arguments are one JSON object by parameter name. `*args` is a list under its name; `**kwargs` are
further keys.
"""

from __future__ import annotations

import inspect
import json
import types
import typing
from collections import abc, defaultdict
from collections.abc import Callable
from functools import cached_property, partial
from typing import Any

from flowctl.portable.converters import unknown_fields
from flowctl.portable.converters.conversion import ANY, UNIONS, converter
from flowctl.portable.converters.definitions import inline_root
from flowctl.portable.converters.record_types import check_names, convert_each, hints
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.converters.type_aliases import alias_value, is_alias
from flowctl.portable.formats.failure_values import Failure
from flowctl.portable.formats.function_signatures import signature_of
from flowctl.portable.formats.references import LARGE
from flowctl.portable.formats.type_marks import split
from flowctl.portable.tasks.compositions import Composition

Parameters = abc.Sequence[tuple[str, str, bool]]
"""The name of each parameter, its kind, and whether it may be omitted."""

_Parameter = inspect.Parameter
_POSITIONAL = (_Parameter.POSITIONAL_ONLY, _Parameter.POSITIONAL_OR_KEYWORD)
_STREAMS = (abc.Iterable, abc.Iterator, abc.Generator)
_STREAMS += (abc.AsyncIterable, abc.AsyncIterator, abc.AsyncGenerator)  # type: ignore[assignment]
_BATCHES = (list, abc.Sequence, abc.Collection, abc.Iterable)
_BYTES = (bytes, bytearray, bytes | None, bytearray | None)
"""Without `Annotated`, whose library checks the value and chooses its encoding."""


class Signature:
    """The converters of a function, compiled once. Its methods raise `Mismatch`.

    The first `skipped` parameters, and those named in `offered`, are not part of the input: the
    executor fills them, as with the `Context`. A function that `is_batch` takes and returns lists,
    and the converters are those of their items. Unless it `is_typed`, annotations are ignored.
    """

    def __init__(
        self,
        function: Callable[..., Any],
        skipped: int = 0,
        offered: tuple[str, ...] = (),
        *,
        is_batch: bool = False,
        is_typed: bool = True,
    ) -> None:
        self._is_batch = is_batch
        self._is_typed = is_typed
        declared = signature_of(function)
        inner = inspect.unwrap(function)
        self._globals = getattr(inner, "__globals__", {})
        all_parameters = list(declared.parameters.values())[skipped:]

        self.parameters = [
            parameter for parameter in all_parameters if parameter.name not in offered
        ]
        self.converters = {
            parameter.name: self._of_parameter(parameter) for parameter in self.parameters
        }

        self._positional = [
            parameter for parameter in all_parameters if parameter.kind in _POSITIONAL
        ]
        self._args_name = _name_of_kind(all_parameters, _Parameter.VAR_POSITIONAL)
        self._kwargs_name = _name_of_kind(all_parameters, _Parameter.VAR_KEYWORD)
        self._required = [
            parameter.name
            for parameter in self.parameters
            if parameter.default is _Parameter.empty
            and parameter.name not in (self._args_name, self._kwargs_name)
        ]
        self._passes_by_position = (
            self._args_name
            or any(parameter.kind is _Parameter.POSITIONAL_ONLY for parameter in all_parameters)
            or _has_positional_wrapper(function, skipped, all_parameters)
        )

        self.keyword_defaults = {
            parameter.name: parameter.default
            for parameter in self.parameters
            if parameter.default is not _Parameter.empty
            and not (self._passes_by_position and parameter in self._positional)
        }
        """The defaults of the parameters that `load` passes by name."""

        if is_batch:
            self._check_batch(inner)
        self._dumps = self._conversions("dump")
        self._loads = self._conversions("load")
        self.yields: Converter = ANY
        self.result = self._of_result(declared.return_annotation, inner)
        self.is_generator = inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner)

    def dump(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments of a call as a JSON object; defaults are left to the receiver."""
        return self._convert(self._by_name(args, kwargs), self._dumps)

    def dump_with_bytes(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the same as `dump`, but an argument of large bytes stays bytes, without base64."""
        return self._convert(self._by_name(args, kwargs), self._dumps_with_bytes)

    @cached_property
    def _dumps_with_bytes(self) -> dict[str, Any]:
        steps = self._dumps.copy()
        for parameter in self.parameters:
            if parameter.name in steps and self._type_of(parameter.annotation) in _BYTES:
                steps[parameter.name] = partial(_keep_large_bytes, steps[parameter.name])
        return steps

    def _by_name(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        values = {
            parameter.name: value for parameter, value in zip(self._positional, args, strict=False)
        }
        if len(args) > len(values):
            if not self._args_name:
                noun = "argument" if len(values) == 1 else "arguments"
                most = f"{len(values)} positional {noun}"
                raise Mismatch(f"expected at most {most}, got {len(args)}")
            values[self._args_name] = args[len(values) :]
        for name in kwargs:
            if name in values or name == self._args_name:
                raise Mismatch(f'more than one value for the argument "{name}"')
        return {**values, **kwargs}

    def dump_rest(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the same for a call whose first argument is not known yet.

        A function without any parameter ignores that argument.
        """
        if not self.parameters:
            return self.dump(args, kwargs)

        first = self.parameters[0].name
        if first in (self._args_name, self._kwargs_name):
            raise Mismatch("the result of the previous step needs a named first parameter")
        if first in kwargs:
            raise Mismatch(f'the argument "{first}" is the result of the previous step')

        steps = self._dumps.copy()
        steps[first] = lambda _value: None
        if self._positional:
            values = self._by_name((None, *args), kwargs)
        else:
            values = self._by_name(args, {**kwargs, first: None})
        return {
            name: value for name, value in self._convert(values, steps).items() if name != first
        }

    def load(self, values: dict[str, Any], **offered: Any) -> tuple[list[Any], dict[str, Any]]:
        """Return the positional and the keyword arguments for a JSON object of arguments."""
        if values.keys() != self._loads.keys():
            values = split(values)[0]
            values = values if self._kwargs_name else unknown_fields.known_only(values, self._loads)
        kwargs = {**self._convert(values, self._loads), **offered}
        if not self._passes_by_position:
            return [], kwargs
        args = [kwargs.pop(parameter.name, parameter.default) for parameter in self._positional]
        return [*args, *kwargs.pop(self._args_name, ())], kwargs

    def load_by_name(self, values: dict[str, Any]) -> dict[str, Any]:
        """Return the converted values of a JSON object of arguments, which need not be complete."""
        return convert_each(split(values)[0], self._loads.copy())

    def _check_batch(self, function: Any) -> None:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise Mismatch("a batch function must return a list, not yield")
        if self._args_name or self._kwargs_name or not self.parameters:
            raise Mismatch("a batch function needs named parameters, and no *args or **kwargs")

    def _convert(self, values: dict[str, Any], steps: dict[str, Any]) -> dict[str, Any]:
        if values.keys() != steps.keys() or self._kwargs_name:
            check_names(values, values if self._kwargs_name else steps, self._required, "argument")
        try:
            # With `**kwargs`, `steps` is a `defaultdict`, which would keep each further name.
            return convert_each(values, steps.copy() if self._kwargs_name else steps)
        except RecursionError:
            raise Mismatch("a value is nested too deeply, or contains itself") from None

    def _conversions(self, direction: str) -> dict[str, Any]:
        """Return the method `dump` or `load` of each parameter's converter, by its name."""
        steps = {
            name: getattr(of_parameter, direction) for name, of_parameter in self.converters.items()
        }
        if not self._kwargs_name:
            return steps
        other = steps.pop(self._kwargs_name)
        return defaultdict(lambda: other, steps)

    def _of_parameter(self, parameter: inspect.Parameter) -> Converter:
        try:
            hint = self._type_of(parameter.annotation)
            if parameter.kind is _Parameter.VAR_POSITIONAL:
                hint = list[hint]  # type: ignore[valid-type]
            is_optional = parameter.default is None and hint is not Any
            return converter(_union([hint, None]) if is_optional else hint)
        except Mismatch as error:
            raise error.inside(parameter.name) from None

    def _of_result(self, annotation: Any, function: Any) -> Converter:
        try:
            hint = self._type_of(annotation)
            if not (inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)):
                never = getattr(hint, "_name", "") in ("NoReturn", "Never")
                return ANY if never else converter(_final_result(hint))
            members = _union_members(hint, keeps_annotated=False)
            streams = [part for part in members if typing.get_origin(part) in _STREAMS]
            parts = typing.get_args(streams[0]) if streams else ()
            self.yields = converter(parts[0]) if parts else ANY
            return converter(parts[2]) if parts[2:] else ANY
        except Mismatch as error:
            raise error.inside("result") from None

    def _type_of(self, annotation: Any) -> Any:
        if annotation is _Parameter.empty or not self._is_typed:
            return Any
        holder = types.SimpleNamespace(__annotations__={"value": annotation})
        hint = hints(holder, self._globals)["value"]
        return _item_of(hint) if self._is_batch else hint


def _keep_large_bytes(dump: Callable[[Any], Any], value: Any) -> Any:
    is_large = type(value) in (bytes, bytearray) and len(value) > LARGE
    return bytes(value) if is_large else dump(value)


def _name_of_kind(parameters: list[inspect.Parameter], kind: object) -> str:
    """Return the name of the first parameter of a kind; empty if there is none."""
    return next((parameter.name for parameter in parameters if parameter.kind is kind), "")


def _final_result(hint: Any) -> Any:
    """Return the type of a result with the result of each composition in its place."""
    members = _union_members(hint)
    if not any(map(_is_composition, members)):
        return hint
    results = [_first_argument(member) if _is_composition(member) else member for member in members]
    return _union(results)


def _is_composition(hint: Any) -> bool:
    return (typing.get_origin(hint) or hint) is Composition


def _first_argument(hint: Any) -> Any:
    """Return `int` for `list[int]`, and `Any` for `list`."""
    arguments = typing.get_args(hint)
    return arguments[0] if arguments else Any


def _item_of(hint: Any) -> Any:
    """Return the type of the items in the list of a batch, without exceptions but `Failure`.

    >>> _item_of(typing.List[typing.Union[int, ValueError]]), _item_of(list)
    (<class 'int'>, typing.Any)
    """
    lists = [part for part in _union_members(hint) if part is not type(None)]
    if hint is Any or not lists:
        return hint
    if lists[1:] or (typing.get_origin(lists[0]) or lists[0]) not in _BATCHES:
        raise Mismatch("a batch function takes and returns lists; annotate it as list[...]")
    items = _union_members(_first_argument(lists[0]))
    return _union([item for item in items if not _is_exception(item)] or [Any])


def _union(members: list[Any]) -> Any:
    return typing.Union[tuple(members)]  # noqa: UP007 - not every annotation supports `|`


def _union_members(hint: Any, *, keeps_annotated: bool = True) -> tuple[Any, ...]:
    """Return the members of a union, with the value of each `type` statement for its name."""
    if is_alias(hint):
        inner = [alias_value(hint)]
    elif typing.get_origin(hint) in UNIONS:
        inner = list(typing.get_args(hint))
    elif hasattr(hint, "__metadata__") and not keeps_annotated:
        inner = [hint.__origin__]
    else:
        return (hint,)
    return tuple(
        member for part in inner for member in _union_members(part, keeps_annotated=keeps_annotated)
    )


def _is_exception(hint: Any) -> bool:
    is_class = isinstance(hint, type) and typing.get_origin(hint) is None
    return is_class and issubclass(hint, BaseException) and hint is not Failure


def _has_positional_wrapper(
    function: Any, skipped: int, all_parameters: list[inspect.Parameter]
) -> bool:
    """Return whether a decorator takes the arguments by position only, as `wrapper(*args)` does."""
    placed = [parameter.name for parameter in all_parameters if parameter.kind in _POSITIONAL]
    named = [
        parameter.name for parameter in all_parameters if parameter.kind is _Parameter.KEYWORD_ONLY
    ]

    def accepts(count: int, names: list[str]) -> bool:
        try:
            of_wrapper = signature_of(function, follow_wrapped=False)
            of_wrapper.bind(*range(skipped + count), **dict.fromkeys(names))
        except (TypeError, ValueError):  # the latter if it is written in C
            return False
        return True

    while hasattr(function, "__wrapped__"):
        if not accepts(0, placed + named) and accepts(len(placed), named):
            return True
        function = function.__wrapped__
    return False


def arguments_of(value: Any, parameters: Parameters) -> dict[str, Any]:
    """Return the arguments for the one value of a plug, a schedule or a command: it is the first.

    If that cannot be enough, an object contains the arguments by name. `null` is no argument if
    none is needed.

    >>> both = [("a", "KEYWORD_ONLY", False), ("b", "KEYWORD_ONLY", False)]
    >>> arguments_of({"a": 1, "b": 2}, both), arguments_of({"a": 1}, both[:1])
    ({'a': 1, 'b': 2}, {'a': {'a': 1}})
    """
    needed = [name for name, _, has_default in parameters if not has_default]
    if value is None and not needed:
        return {}
    has_first = bool(parameters) and parameters[0][1] != "VAR_KEYWORD"
    if isinstance(value, dict) and not (has_first and needed in ([], [parameters[0][0]])):
        return value
    return by_position([value], parameters)


def by_position(values: list[Any], parameters: Parameters) -> dict[str, Any]:
    """Return positional JSON values as an object of arguments."""
    arguments: dict[str, Any] = {}
    for name, kind, _ in parameters:
        if kind == "VAR_POSITIONAL":
            return {**arguments, name: values[len(arguments) :]}
        if kind != "VAR_KEYWORD" and len(arguments) < len(values):
            arguments[name] = values[len(arguments)]
    if len(arguments) < len(values):
        raise Mismatch(f"expected {len(arguments) or 'no'} input values, got {len(values)}")
    return arguments


def schema_text(of_type: Converter) -> str:
    """Return the JSON Schema of a converter as text; it accepts anything if there is none."""
    try:
        return json.dumps(schema_of(of_type), separators=(",", ":"), allow_nan=False)
    except Exception:  # the converter checks the values in any case
        return "{}"


def schema_of(of_type: Converter) -> dict[str, Any]:
    """Return the JSON Schema of a converter, with the definitions that it refers to."""
    definitions: dict[str, Any] = {}
    schema = of_type.schema(definitions)
    schema = inline_root(schema, definitions)
    return {**schema, "$defs": definitions} if definitions else schema
