"""Converters of classes with fields: dataclasses, classes of attrs, named tuples and typed dicts.

The receiver constructs a dataclass from its fields, so `__post_init__` runs a second time. The
sender tries this first: it refuses a field that would change, and sends in a mark what the
constructor does not restore.
"""

from __future__ import annotations

# A plain send needs none of these. Python 3.11 ignores the list.
__lazy_modules__ = ["flowctl.portable.converters", "flowctl.portable.formats", "inspect"]

import dataclasses
import inspect
import json
import reprlib
import typing
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import cached_property, partial
from itertools import repeat
from operator import attrgetter
from typing import Any

from flowctl.portable.converters import columns, unknown_fields
from flowctl.portable.converters.differences import (
    declared_fields,
    field_names,
    is_changed,
    objects,
)
from flowctl.portable.converters.exact_comparison import MISSING, is_same, state_of
from flowctl.portable.converters.scalar_types import Converter, Mismatch, expected, missing_class
from flowctl.portable.formats import subclasses
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.references import KEY
from flowctl.portable.formats.type_marks import (
    Mark,
    Marked,
    box,
    join_members,
    marked,
    split,
    unbox,
)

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
    if dataclasses.is_dataclass(cls) or hasattr(cls, "__attrs_attrs__"):
        init_fields = [field for field in declared_fields(cls) if field.init]
        required = [field.name for field in init_fields if not _has_default(field)]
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


def _has_default(field: Any) -> bool:
    if not isinstance(field, dataclasses.Field):
        return repr(field.default) != "NOTHING"  # of attrs
    return not (field.default is field.default_factory is dataclasses.MISSING)


def _extra_items(cls: Any) -> Any:
    """Return the type of the further keys that a TypedDict allows; `MISSING` if it allows none."""
    hint = getattr(cls, "__extra_items__", MISSING)
    if repr(hint).endswith("NoExtraItems"):
        bases = (typing.get_origin(base) or base for base in getattr(cls, "__orig_bases__", ()))
        inherited = (found for found in map(_extra_items, bases) if found is not MISSING)
        return MISSING if getattr(cls, "__closed__", None) else next(inherited, MISSING)
    return MISSING if getattr(hint, "_name", "") in ("Never", "NoReturn") else hint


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

        extra = _extra_items(cls)
        self._extra = None if extra is MISSING else compile_field("", extra)
        self._keywords = {
            field.name: field.alias
            for field in declared_fields(cls)
            if getattr(field, "alias", field.name) != field.name
        }
        """The fields of attrs that have another name in the constructor."""

        self._untyped = compile_field("", Any)
        self._later_fields = {field.name: field for field in declared_fields(cls) if not field.init}
        self._attributes: dict[str, Converter] = {}
        for name in self._later_fields:
            with suppress(Mismatch):  # such as a lock, which the constructor makes again
                self._attributes[name] = compile_field(name, annotations.get(name, Any))

    def converter(self) -> Converter:
        single = Converter(self._cls.__name__, self._dump, self._load, self._schema)
        if self._may_change or not self._parts:  # a constructor with code is tried for each value
            return single
        return single._replace(dump_all=self._dump_all, load_all=self._load_all)

    def _dump_all(self, values: list[Any]) -> list[Any]:
        if self._is_dict:
            fields = columns.fields_of(values, are_written=False)
        else:
            columns.require(self._cls, values)
            attributes = map(getattr, values, repeat("__dict__"), repeat(()))
            if max(map(len, attributes)) > len(self._parts):
                raise columns.Irregular
            fields = {name: list(map(attrgetter(name), values)) for name in self._parts}

        return columns.as_rows(self._convert_fields(columns.dump_all, fields))

    def _load_all(self, written: list[Any]) -> list[Any]:
        fields = columns.fields_of(written, are_written=True)
        fields = self._convert_fields(columns.load_all, fields)
        if self._is_dict:
            return columns.as_rows(fields)
        if not self._takes_positions:
            return list(map(self._construct, repeat(self._cls), columns.as_rows(fields)))

        try:
            return list(map(self._cls, *map(fields.__getitem__, self._parts)))
        except (TypeError, ValueError):  # of its own checks
            raise columns.Irregular from None

    @cached_property
    def _takes_positions(self) -> bool:
        """Whether the constructor takes the fields in their order, which is faster than by name."""
        parameters = inspect.signature(self._cls).parameters.values()
        names = [one.name for one in parameters if one.kind is one.POSITIONAL_OR_KEYWORD]
        return names == list(self._parts)

    def _convert_fields(self, convert: Any, fields: columns.Fields) -> columns.Fields:
        if fields.keys() != self._parts.keys():
            raise columns.Irregular
        return {name: convert(self._parts[name], column) for name, column in fields.items()}

    def _dump(self, value: Any) -> Any:
        cls = self._cls
        if self._is_dict:
            return self._convert(value, self._dumps, "dump")
        if type(value) is not cls:
            check_subclass(value, cls)

        dumps = self._dumps
        written = convert_each({name: getattr(value, name) for name in dumps}, dumps)
        if type(value) is not cls:
            written = marked(written, subclass_mark(type(value), cls))
        elif not self._may_change and len(getattr(value, "__dict__", ())) <= len(dumps):
            return written
        return written if isinstance(value, tuple) else marked(written, self._try(value, written))

    def _load(self, values: Any) -> Any:
        if type(values) is dict and values.keys() == self._loads.keys():
            return self._construct(self._cls, convert_each(values, self._loads))

        mark = split(values)[1]
        cls = self._cls if self._is_dict else subclass_in(mark, self._cls)
        value = self._construct(cls, self._read(values))
        for name, boxed in {**mark.get("computed", {}), **mark.get("attributes", {})}.items():
            if self._may_set(name):
                attribute = self._attributes.get(name, self._untyped).load(unbox(boxed))
                with suppress(AttributeError):  # the mark is of another class; this one has slots
                    object.__setattr__(value, name, attribute)
        return value

    def _may_set(self, name: str) -> bool:
        """Return whether a mark may set an attribute: it must not hide a field or a method."""
        if name in self._later_fields:
            return True
        of_class = getattr(self._cls, name, None)
        return not (name in self._loads or name.startswith("__") or hasattr(of_class, "__get__"))

    def _read(self, values: Any) -> dict[str, Any]:
        values = split(values)[0]
        if isinstance(values, dict) and not self._extra:
            values = unknown_fields.known_only(values, self._loads)
        return self._convert(values, self._loads, "load")

    def _convert(self, values: Any, steps: dict[str, Any], direction: str) -> dict[str, Any]:
        if not isinstance(values, DICTS):
            raise expected(f"an object with the fields of {self._cls.__name__}", values)
        if values.keys() != steps.keys():
            if self._extra:
                further = [key for key in values if type(key) is str and not key.startswith(KEY)]
                steps = {**dict.fromkeys(further, getattr(self._extra, direction)), **steps}
            check_names(values, steps, self._required, "field")
        return convert_each(values, steps)

    def _construct(self, cls: Any, fields: dict[str, Any]) -> Any:
        if self._keywords:
            fields = {self._keywords.get(name, name): part for name, part in fields.items()}
        try:
            return cls(**fields)
        except (TypeError, ValueError) as error:  # of its own checks
            raise Mismatch(f"invalid {cls.__name__}: {error}") from None

    def _try(self, value: Any, written: Any) -> Mark:
        """Construct a value as its receiver will; return the mark for what it would then lack."""
        try:
            text = json.dumps(join_members({"value": written}))
        except TypeError:
            return self._try_with_copies(value, written)
        return self._compare(value, lambda: unbox(json.loads(text)))

    def _try_with_copies(self, value: Any, written: Any) -> Mark:
        """Do the same for fields with arrays, tables or files."""
        # It takes time to load.
        from flowctl.portable.converters.trial_copies import NoCopy, TrialCopies

        with TrialCopies() as copies:
            try:
                mark = self._compare(value, lambda: copies.copy(written))
            except NoCopy as error:
                raise Mismatch(
                    f"the constructor of {self._cls.__name__} runs again where it arrives, and "
                    f"cannot be tried here ({error.__cause__}); send a FileCopy, or the content"
                ) from None
            if copies.changed_files():
                raise Mismatch(f"a file would arrive with another content; {self._runs_again}")
        return mark

    def _compare(self, value: Any, received: Callable[[], Any]) -> Mark:
        """Do the work of `_try`; `received` returns a new copy of the JSON."""
        arrived = self._load(received())
        state = state_of(arrived)
        mark: Mark = {}
        for name, sent in state_of(value).items():
            part = state.get(name, MISSING)
            if name not in self._dumps:
                self._add_attribute(mark, name, sent, part)
            elif is_changed(sent, part) and is_changed(self._read(received())[name], part):
                change = f"{reprlib.repr(sent)} would arrive as {reprlib.repr(part)}"
                raise Mismatch(f"{change}; {self._runs_again}", f".{name}")
        return mark

    def _add_attribute(self, mark: Mark, name: str, sent: Any, arrived: Any) -> None:
        """Add a field with `init=False` or another attribute to a mark, or refuse it."""
        field = self._later_fields.get(name)
        is_restored = is_same(sent, arrived)
        if is_restored and not field:
            return

        is_ignored = field and not getattr(field, "compare", getattr(field, "eq", True))
        if is_ignored and any(field_names(type(part)) for _, part in objects(sent)):
            return  # it may refer back to its owner

        try:
            # A restored field is sent too: the constructor may read the clock or the host.
            boxed = box(self._attributes.get(name, self._untyped).dump(sent))
        except TypeError:
            if is_restored or is_ignored or not is_changed(sent, arrived):
                return
            raise Mismatch(
                f"{reprlib.repr(sent)} is not an argument of the constructor, and cannot be sent "
                "beside it; make it one, or use a cached_property",
                f".{name}",
            ) from None
        mark.setdefault("computed" if is_restored else "attributes", {})[name] = boxed

    @property
    def _runs_again(self) -> str:
        name = self._cls.__name__
        return f"the constructor of {name} runs again, and must leave its result as it is"

    def _schema(self, definitions: dict[str, Any]) -> dict[str, Any]:
        properties = {name: part.schema(definitions) for name, part in self._parts.items()}
        schema = {"title": self._cls.__name__, **object_schema(properties, self._required)}
        if self._extra:
            schema["additionalProperties"] = self._extra.schema(definitions)
        return schema


def convert_each(values: Mapping[str, Any], steps: Any) -> dict[str, Any]:
    """Return the values of an object, each converted by its function in `steps`."""
    converted: dict[str, Any] = {}
    name = ""
    has_marks = False
    try:
        for name, value in values.items():
            part = converted[name] = steps[name](value)
            if type(part) is Marked:
                has_marks = True
    except Mismatch as error:
        raise error.inside(f".{name}") from None
    return join_members(converted) if has_marks else converted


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
        union = f"{base} | {subclass}" if declared_fields(cls) else f"{subclass} | {base}"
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


def subclass_mark(cls: type, declared: type) -> Mark:
    """Return the mark of an instance of a subclass that `check_subclass` has accepted."""
    if name := subclasses.name_of(cls):
        return {"class": name}
    raise Mismatch(
        f"this {cls.__name__} would arrive as {declared.__name__}; "
        "define the class at the top level of a module"
    )


def subclass_in(mark: Mark, declared: Any) -> Any:
    """Return the class to construct for a mark: the declared one, or a subclass of it."""
    if "class" not in mark or "type" in mark:  # the latter is a subclass of `dict`
        return declared
    cls = subclasses.find(mark["class"])
    if cls is None:
        raise missing_class(mark["class"])
    return cls if issubclass(cls, declared) else declared


def _may_change(cls: Any) -> bool:
    """Return whether a value may differ from one that is constructed of its fields."""
    if not dataclasses.is_dataclass(cls):
        return hasattr(cls, "__attrs_attrs__")
    code = getattr(cls.__init__, "__code__", None)  # type: ignore[misc]
    is_generated = code is not None and code.co_filename == "<string>"
    has_own_code = hasattr(cls, "__post_init__") or not is_generated
    return has_own_code or not all(field.init for field in dataclasses.fields(cls))
