"""Converters of classes with fields: dataclasses, named tuples, typed dicts, and models of pydantic and msgspec."""

from __future__ import annotations

import dataclasses
import difflib
import json
import math
import re
import sys
import typing
from collections.abc import Collection
from contextlib import suppress
from importlib import import_module
from typing import Any, Callable

from flowctl.portable.scalar_types import Converter, Mismatch, expected

_EXTRAS: dict[str, Any] = {"include_extras": True} if sys.version_info >= (3, 9) else {}
_FIELDS = ("__dataclass_fields__", "model_fields", "__struct_fields__")
_REFERENCE = re.compile(r'"#/(?:\$defs|definitions)/([^"/]+)"')


def hints(owner: Any, names: dict[str, Any] | None = None) -> dict[str, Any]:
    """Return the evaluated annotations of a class, or of another object among the names of a module."""
    try:
        return typing.get_type_hints(owner, names, **_EXTRAS)
    except NameError as error:
        remedy = "import it at the top level of the module, not under TYPE_CHECKING"
        raise Mismatch(f"cannot evaluate the annotation: {error}; {remedy}") from None
    except (TypeError, AttributeError, SyntaxError) as error:
        raise Mismatch(f"cannot evaluate the annotation: {error}") from None


def record(cls: Any, compile_field: Callable[[Any], Converter]) -> Converter:
    """Return the converter of a class with fields; raises `Mismatch` for other types."""
    packages = {base.__module__.partition(".")[0] for base in getattr(cls, "__mro__", ())}
    if packages & {"pydantic", "pydantic_core"} or hasattr(cls, "__pydantic_validator__"):
        return _pydantic_1(cls) if hasattr(cls, "__config__") else _pydantic(cls)
    if "msgspec" in packages:
        return _msgspec(cls)
    if dataclasses.is_dataclass(cls):
        own = [field for field in dataclasses.fields(cls) if field.init]
        missing = dataclasses.MISSING
        required = [f.name for f in own if f.default is missing and f.default_factory is missing]
        return _fields(cls, [field.name for field in own], required, compile_field)
    if hasattr(cls, "_field_defaults"):
        required = [name for name in cls._fields if name not in cls._field_defaults]
        return _fields(cls, cls._fields, required, compile_field)
    if hasattr(cls, "__total__"):
        return _fields(cls, list(cls.__annotations__), _required_keys(cls), compile_field)
    raise Mismatch(
        f"{getattr(cls, '__name__', cls)} cannot be sent as JSON; use a dataclass, "
        "a model of pydantic or msgspec, or send an ID or a path instead"
    )


def constrained(hint: Any) -> Converter | None:
    """Return the converter of an `Annotated` type with constraints of pydantic or msgspec."""
    packages = {type(extra).__module__.partition(".")[0] for extra in hint.__metadata__}
    if "pydantic" in packages or ("annotated_types" in packages and "pydantic" in sys.modules):
        return _pydantic(hint) if hasattr(import_module("pydantic"), "TypeAdapter") else None
    return _msgspec(hint) if "msgspec" in packages else None


def check_names(given: Collection[str], known: Collection[str], needed: Any, word: str) -> None:
    """Refuse unknown names, then missing ones; `word` is `field` or `argument`."""
    for name in given:
        if name not in known:
            near = difflib.get_close_matches(str(name), list(known), 1)
            hint = (
                f'did you mean "{near[0]}"?' if near else f"expected {', '.join(known) or 'none'}"
            )
            raise Mismatch(f'unknown {word} "{name}"; {hint}')
    if missing := [f'"{name}"' for name in needed if name not in given]:
        raise Mismatch(f"missing {word}{'s' * (len(missing) > 1)} {', '.join(missing)}")


def free_name(name: str, definitions: Collection[str]) -> str:
    """Return a name for a definition in a schema, with a number if it is in use."""
    word = re.sub(r"\W+", "_", name).strip("_")
    numbered = (f"{word}{number}" for number in range(2, len(definitions) + 2))
    return next(found for found in (word, *numbered) if found not in definitions)


def _required_keys(cls: Any) -> list[str]:
    """Return the required keys of a TypedDict, whose own list ignores annotations that are text."""
    required = getattr(cls, "__required_keys__", cls.__annotations__ if cls.__total__ else ())
    marks = {key: getattr(typing.get_origin(hint), "_name", "") for key, hint in hints(cls).items()}
    return [
        key
        for key, mark in marks.items()
        if mark == "Required" or (key in required and mark != "NotRequired")
    ]


def _fields(
    cls: Any, names: list[str], required: list[str], compile_field: Callable[[Any], Converter]
) -> Converter:
    title, annotations = cls.__name__, hints(cls)
    own = {name: annotations.get(name, Any) for name in names}
    parts = convert_each(own, dict.fromkeys(names, compile_field))
    dumps = {name: part.dump for name, part in parts.items()}
    loads = {name: part.load for name, part in parts.items()}
    is_dict = issubclass(cls, dict)

    def convert(values: Any, steps: dict[str, Any]) -> dict[str, Any]:
        if not isinstance(values, dict):
            raise expected(f"an object with the fields of {title}", values)
        if values.keys() != steps.keys():
            check_names(values, steps, required, "field")
        return convert_each(values, steps)

    def dump(value: Any) -> dict[str, Any]:
        if not is_dict and type(value) is not cls:
            _check_subclass(value, cls)
        return convert(value if is_dict else {name: getattr(value, name) for name in names}, dumps)

    def schema(definitions: dict[str, Any]) -> dict[str, Any]:
        properties = {name: part.schema(definitions) for name, part in parts.items()}
        return {"title": title, **object_schema(properties, required)}

    return Converter(title, dump, lambda value: _construct(cls, convert(value, loads)), schema)


def convert_each(values: dict[str, Any], steps: Any) -> dict[str, Any]:
    """Return the values of an object, each converted by the function that `steps` has for its name."""
    found, name = {}, ""
    try:
        for name, value in values.items():
            found[name] = steps[name](value)
    except Mismatch as error:
        raise error.inside(f".{name}") from None
    return found


def object_schema(properties: dict[str, Any], required: list[str]) -> dict[str, Any]:
    """Return the schema of an object that has only these properties."""
    closed = {"required": required, "additionalProperties": False}
    return {"type": "object", "properties": properties, **closed}


def _check_subclass(value: Any, cls: Any) -> None:
    if not isinstance(value, cls):
        raise expected(cls.__name__, value)
    own, base, known = type(value).__name__, cls.__name__, _field_names(cls)
    if lost := [name for name in _field_names(type(value)) if name not in known]:
        # Models ignore unknown fields, so the base class would take the JSON of both.
        union = f"{base} | {own}" if dataclasses.is_dataclass(cls) else f"{own} | {base}"
        raise Mismatch(f'{own} would arrive as {base}, without "{lost[0]}"; annotate it as {union}')
    added = (name for sub in type(value).__mro__ if sub not in cls.__mro__ for name in vars(sub))
    for name in added:
        is_own = not name.startswith(("_", "model_")) and name not in (*known, "Config")
        if is_own and hasattr(cls, name):
            raise Mismatch(
                f'{own} would arrive as {base}, with another "{name}"; annotate it as '
                f'{base} | {own}, and give each a field such as kind: Literal["..."]'
            )


def _field_names(cls: type) -> list[str]:
    return [name for attribute in _FIELDS for name in getattr(cls, attribute, ())]


def _construct(cls: Any, fields: dict[str, Any]) -> Any:
    try:
        return cls(**fields)
    except (TypeError, ValueError) as error:  # of its own checks
        raise Mismatch(f"invalid {cls.__name__}: {error}") from None


def _library(
    hint: Any, dump: Callable[[Any], Any], load: Callable[[Any], Any], schema: Callable[[], Any]
) -> Converter:
    """Return a converter from the functions of a library, with its errors and definitions as ours."""
    name = getattr(getattr(hint, "__origin__", hint), "__name__", "value")

    def checked_load(value: Any) -> Any:
        try:
            return load(value)
        except Exception as error:
            raise _mismatch(error) from None

    def checked_dump(value: Any) -> Any:
        if isinstance(hint, type) and type(value) is not hint:
            _check_subclass(value, hint)
        try:
            found = dump(value)
        except Exception as error:
            raise _mismatch(error) from None
        arrived = checked_load(found)  # models can be constructed and changed without their checks
        _check_arrival(value, arrived)
        return found

    return Converter(name, checked_dump, checked_load, lambda defs: _merge(schema(), defs))


def _check_arrival(sent: Any, arrived: Any) -> None:
    """Refuse what a library drops silently: NaN and infinity, subclasses, and fields that it does not read."""
    with suppress(ValueError):  # arrays have no truth value
        if sent == arrived:
            return
    if isinstance(sent, float) and arrived is None and not math.isfinite(sent):
        raise expected("a finite number", sent)
    cls = type(arrived)
    if type(sent) is not cls and isinstance(sent, cls) and _field_names(cls):
        _check_subclass(sent, cls)
    own, theirs = _parts(sent), _parts(arrived)
    for step in filter(theirs.__contains__, own):
        try:
            if _is_unread(sent, arrived, step[1:]) and own[step] != theirs[step]:
                raise Mismatch(
                    "would arrive as its default, because the model writes it under a name "
                    "that it does not read; give it one `alias` for both"
                )
            _check_arrival(own[step], theirs[step])
        except Mismatch as error:
            raise error.inside(step) from None


def _parts(value: Any) -> dict[str, Any]:
    """Return the items or fields of a value by their step in a path, without those that a model excludes."""
    if isinstance(value, (dict, list, tuple)):
        items = value.items() if isinstance(value, dict) else enumerate(value)
        return {f"[{key!r}]": item for key, item in items}
    names = _field_names(type(value))
    fields = getattr(type(value), "model_fields", {})
    kept = (name for name in names if not getattr(fields.get(name), "exclude", False))
    return {f".{name}": getattr(value, name, None) for name in kept}


def _is_unread(sent: Any, arrived: Any, name: str) -> bool:
    """Return whether pydantic found no value for a field that has an alias for only one direction."""
    field = getattr(type(sent), "model_fields", {}).get(name)
    differs = field is not None and field.validation_alias != field.serialization_alias
    return differs and name not in getattr(arrived, "model_fields_set", (name,))


def _mismatch(error: Any) -> Mismatch:
    if callable(getattr(error, "errors", None)):
        first = error.errors()[0]
        steps = (f"[{step}]" if isinstance(step, int) else f".{step}" for step in first["loc"])
        return Mismatch(first["msg"], "".join(steps))
    reason, _, place = str(error).partition(" - at `$")
    return Mismatch(reason, place.rstrip("`"))


def _merge(schema: dict[str, Any], definitions: dict[str, Any]) -> dict[str, Any]:
    """Move the definitions of a schema to those of the whole, and return the rest."""
    own = {**schema.pop("$defs", {}), **schema.pop("definitions", {})}
    names = {
        name: name if definitions.get(name) == part else free_name(name, definitions)
        for name, part in own.items()
    }
    text = json.dumps([schema, {names[name]: part for name, part in own.items()}])
    rest, moved = json.loads(_REFERENCE.sub(lambda m: f'"#/$defs/{names.get(m[1], m[1])}"', text))
    rest = inline_root(rest, moved)
    definitions.update(moved)
    return dict(rest)


def inline_root(schema: dict[str, Any], definitions: dict[str, Any]) -> dict[str, Any]:
    """Replace a schema that is a reference by its definition, unless others refer to that as well."""
    root = schema.get("$ref", "").rpartition("/")[2]
    is_only_use = root in definitions and f'/{root}"' not in json.dumps(definitions)
    return definitions.pop(root) if is_only_use else schema


def _pydantic(hint: Any) -> Converter:
    adapter = import_module("pydantic").TypeAdapter(hint)

    def dump(value: Any) -> Any:
        if not isinstance(hint, type):
            value = adapter.validate_python(value)
        return json.loads(adapter.dump_json(value, by_alias=True, round_trip=True, warnings=False))

    def schema() -> Any:
        try:
            return adapter.json_schema()
        except Exception:  # a type with a serializer of its own may have none
            return {}

    _refuse_secrets(schema())
    return _library(hint, dump, lambda value: adapter.validate_json(json.dumps(value)), schema)


def _pydantic_1(cls: Any) -> Converter:
    def schema() -> Any:
        return dict(cls.schema())

    _refuse_secrets(schema())
    return _library(cls, lambda value: json.loads(value.json(by_alias=True)), cls.parse_obj, schema)


def _refuse_secrets(schema: dict[str, Any]) -> None:
    if '"format": "password"' in json.dumps(schema):
        raise Mismatch(
            "pydantic would send a secret as asterisks; put it in `env` of the processor"
        )


def _msgspec(hint: Any) -> Converter:
    codec = import_module("msgspec.json")
    decoder = codec.Decoder(hint)
    return _library(
        hint,
        lambda value: json.loads(codec.encode(value)),
        lambda value: decoder.decode(json.dumps(value)),
        lambda: codec.schema(hint),
    )
