"""Converters of classes with fields: dataclasses, named tuples and typed dicts.

The receiver constructs a dataclass from its fields, so `__post_init__` runs a second time. The
sender tries this first: it refuses a value that would change, and warns of parts that are not sent.
"""

from __future__ import annotations

import dataclasses
import json
import reprlib
import typing
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cached_property, partial
from typing import Any

from flowctl.portable.converters import unknown_fields
from flowctl.portable.converters.differences import differences, field_names, is_changed
from flowctl.portable.converters.scalar_types import Converter, Mismatch, expected
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.function_signatures import signature_of
from flowctl.portable.formats.sender_warnings import warn_sender
from flowctl.portable.formats.unset_marks import UNSET

_CompileField = Callable[[str, Any], Converter]
"""Returns the converter of a field, given its name and its annotation."""


def hints(owner: Any, names: dict[str, Any] | None = None) -> dict[str, Any]:
    """Return the evaluated annotations of a class, or of another object among a module's names."""
    try:
        return typing.get_type_hints(owner, names, include_extras=True)
    except NameError as error:
        remedy = "import it at the top level of the module, not under TYPE_CHECKING"
        raise Mismatch(f"cannot evaluate the annotation: {error}; {remedy}") from None
    except Exception as error:  # an annotation is any expression
        raise Mismatch(f"cannot evaluate the annotation: {error}") from None


def record(cls: Any, compile_field: _CompileField) -> Converter:
    """Return the converter of a class with fields; raises `Mismatch` for other types."""
    if dataclasses.is_dataclass(cls):
        init_fields = [field for field in dataclasses.fields(cls) if field.init]
        missing = dataclasses.MISSING
        required = [
            f.name for f in init_fields if f.default is missing and f.default_factory is missing
        ]
        return _Record(
            cls, [field.name for field in init_fields], required, compile_field
        ).converter()

    if hasattr(cls, "_field_defaults"):  # a named tuple
        required = [name for name in cls._fields if name not in cls._field_defaults]
        return _Record(cls, cls._fields, required, compile_field).converter()

    if hasattr(cls, "__total__"):  # a typed dict
        return _Record(
            cls, list(cls.__annotations__), _required_keys(cls), compile_field
        ).converter()

    raise Mismatch(
        f"{getattr(cls, '__name__', cls)} cannot be sent as JSON; use a dataclass, "
        "a model of pydantic or msgspec, or send an ID or a path instead"
    )


def check_names(given: Collection[str], known: Collection[str], needed: Any, word: str) -> None:
    """Refuse unknown names, then missing ones; `word` is `field` or `argument`."""
    for name in given:
        if name not in known:
            import difflib  # takes time to load

            near = difflib.get_close_matches(str(name), list(known), 1)
            hint = (
                f'did you mean "{near[0]}"?' if near else f"expected {', '.join(known) or 'none'}"
            )
            raise Mismatch(f'unknown {word} "{name}"; {hint}')
    if missing := [f'"{name}"' for name in needed if name not in given]:
        noun = f"{word}s" if len(missing) > 1 else word
        raise Mismatch(f"missing {noun} {', '.join(missing)}")


def _required_keys(cls: Any) -> list[str]:
    """Return the required keys of a TypedDict, whose own list ignores annotations that are text."""
    required = cls.__required_keys__
    marks = {key: getattr(typing.get_origin(hint), "_name", "") for key, hint in hints(cls).items()}
    return [
        key
        for key, mark in marks.items()
        if mark == "Required" or (key in required and mark != "NotRequired")
    ]


class _Record:
    """Converts the instances of one class."""

    def __init__(
        self, cls: Any, names: list[str], required: list[str], compile_field: _CompileField
    ) -> None:
        annotations = hints(cls)
        field_hints = {name: annotations.get(name, Any) for name in names}
        self._cls = cls
        self._required = required
        self._parts = convert_each(
            field_hints, {name: partial(compile_field, name) for name in names}
        )
        self._dumps = {name: part.dump for name, part in self._parts.items()}
        self._loads = {name: part.load for name, part in self._parts.items()}
        self._is_dict = issubclass(cls, dict)
        self._may_change = _may_change(cls)

    def converter(self) -> Converter:
        return Converter(self._cls.__name__, self._dump, self._load, self._schema)

    def _dump(self, value: Any) -> dict[str, Any]:
        cls = self._cls
        if self._is_dict:
            return self._convert(value, self._dumps)
        if type(value) is not cls:
            check_subclass(value, cls)
        written = self._convert({name: getattr(value, name) for name in self._dumps}, self._dumps)
        if self._may_change:
            _check_construction(value, cls, written, self._read)
        if type(value) is not cls:
            subclass = type(value).__name__
            warn_sender(f"this {subclass} arrives as {cls.__name__}, which its annotation names")
        return written

    def _load(self, values: Any) -> Any:
        return _construct(self._cls, self._read(values))

    def _read(self, values: Any) -> dict[str, Any]:
        if isinstance(values, dict) and values.keys() != self._loads.keys():
            values = {name: value for name, value in values.items() if name != UNSET}
            values = unknown_fields.known_only(values, self._loads)
        return self._convert(values, self._loads)

    def _convert(self, values: Any, steps: dict[str, Any]) -> dict[str, Any]:
        if not isinstance(values, DICTS):
            raise expected(f"an object with the fields of {self._cls.__name__}", values)
        if values.keys() != steps.keys():
            check_names(values, steps, self._required, "field")
        return convert_each(values, steps)

    def _schema(self, definitions: dict[str, Any]) -> dict[str, Any]:
        properties = {name: part.schema(definitions) for name, part in self._parts.items()}
        return {"title": self._cls.__name__, **object_schema(properties, self._required)}


def convert_each(values: Mapping[str, Any], steps: Any) -> dict[str, Any]:
    """Return the values of an object, each converted by its function in `steps`."""
    converted = {}
    name = ""
    try:
        for name, value in values.items():
            converted[name] = steps[name](value)
    except Mismatch as error:
        raise error.inside(f".{name}") from None
    return converted


def object_schema(properties: dict[str, Any], required: list[str]) -> dict[str, Any]:
    """Return the schema of an object that has only these properties."""
    closed = {"required": required, "additionalProperties": False}
    return {"type": "object", "properties": properties, **closed}


def check_subclass(value: Any, cls: Any) -> None:
    """Refuse a value of another class, or one that would lose something as an instance of this."""
    if not isinstance(value, cls):
        raise expected(cls.__name__, value)

    subclass = type(value).__name__
    base = cls.__name__
    known = field_names(cls)
    if lost := [name for name in field_names(type(value)) if name not in known]:
        # Models ignore unknown fields, so the base class would take the JSON of both.
        union = f"{base} | {subclass}" if dataclasses.is_dataclass(cls) else f"{subclass} | {base}"
        raise Mismatch(
            f'{subclass} would arrive as {base}, without "{lost[0]}"; annotate it as {union}'
        )

    added = (name for sub in type(value).__mro__ if sub not in cls.__mro__ for name in vars(sub))
    for name in added:
        is_own = not name.startswith(("_", "model_")) and name not in (*known, "Config")
        if is_own and hasattr(cls, name):
            raise Mismatch(
                f'{subclass} would arrive as {base}, with another "{name}"; annotate it as '
                f'{base} | {subclass}, and give each a field such as kind: Literal["..."]'
            )


def _may_change(cls: Any) -> bool:
    """Return whether a dataclass may differ from one that is constructed of its fields."""
    if not dataclasses.is_dataclass(cls):
        return False
    code = getattr(cls.__init__, "__code__", None)  # type: ignore[misc]
    is_generated = code is not None and code.co_filename == "<string>"
    has_own_code = hasattr(cls, "__post_init__") or not is_generated
    return has_own_code or not all(field.init for field in dataclasses.fields(cls))


def _check_construction(
    value: Any, cls: Any, written: dict[str, Any], read: Callable[[Any], dict[str, Any]]
) -> None:
    """Construct a dataclass as its receiver will; refuse a changed field, warn of a lost one."""
    try:
        text = json.dumps(written)
    except TypeError:
        _try_with_copies(value, cls, written, read)
        return
    arrived = _construct(cls, read(json.loads(text)))
    for name in _changed_fields(value, arrived, lambda: read(json.loads(text))):
        sent_text, arrived_text = (
            reprlib.repr(getattr(one, name, None)) for one in (value, arrived)
        )
        raise Mismatch(
            f"{sent_text} would arrive as {arrived_text}; {_runs_again(cls)}", f".{name}"
        )
    warn_of_unsent(value, arrived)


def _try_with_copies(
    value: Any, cls: Any, written: dict[str, Any], read: Callable[[Any], dict[str, Any]]
) -> None:
    """Do the same for fields with arrays, tables or files.

    Their comparison is approximate, so it only warns.
    """
    from flowctl.portable.converters.trial_copies import NoCopy, TrialCopies  # takes time to load

    with TrialCopies() as copies:
        try:
            arrived = _construct(cls, read(copies.copy(written)))
            changed = list(_changed_fields(value, arrived, lambda: read(copies.copy(written))))
        except NoCopy as error:
            warn_sender(
                f"the constructor of {cls.__name__} runs again where it arrives, and cannot be "
                f"tried here ({error.__cause__}); send a FileCopy, or the content of the file"
            )
            return
        for name in changed:
            warn_sender(f"{cls.__name__}.{name} arrives with another value; {_runs_again(cls)}")
        if copies.changed_files():
            warn_sender(f"a file arrives with another content; {_runs_again(cls)}")
        warn_of_unsent(value, arrived)


def _changed_fields(value: Any, arrived: Any, given: Callable[[], dict[str, Any]]) -> Iterator[str]:
    """Yield the fields that the constructor has changed; `given` returns what it got."""
    for field in dataclasses.fields(arrived):
        arrived_field = getattr(arrived, field.name, None)
        differs = field.init and is_changed(getattr(value, field.name, None), arrived_field)
        if differs and is_changed(given()[field.name], arrived_field):
            yield field.name


def _runs_again(cls: Any) -> str:
    return f"the constructor of {cls.__name__} runs again, and must leave its result as it is"


def _warn_of_field(cls: Any, name: str) -> None:
    warn_sender(
        f"{cls.__name__}.{name} has init=False, so it is not sent and arrives with "
        "another value; remove init=False, or add compare=False if that is intended"
    )


def warn_of_unsent(value: Any, arrived: Any) -> None:
    """Warn of the parts of a dataclass that are not sent, and arrive with another value."""
    for field in dataclasses.fields(arrived):
        if field.init or not field.compare:
            continue
        if any(differences(getattr(value, field.name, None), getattr(arrived, field.name, None))):
            _warn_of_field(type(arrived), field.name)
    _warn_of_attributes(value, arrived)


def _warn_of_attributes(value: Any, arrived: Any) -> None:
    """Warn of differing attributes that are no fields.

    Private ones count if an `InitVar` may set them.
    """
    cls = type(arrived)
    fields = {field.name for field in dataclasses.fields(cls)}
    for name, attribute in getattr(value, "__dict__", {}).items():
        if name in fields or isinstance(getattr(cls, name, None), cached_property):
            continue
        if name.startswith("_") and signature_of(cls).parameters.keys() <= fields:
            continue
        if any(differences(attribute, getattr(arrived, name, None))):
            warn_sender(
                f"{cls.__name__}.{name} is not a field, so it is not sent and arrives with another "
                "value; make it a field, or the InitVar from which it is computed"
            )


def _construct(cls: Any, fields: dict[str, Any]) -> Any:
    try:
        return cls(**fields)
    except (TypeError, ValueError) as error:  # of its own checks
        raise Mismatch(f"invalid {cls.__name__}: {error}") from None
