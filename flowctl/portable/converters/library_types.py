"""Converters of the types of pydantic and msgspec.

The library writes and checks a value. `dump` then loads the JSON as the receiver will, and compares
the `arrived` value with the `sent` one. What differs is sent in a mark (`model_patches.py`), or
refused. A long list of models is converted and compared at once; if anything differs, its models
are converted one by one.

`table_rows.py` handles the objects of SQLModel classes with `table=True`.
"""

from __future__ import annotations

import json
import math
import reprlib
import sys
import typing
from collections.abc import Callable
from functools import cache, cached_property, partial
from importlib import import_module
from itertools import repeat
from operator import contains
from typing import Any, NamedTuple

from flowctl.portable.converters import columns, table_rows, unset_fields
from flowctl.portable.converters.definitions import merge_definitions
from flowctl.portable.converters.differences import (
    Difference,
    cached,
    declared_fields,
    differences,
    field_names,
    is_equal,
    objects,
)
from flowctl.portable.converters.exact_comparison import are_same, declared_class, is_same
from flowctl.portable.converters.exact_decimals import read_exactly, with_decimal_numbers
from flowctl.portable.converters.model_patches import Patches
from flowctl.portable.converters.record_types import check_subclass, subclass_in, subclass_mark
from flowctl.portable.converters.scalar_types import Converter, Mismatch, expected
from flowctl.portable.formats.file_copies import FileCopy
from flowctl.portable.formats.frozen_time import read_frozen_time
from flowctl.portable.formats.masked_originals import ORIGINAL
from flowctl.portable.formats.references import KEY, references_in
from flowctl.portable.formats.type_marks import NO_MARK, UNSET, Mark, Marked, mark_in, marked
from flowctl.portable.formats.unset_marks import unmarked
from flowctl.portable.formats.written_numbers import dump_as_written, has_noted_digits

_WRITING = {"by_alias": True, "round_trip": True, "warnings": False}
_Compile = Callable[[Any], Converter]
"""Returns the converter of an annotation."""


class _Codec(NamedTuple):
    """The functions of a library for one type; they raise its errors."""

    dump: Callable[[Any], Any]
    load: Callable[[Any], Any]
    schema: Callable[[], Any]
    validate: Callable[[Any], Any] = lambda value: value
    """Returns the value that is to arrive."""
    of_list: Callable[[], _ListCodec] | None = None
    """Returns the functions for a list of such values."""


class _ListCodec(NamedTuple):
    """The functions of a library for a list of models; they raise its errors."""

    send: Callable[[list[Any]], tuple[list[Any], list[Any]]]
    """Returns the JSON values, and the models that a receiver will read from them."""
    load: Callable[[list[Any]], list[Any]]


def model(cls: Any, hint: Any, compile_hint: _Compile) -> Converter | None:
    """Return the converter of a pydantic or msgspec class; `hint` has any type arguments."""
    packages = {base.__module__.partition(".")[0] for base in getattr(cls, "__mro__", ())}
    if packages & {"pydantic", "pydantic_core"} or hasattr(cls, "__pydantic_validator__"):
        codec = _pydantic_1(cls) if hasattr(cls, "__config__") else _pydantic(hint)
    elif "msgspec" in packages:
        codec = _msgspec(hint)
    else:
        return None
    return _Library(hint, codec, compile_hint).converter()


def constrained(hint: Any, compile_hint: _Compile) -> Converter | None:
    """Return the converter of an `Annotated` type with constraints of pydantic or msgspec."""
    packages = {type(extra).__module__.partition(".")[0] for extra in hint.__metadata__}
    if "pydantic" in packages or ("annotated_types" in packages and "pydantic" in sys.modules):
        if not hasattr(import_module("pydantic"), "TypeAdapter"):  # version 1
            return None
        codec = _pydantic(hint)
    elif "msgspec" in packages:
        codec = _msgspec(hint)
    else:
        return None
    return _Library(hint, codec, compile_hint).converter()


class _Library:
    """Converts the values of one type with a library's functions, and translates its errors."""

    def __init__(self, hint: Any, codec: _Codec, compile_hint: _Compile) -> None:
        self._hint = hint
        self._codec = codec
        self._is_class = isinstance(hint, type) and typing.get_origin(hint) is None
        self._patches = Patches(hint, compile_hint)
        self._of_subclass = cached(compile_hint)

    def converter(self) -> Converter:
        codec = self._codec
        return Converter(
            getattr(getattr(self._hint, "__origin__", self._hint), "__name__", "value"),
            self._dump_without_files,
            self._load,
            lambda definitions: merge_definitions(_schema(codec.schema), definitions),
            dump_all=self._dump_all,
            load_all=self._load_all,
        )

    @cached_property
    def _has_paths(self) -> bool:
        # pydantic gives paths the formats `path`, `file-path` and `directory-path`.
        return 'path"' in json.dumps(_schema(self._codec.schema), default=str)

    def _dump_without_files(self, value: Any) -> Any:
        """Look for file copies where `_dump` fails, or where the type has paths."""
        try:
            written = self._dump(value)
        except Mismatch:
            _refuse_file_copies(value)
            raise

        if self._has_paths:
            _refuse_file_copies(value)
        return written

    def _dump_all(self, values: list[Any]) -> list[Any]:
        if self._has_paths:
            raise columns.Irregular
        columns.require(self._hint, values)

        sent: tuple[list[Any], list[Any]] = _run(self._list_codec().send, values)
        written, arrived = sent
        columns.require(dict, written)
        if has_noted_digits() or not are_same(values, arrived):
            raise columns.Irregular
        return written

    def _load_all(self, written: list[Any]) -> list[Any]:
        codec = self._list_codec()
        columns.require(dict, written)
        if has_noted_digits() or any(mark_in(item) for item in written if UNSET in item):
            raise columns.Irregular

        values: list[Any] = _run(codec.load, written)
        if len(values) != len(written):  # a validator may omit an item of a list
            raise columns.Irregular
        return values

    def _list_codec(self) -> _ListCodec:
        if not (self._is_class and self._codec.of_list) or self._patches.has_required:
            raise columns.Irregular
        codec: _ListCodec = _run(lambda make: make(), self._codec.of_list)
        return codec

    def _dump(self, value: Any) -> Any:
        cls = type(value)
        if self._is_class and cls is not self._hint:
            check_subclass(value, self._hint)
            if declared_class(cls) is not declared_class(self._hint):
                return marked(self._of_subclass(cls).dump(value), subclass_mark(cls, self._hint))

        value = self._validated(value)
        plain = _run(self._codec.dump, value)
        written = marked(plain, self._patches.required_mark(value))
        arrived = self._load(written)  # models can be constructed and changed without their checks
        if is_same(value, arrived):
            return written

        changes = list(differences(value, arrived))
        if changes:
            self._refuse_repeated_changes(changes, written, arrived)

        mark = self._patches.mark(value, arrived)
        written = marked(plain, mark)
        if "fields" in mark or "whole" in mark:
            self._refuse_unpatched(value, written, mark)
        return written

    def _validated(self, value: Any) -> Any:
        """Return the value that is to arrive; pydantic would drop the subclass of a valid one."""
        valid = _run(self._codec.validate, value)
        is_subclass = type(value) not in (type(valid), bool) and isinstance(value, type(valid))
        return value if is_subclass and is_equal(value, valid) else valid

    def _load(self, written: Any) -> Any:
        if type(written) is Marked:
            written, mark = written.value, written.mark
        else:
            mark = mark_in(written) if type(written) is dict else NO_MARK
        if not mark:
            return _run(self._codec.load, written)

        if self._is_class and (cls := subclass_in(mark, self._hint)) is not self._hint:
            return self._of_subclass(cls).load(Marked(written, mark))
        value = _run(self._codec.load, self._patches.with_required(written, mark))
        return self._patches.apply(value, mark, self._is_faithful)

    def _is_faithful(self, patched: Any, unpatched: Any) -> bool:
        """Return whether a patched value has the JSON of the one that the library has checked."""
        try:
            again = _run(self._codec.dump, patched)
        except Mismatch:
            return False
        checked = self._codec.dump(unpatched)
        if again == checked or unset_fields.content(again) == unset_fields.content(checked):
            return True

        # pydantic writes the fields of a dataclass with `init=False`, but does not read them.
        fields = (field for _, part in objects(patched) for field in declared_fields(type(part)))
        return not (all(field.init for field in fields) or any(differences(patched, unpatched)))

    def _refuse_repeated_changes(
        self, changes: list[Difference], written: Any, arrived: Any
    ) -> None:
        """Refuse the differences of a value if sending it again would change it further."""
        again = _run(self._codec.dump, arrived)
        is_stable = unmarked(again) == unmarked(written)
        is_misnamed = any(_has_two_names(difference.field) for difference in changes)
        if any(difference.is_unvalidated for difference in changes) and not is_misnamed:
            # The receiver is the first to validate a default or a row, which may change it once.
            reloaded = self._load(marked(again, self._patches.required_mark(arrived)))
            is_stable = unmarked(_run(self._codec.dump, reloaded)) == unmarked(again)
        for difference in changes:
            _check(difference, is_stable=is_stable)

    def _refuse_unpatched(self, value: Any, written: Any, mark: Mark) -> None:
        """Refuse a value whose receiver would not accept the fields in its mark."""
        arrived = self._load(written)
        if is_same(value, arrived):
            return

        rest = {key: part for key, part in mark.items() if key not in ("fields", "whole")}
        unpatched = self._load(Marked(unmarked(written), rest))
        if not is_same(arrived, unpatched):
            return  # it is patched, and parts of it are converted to their annotated types

        path, sent, other, *_ = next(differences(value, arrived), ("", value, arrived))
        raise Mismatch(
            f"{reprlib.repr(sent)} would arrive as {reprlib.repr(other)}; "
            "validate the model before you send it, as model_validate() does",
            path,
        )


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


def _check(difference: Difference, *, is_stable: bool) -> None:
    """Refuse a difference that a mark must not hide.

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

    if not is_stable:
        raise Mismatch(
            f"{reprlib.repr(sent)} would arrive as {reprlib.repr(arrived)}; "
            "validators run again, and must leave their result as it is",
            path,
        )


def _has_two_names(field: Any) -> bool:
    return getattr(field, "validation_alias", None) != getattr(field, "serialization_alias", None)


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
        return adapter.dump_json(value, **_WRITING)

    schema = partial(pydantic_readers.json_schema, adapter)
    as_python = partial(adapter.dump_python, by_alias=True, warnings=False)
    codec = _with_unset_fields(write, partial(read_exactly, read=read, as_python=as_python), schema)
    if not isinstance(hint, type):
        return codec._replace(validate=adapter.validate_python)
    if has_tables or pydantic_readers.has_iterators(adapter.core_schema):
        return codec

    return codec._replace(of_list=cache(partial(_pydantic_list, hint)))


def _pydantic_list(cls: Any) -> _ListCodec:
    from flowctl.portable.converters import pydantic_readers  # few senders need it

    adapter = import_module("pydantic").TypeAdapter(list[cls])
    read = pydantic_readers.reader(adapter)

    def send(values: list[Any]) -> tuple[list[Any], list[Any]]:
        # A list lacks the model's settings for fields of the type `Any`. They concern only values
        # that are not JSON; these differ when they arrive, and are then sent one by one.
        text = adapter.dump_json(values, **_WRITING).decode()
        if UNSET in text:
            raise ValueError("a receiver would take a key for a mark")

        written = _parsed(text)
        arrived = read(text)
        if unset_fields.add_marks(values, written):
            unset_fields.restore(arrived, written)
        return written, arrived

    def load(written: list[Any]) -> Any:
        has_unset = any(map(contains, written, repeat(UNSET)))
        text = _encode(list(map(_without_unset, written)) if has_unset else written)
        if UNSET in text:  # in models inside of these
            has_unset = True
            text = json.dumps(unmarked(written))

        values = read(text)
        if has_unset:
            unset_fields.restore(values, written)
        return values

    return _ListCodec(send, load)


def _without_unset(members: dict[str, Any]) -> dict[str, Any]:
    bare = members.copy()
    bare.pop(UNSET, None)
    return bare


def _prepare_rows(value: Any) -> None:
    for _, part in objects(value):
        if table_rows.is_table(type(part)):
            table_rows.prepare(part)


def _pydantic_1(cls: Any) -> _Codec:
    def schema() -> Any:
        return json.loads(cls.schema_json())

    read = partial(read_exactly, read=cls.parse_raw, as_python=partial(cls.dict, by_alias=True))
    return _with_unset_fields(lambda value: value.json(by_alias=True), read, schema)


def _parsed(written: str | bytes) -> Any:
    """Return the values of a library's JSON; refuse those that a receiver would replace."""
    text = written.decode() if isinstance(written, bytes) else written
    if f'"{KEY}' in text and (references_in(text.encode()) or f'"{ORIGINAL}":' in text):
        raise ValueError(f'a key that begins with "{KEY}" would not arrive in a model; use a dict')
    return json.loads(text)


def _without_mark(value: Any) -> Any:
    if type(value) is not Marked:
        raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")
    return value.value


_encode = json.JSONEncoder(default=_without_mark, check_circular=False).encode


def _with_unset_fields(
    write: Callable[[Any], Any], read: Callable[..., Any], schema: Callable[[], Any]
) -> _Codec:
    """Return the codec for the functions of pydantic that write JSON text and read values."""
    if '"format": "password"' in json.dumps(_schema(schema)):
        raise Mismatch(
            "pydantic would send a secret as asterisks; put it in `env` of the processor"
        )

    def dump(value: Any) -> Any:
        written = _parsed(write(value))
        unset_fields.add_marks(value, written)
        return written

    def load(written: Any) -> Any:
        text = _encode(written)
        if UNSET not in text:
            return read(written, text)
        try:
            value = read(unmarked(written))
        except ValueError:  # None may be a default that the field does not accept as input
            value = read(unset_fields.without_unset_nulls(written))
        unset_fields.restore(value, written)
        return value

    return _Codec(dump, load, schema)


def _msgspec(hint: Any) -> _Codec:
    library = import_module("msgspec.json")
    decoder = library.Decoder(hint, dec_hook=read_frozen_time)
    return _Codec(
        lambda value: _parsed(library.encode(value)),
        lambda value: decoder.decode(dump_as_written(unmarked(value))),
        lambda: with_decimal_numbers(library.schema(hint)),
        of_list=cache(partial(_msgspec_list, hint)),
    )


def _msgspec_list(cls: Any) -> _ListCodec:
    codec = _msgspec(list[cls])

    def send(values: list[Any]) -> tuple[list[Any], list[Any]]:
        written = codec.dump(values)
        return written, codec.load(written)

    return _ListCodec(send, codec.load)
