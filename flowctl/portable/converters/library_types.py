"""Converters of the types of pydantic and msgspec.

The library writes and checks a value. `dump` then loads the JSON as the receiver will, and compares
the `arrived` value with the `sent` one. A difference is refused, unless the declarations of the
model cause it and a second trip would change nothing more. Such a difference causes a warning.

`table_rows.py` handles the objects of SQLModel classes with `table=True`.
"""

from __future__ import annotations

import dataclasses
import json
import math
import re
import reprlib
import sys
import typing
from collections.abc import Callable
from datetime import datetime
from functools import lru_cache, partial
from importlib import import_module
from typing import Any, NamedTuple

from flowctl.portable.converters import table_rows, unset_fields
from flowctl.portable.converters.definitions import merge_definitions
from flowctl.portable.converters.differences import (
    Difference,
    differences,
    field_names,
    is_equal,
    objects,
    unequal_pairs,
)
from flowctl.portable.converters.equal_changes import equal_changes, lost_of_time
from flowctl.portable.converters.record_types import check_subclass, warn_of_unsent
from flowctl.portable.converters.scalar_types import Converter, Mismatch, expected, real_class
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.file_copies import FileCopy
from flowctl.portable.formats.sender_warnings import warn_sender
from flowctl.portable.formats.unset_marks import UNSET, unmarked

_JSON_TYPES = (dict, list, str, int, float, type(None))


class _Codec(NamedTuple):
    """The functions of a library for one type; they raise its errors."""

    dump: Callable[[Any], Any]
    load: Callable[[Any], Any]
    schema: Callable[[], Any]
    validate: Callable[[Any], Any] = lambda value: value
    """Returns the value that is to arrive."""


def model(cls: Any, hint: Any) -> Converter | None:
    """Return the converter of a pydantic or msgspec class; `hint` has any type arguments."""
    packages = {base.__module__.partition(".")[0] for base in getattr(cls, "__mro__", ())}
    if packages & {"pydantic", "pydantic_core"} or hasattr(cls, "__pydantic_validator__"):
        return _library(hint, _pydantic_1(cls) if hasattr(cls, "__config__") else _pydantic(hint))
    return _library(hint, _msgspec(hint)) if "msgspec" in packages else None


def constrained(hint: Any) -> Converter | None:
    """Return the converter of an `Annotated` type with constraints of pydantic or msgspec."""
    packages = {type(extra).__module__.partition(".")[0] for extra in hint.__metadata__}
    if "pydantic" in packages or ("annotated_types" in packages and "pydantic" in sys.modules):
        is_version_2 = hasattr(import_module("pydantic"), "TypeAdapter")
        return _library(hint, _pydantic(hint)) if is_version_2 else None
    return _library(hint, _msgspec(hint)) if "msgspec" in packages else None


def _library(hint: Any, codec: _Codec) -> Converter:
    """Return a converter from a library's functions, translating its errors and definitions."""
    name = getattr(getattr(hint, "__origin__", hint), "__name__", "value")
    is_class = isinstance(hint, type) and typing.get_origin(hint) is None

    def load(value: Any) -> Any:
        return _run(codec.load, value)

    def dump(value: Any) -> Any:
        if is_class and type(value) is not hint:
            check_subclass(value, hint)
        value = _run(codec.validate, value)
        written = _run(codec.dump, value)
        arrived = load(written)  # models can be constructed and changed without their checks
        if changes := list(differences(value, arrived)):
            _check_all(codec, changes, written, arrived)
        for difference in (*changes, *equal_changes(value, arrived)):
            _warn(name, difference)
        for sent_part, arrived_part in unequal_pairs(value, arrived):
            if dataclasses.is_dataclass(arrived_part):
                warn_of_unsent(sent_part, arrived_part)
        # The JSON of a row that was not validated would not fit the schema.
        has_raw_rows = any(change.is_in_table for change in changes)
        return _run(codec.dump, arrived) if has_raw_rows else written

    dump_all = _without_file_copies(dump, codec)
    return Converter(
        name, dump_all, load, lambda defs: merge_definitions(_schema(codec.schema), defs)
    )


def _without_file_copies(dump: Callable[[Any], Any], codec: _Codec) -> Callable[[Any], Any]:
    """Return a `dump` that looks for file copies where it fails, or where the type has paths."""

    @lru_cache(maxsize=1)
    def has_paths() -> bool:
        # pydantic gives paths the formats `path`, `file-path` and `directory-path`.
        return 'path"' in json.dumps(_schema(codec.schema), default=str)

    def checked(value: Any) -> Any:
        try:
            written = dump(value)
        except Mismatch:
            _refuse_file_copies(value)
            raise
        if has_paths():
            _refuse_file_copies(value)
        return written

    return checked


def _refuse_file_copies(value: Any) -> None:
    """Refuse a `FileCopy` inside a model, of which its library would write at most the name."""
    for path, part in objects(value):
        if isinstance(part, FileCopy):
            raise Mismatch(
                "a model of pydantic or msgspec cannot carry a FileCopy; "
                "make the file a separate argument, or use a dataclass",
                path,
            ) from None


def _schema(make: Callable[[], Any]) -> Any:
    try:
        return make()
    except Exception:  # a type with a serializer of its own may have none
        return {}


def _run(function: Callable[[Any], Any], value: Any) -> Any:
    try:
        return function(value)
    except Exception as error:
        raise _mismatch(error) from None


def _check_all(codec: _Codec, changes: list[Difference], written: Any, arrived: Any) -> None:
    """Refuse the differences of a value, unless sending it again would change nothing more."""
    again = _run(codec.dump, arrived)
    is_stable = unmarked(again) == unmarked(written)
    is_misnamed = any(_has_two_names(difference.field) for difference in changes)
    if any(difference.is_unvalidated for difference in changes) and not is_misnamed:
        # The receiver is the first to validate a default or a row, which may change its JSON once.
        is_stable = unmarked(_run(codec.dump, _run(codec.load, again))) == unmarked(again)
    for difference in changes:
        _check(difference, is_stable=is_stable)


def _check(difference: Difference, *, is_stable: bool) -> None:
    """Refuse a difference, unless the declarations of the model ask for it.

    A value `is_stable` if sending what has arrived would change nothing more.
    """
    path, sent, arrived, field, *_ = difference
    if isinstance(sent, float) and not math.isfinite(sent):
        raise expected("a finite number", sent).inside(path)

    cls = type(arrived)
    if type(sent) is not cls and isinstance(sent, cls) and field_names(cls):
        try:
            check_subclass(sent, cls)
        except Mismatch as error:
            raise error.inside(path) from None
        return

    if _has_two_names(field) and not is_stable:
        reason = "the model writes it under a name that it does not read"
        raise Mismatch(
            f"would arrive as its default, because {reason}; give it one `alias` for both", path
        )

    change = f"{reprlib.repr(sent)} would arrive as {reprlib.repr(arrived)}"
    if not is_stable:
        raise Mismatch(
            f"{change}; validators run again, and must leave their result as it is", path
        )
    if isinstance(sent, DICTS) and isinstance(arrived, DICTS):
        raise Mismatch(f"{change}; annotate the type of the keys", path)
    if isinstance(arrived, _JSON_TYPES) and not _is_declared(difference):
        raise Mismatch(f"{change}; annotate the field with its type", path)


def _is_declared(difference: Difference) -> bool:
    """Return whether the field names the sent type, or the one that its default becomes."""
    annotation = getattr(difference.field, "annotation", None)
    sent_type = type(difference.sent)
    arrived_type = type(difference.arrived)
    is_converted = difference.is_unvalidated and difference.arrived is not None
    return (
        sent_type is arrived_type
        or _names(annotation, sent_type)
        or (is_converted and _names(annotation, arrived_type))
    )


def _warn(name: str, difference: Difference) -> None:
    place = name + re.sub(r"\[.*?\]", "[...]", difference.path)  # one warning for all items
    sent_type = type(difference.sent).__name__
    arrived_type = type(difference.arrived).__name__

    if isinstance(difference.sent, datetime) and is_equal(difference.sent, difference.arrived):
        warn_sender(f"{place}: {lost_of_time(difference.sent)}")
    elif difference.is_in_table:
        warn_sender(
            f"{place} arrives validated, as {arrived_type}; create the row with model_validate()"
        )
    elif difference.is_default:
        warn_sender(
            f"{place}: its default arrives validated, as {arrived_type}; set `validate_default`"
        )
    elif sent_type == arrived_type:
        warn_sender(f"{place} arrives changed by a serializer or validator of the model")
    else:
        warn_sender(
            f"{place}: this {sent_type} arrives as {arrived_type}; "
            "annotate it with its own type only"
        )


def _has_two_names(field: Any) -> bool:
    return getattr(field, "validation_alias", None) != getattr(field, "serialization_alias", None)


def _names(annotation: Any, cls: type) -> bool:
    """Return whether an annotation names a class or one of its bases, as a union member does."""
    origin = typing.get_origin(annotation) or annotation
    if origin not in (Any, object) and origin in cls.__mro__:
        return True
    return any(_names(part, cls) for part in typing.get_args(annotation))


def _mismatch(error: Any) -> Mismatch:
    if callable(getattr(error, "errors", None)):
        first = error.errors()[0]
        steps = (f"[{step}]" if isinstance(step, int) else f".{step}" for step in first["loc"])
        return Mismatch(first["msg"], "".join(steps))
    reason, _, place = str(error).partition(" - at `$")
    return Mismatch(reason, place.rstrip("`"))


def _pydantic(hint: Any) -> _Codec:
    from flowctl.portable.converters import pydantic_readers  # few senders need it

    adapter = import_module("pydantic").TypeAdapter(hint)

    read = pydantic_readers.reader(adapter)
    has_tables = pydantic_readers.has_tables(adapter.core_schema)

    def write(value: Any) -> Any:
        if has_tables:
            _prepare_rows(value)
        return adapter.dump_json(value, by_alias=True, round_trip=True, warnings=False)

    codec = _with_unset_fields(write, read, partial(pydantic_readers.json_schema, adapter))
    return codec if isinstance(hint, type) else codec._replace(validate=adapter.validate_python)


def _prepare_rows(value: Any) -> None:
    for _, part in objects(value):
        if table_rows.is_table(type(part)):
            table_rows.prepare(part)


def _pydantic_1(cls: Any) -> _Codec:
    def schema() -> Any:
        return json.loads(cls.schema_json())

    return _with_unset_fields(lambda value: value.json(by_alias=True), cls.parse_raw, schema)


def _with_unset_fields(
    write: Callable[[Any], Any], read: Callable[[str], Any], schema: Callable[[], Any]
) -> _Codec:
    """Return the codec for the functions of pydantic that write and read JSON text."""
    if '"format": "password"' in json.dumps(_schema(schema)):
        raise Mismatch(
            "pydantic would send a secret as asterisks; put it in `env` of the processor"
        )

    def dump(value: Any) -> Any:
        written = json.loads(write(value))
        unset_fields.add_marks(value, written)
        return written

    def load(written: Any) -> Any:
        text = json.dumps(written)
        if UNSET not in text:
            return read(text)
        try:
            value = read(json.dumps(unmarked(written)))
        except ValueError:  # None may be a default that the field does not accept as input
            value = read(json.dumps(unset_fields.without_unset_nulls(written)))
        unset_fields.restore(value, written)
        return value

    return _Codec(dump, load, schema)


def _read_frozen_time(cls: type, value: Any) -> Any:
    """Read a field whose annotation was evaluated while freezegun had replaced its class."""
    real = real_class(cls)
    return value if real is cls else import_module("msgspec").convert(value, real)


def _msgspec(hint: Any) -> _Codec:
    library = import_module("msgspec.json")
    decoder = library.Decoder(hint, dec_hook=_read_frozen_time)
    return _Codec(
        lambda value: json.loads(library.encode(value)),
        lambda value: decoder.decode(json.dumps(unmarked(value))),
        lambda: library.schema(hint),
    )
