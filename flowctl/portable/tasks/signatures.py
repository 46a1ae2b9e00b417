"""The signature of a typed function: checks arguments and result, and converts their JSON.

Arguments are one JSON object by parameter name. `*args` is a list under its name; `**kwargs` are
further keys.
"""

from __future__ import annotations

import inspect
import sys
import types
import typing
from collections import abc, defaultdict
from typing import TYPE_CHECKING, Any, Callable

from flowctl.portable.converters import unknown_fields
from flowctl.portable.converters.conversion import ANY, UNIONS, converter
from flowctl.portable.converters.definitions import inline_root
from flowctl.portable.converters.record_types import check_names, convert_each, hints
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.formats.unset_marks import UNSET
from flowctl.portable.tasks.compositions import Composition

if TYPE_CHECKING:  # Python 3.8 cannot evaluate it
    Parameters = abc.Sequence[tuple[str, str, bool]]
    """The name of each parameter, its kind, and whether it may be omitted."""

_P = inspect.Parameter
_PLACED = (_P.POSITIONAL_ONLY, _P.POSITIONAL_OR_KEYWORD)
_STREAMS = (abc.Iterable, abc.Iterator, abc.Generator)
_STREAMS += (abc.AsyncIterable, abc.AsyncIterator, abc.AsyncGenerator)  # type: ignore[assignment]
_BATCHES = (list, abc.Sequence, abc.Collection, abc.Iterable)
_FORMAT: dict[str, Any] = {}
if sys.version_info >= (3, 14):
    from annotationlib import Format

    # Annotations may name types that are imported only under TYPE_CHECKING.
    _FORMAT["annotation_format"] = Format.FORWARDREF


class Signature:
    """The converters of a function, compiled once. Its methods raise `Mismatch`.

    The first `skipped` parameters, and those named in `offered`, are not part of the input. A
    function that `is_batch` takes and returns lists, and the converters are those of their items.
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
        declared = inspect.signature(function, **_FORMAT)
        inner = inspect.unwrap(function)
        self._names = getattr(inner, "__globals__", {})
        every = list(declared.parameters.values())[skipped:]
        self.parameters = [parameter for parameter in every if parameter.name not in offered]
        self.converters = {
            parameter.name: self._of_parameter(parameter) for parameter in self.parameters
        }
        self._placed = [parameter for parameter in every if parameter.kind in _PLACED]
        self._rest, self._others = (
            next((parameter.name for parameter in every if parameter.kind is kind), "")
            for kind in (_P.VAR_POSITIONAL, _P.VAR_KEYWORD)
        )
        self._required = [
            parameter.name
            for parameter in self.parameters
            if parameter.default is _P.empty and parameter.name not in (self._rest, self._others)
        ]
        self._by_place = (
            self._rest
            or any(parameter.kind is _P.POSITIONAL_ONLY for parameter in every)
            or _has_positional_wrapper(function, skipped, every)
        )
        self.keyword_defaults = {
            parameter.name: parameter.default
            for parameter in self.parameters
            if parameter.default is not _P.empty
            and not (self._by_place and parameter in self._placed)
        }
        """The defaults of the parameters that `load` passes by name."""
        if is_batch:
            self._check_batch(inner)
        self._dumps = self._steps("dump")
        self._loads = self._steps("load")
        self.yields: Converter = ANY
        self.result = self._of_result(declared.return_annotation, inner)
        self.is_generator = inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner)

    def dump(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments of a call as a JSON object; defaults are left to the receiver."""
        return self._convert(self._by_name(args, kwargs), self._dumps)

    def _by_name(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        values = {parameter.name: value for parameter, value in zip(self._placed, args)}
        if len(args) > len(values):
            if not self._rest:
                noun = "argument" if len(values) == 1 else "arguments"
                most = f"{len(values)} positional {noun}"
                raise Mismatch(f"expected at most {most}, got {len(args)}")
            values[self._rest] = args[len(values) :]
        for name in kwargs:
            if name in values or name == self._rest:
                raise Mismatch(f'more than one value for the argument "{name}"')
        return {**values, **kwargs}

    def dump_rest(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the same for a call whose first argument is not known yet.

        A function without any parameter ignores that argument.
        """
        if not self.parameters:
            return self.dump(args, kwargs)
        first = self.parameters[0].name
        if first in (self._rest, self._others):
            raise Mismatch("the result of the previous step needs a named first parameter")
        if first in kwargs:
            raise Mismatch(f'the argument "{first}" is the result of the previous step')
        steps = self._dumps.copy()
        steps[first] = lambda _value: None
        if self._placed:
            values = self._by_name((None, *args), kwargs)
        else:
            values = self._by_name(args, {**kwargs, first: None})
        return {
            name: value for name, value in self._convert(values, steps).items() if name != first
        }

    def load(self, values: dict[str, Any], **offered: Any) -> tuple[list[Any], dict[str, Any]]:
        """Return the positional and the keyword arguments for a JSON object of arguments."""
        if values.keys() != self._loads.keys():
            values = {name: value for name, value in values.items() if name != UNSET}
            values = values if self._others else unknown_fields.known_only(values, self._loads)
        kwargs = {**self._convert(values, self._loads), **offered}
        if not self._by_place:
            return [], kwargs
        args = [kwargs.pop(parameter.name, parameter.default) for parameter in self._placed]
        return [*args, *kwargs.pop(self._rest, ())], kwargs

    def _check_batch(self, function: Any) -> None:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise Mismatch("a batch function must return a list, not yield")
        if self._rest or self._others or not self.parameters:
            raise Mismatch("a batch function needs named parameters, and no *args or **kwargs")

    def _convert(self, values: dict[str, Any], steps: dict[str, Any]) -> dict[str, Any]:
        if values.keys() != steps.keys() or self._others:
            check_names(values, values if self._others else steps, self._required, "argument")
        try:
            return convert_each(values, steps.copy() if self._others else steps)
        except RecursionError:
            raise Mismatch("a value is nested too deeply, or contains itself") from None

    def _steps(self, direction: str) -> dict[str, Any]:
        steps = {
            name: getattr(of_parameter, direction) for name, of_parameter in self.converters.items()
        }
        if not self._others:
            return steps
        other = steps.pop(self._others)
        return defaultdict(lambda: other, steps)

    def _of_parameter(self, parameter: inspect.Parameter) -> Converter:
        try:
            hint = self._evaluate(parameter.annotation)
            if parameter.kind is _P.VAR_POSITIONAL:
                hint = typing.List[hint]  # type: ignore[valid-type]
            is_optional = parameter.default is None and hint is not Any
            return converter(typing.Optional[hint] if is_optional else hint)
        except Mismatch as error:
            raise error.inside(parameter.name) from None

    def _of_result(self, annotation: Any, function: Any) -> Converter:
        try:
            hint = self._evaluate(annotation)
            if not (inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)):
                never = getattr(hint, "_name", "") in ("NoReturn", "Never")
                return ANY if never else converter(_final_result(hint))
            parts = typing.get_args(hint) if typing.get_origin(hint) in _STREAMS else ()
            self.yields = converter(parts[0]) if parts else ANY
            return converter(parts[2]) if parts[2:] else ANY
        except Mismatch as error:
            raise error.inside("result") from None

    def _evaluate(self, annotation: Any) -> Any:
        if annotation is _P.empty or not self._is_typed:
            return Any
        holder = types.SimpleNamespace(__annotations__={"value": annotation})
        hint = hints(holder, self._names)["value"]
        return _item_of(hint) if self._is_batch else hint


def _final_result(hint: Any) -> Any:
    """Return the type of a result with the result of each composition in its place."""
    members = _members(hint)
    if not any((typing.get_origin(member) or member) is Composition for member in members):
        return hint
    results = [
        (typing.get_args(member) or (Any,))[0]
        if (typing.get_origin(member) or member) is Composition
        else member
        for member in members
    ]
    return typing.Union[tuple(results)]


def _item_of(hint: Any) -> Any:
    """Return the type of the items in the list of a batch, without exceptions.

    >>> _item_of(typing.List[typing.Union[int, ValueError]]), _item_of(list)
    (<class 'int'>, typing.Any)
    """
    lists = [part for part in _members(hint) if part is not type(None)]
    if hint is Any or not lists:
        return hint
    if lists[1:] or (typing.get_origin(lists[0]) or lists[0]) not in _BATCHES:
        raise Mismatch("a batch function takes and returns lists; annotate it as list[...]")
    items = _members((typing.get_args(lists[0]) or (Any,))[0])
    return typing.Union[tuple(item for item in items if not _is_exception(item)) or Any]


def _members(hint: Any) -> tuple[Any, ...]:
    return typing.get_args(hint) if typing.get_origin(hint) in UNIONS else (hint,)


def _is_exception(hint: Any) -> bool:
    is_class = isinstance(hint, type) and typing.get_origin(hint) is None
    return is_class and issubclass(hint, BaseException)


def _has_positional_wrapper(function: Any, skipped: int, every: list[inspect.Parameter]) -> bool:
    """Return whether a decorator takes the arguments by position only, as `wrapper(*args)` does."""
    placed = [parameter.name for parameter in every if parameter.kind in _PLACED]
    named = [parameter.name for parameter in every if parameter.kind is _P.KEYWORD_ONLY]

    def accepts(count: int, names: list[str]) -> bool:
        try:
            of_wrapper = inspect.signature(function, follow_wrapped=False, **_FORMAT)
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


def schema_of(of_type: Converter) -> dict[str, Any]:
    """Return the JSON Schema of a converter, with the definitions that it refers to."""
    definitions: dict[str, Any] = {}
    schema = of_type.schema(definitions)
    schema = inline_root(schema, definitions)
    return {**schema, "$defs": definitions} if definitions else schema
