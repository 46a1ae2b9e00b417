"""The types that the names of `type` statements stand for."""

from __future__ import annotations

import sys
import types
import typing
from typing import Any

from flowctl.portable.converters import record_types
from flowctl.portable.converters.scalar_types import Mismatch


def is_alias(hint: Any) -> bool:
    """Return whether a type is the name of a `type` statement, with or without arguments."""
    return type(typing.get_origin(hint) or hint).__name__ == "TypeAliasType"


def evaluated(alias: Any) -> Any:
    """Return the value of a `type` statement, with the types that it names in quotes."""
    names = {parameter.__name__: parameter for parameter in alias.__type_params__}
    module = vars(sys.modules[alias.__module__]) if alias.__module__ in sys.modules else {}
    holder = types.SimpleNamespace(__annotations__={"value": alias.__value__})
    return record_types.hints(holder, {**module, **names})["value"]


def alias_value(hint: Any) -> Any:
    """Return the type that the name of a `type` statement stands for, with its arguments."""
    alias = typing.get_origin(hint) or hint
    parameters = alias.__type_params__
    if not all(isinstance(parameter, typing.TypeVar) for parameter in parameters):
        raise Mismatch(f"the alias {alias.__name__} has * or ** parameters; write out its value")

    try:
        value = evaluated(alias)
    except Mismatch:
        raise
    except Exception as error:  # its value is any expression
        raise Mismatch(f"cannot evaluate the annotation: {error}") from None

    # Defaults exist since Python 3.13.
    given = {one: one.__default__ for one in parameters if getattr(one, "has_default", bool)()}
    given.update(zip(parameters, typing.get_args(hint), strict=False))
    if isinstance(value, typing.TypeVar):
        return given.get(value, Any)
    return _substituted(value, given)


def _substituted(hint: Any, given: dict[Any, Any]) -> Any:
    """Return a type with the given types in place of its variables."""
    generic = getattr(hint, "__pydantic_generic_metadata__", {})
    variables = generic.get("parameters") or getattr(hint, "__parameters__", ())
    if not (given and variables) or (isinstance(hint, type) and not generic):
        return hint
    return hint[tuple(given.get(variable, variable) for variable in variables)]


def has_generic_model(hint: Any) -> bool:
    """Return whether a type contains a model of pydantic or msgspec with type variables."""
    if getattr(hint, "__pydantic_generic_metadata__", {}).get("parameters"):
        return True
    if hasattr(typing.get_origin(hint), "__struct_fields__") and hint.__parameters__:
        return True
    return any(map(has_generic_model, typing.get_args(hint)))
