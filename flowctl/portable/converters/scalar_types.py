"""Converters for the types without parts: numbers, text, times, UUID, Decimal, Enum, Path."""

from __future__ import annotations

# A plain send needs none of these. Python 3.11 ignores the list.
__lazy_modules__ = [
    "flowctl.portable.converters.time_zones",
    "flowctl.portable.formats",
]

import base64
import enum
import math
import numbers
import re
import reprlib
import sys
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from functools import partial
from pathlib import Path, PurePath
from typing import Any, NamedTuple

from flowctl.portable.converters.time_zones import in_zone, zone_mark
from flowctl.portable.formats import subclasses
from flowctl.portable.formats.file_copies import FileCopy, is_file_of_call
from flowctl.portable.formats.frozen_time import real_class
from flowctl.portable.formats.numpy_scalars import is_numpy
from flowctl.portable.formats.type_marks import Mark, Marked, marked
from flowctl.portable.formats.written_numbers import digits_of

_NUMBER = r"(?:(\d+(?:\.\d+)?){})?"
_DURATION = "(-?)P(?=.)" + "{}{}(?:T(?=.){}{}{})?".format(*map(_NUMBER.format, "WDHMS"))
_SECONDS = (604800, 86400, 3600, 60, 1)
"""The units of the groups of `_DURATION`."""


class Mismatch(TypeError):
    """A value does not have the type that its annotation declares."""

    def __init__(self, reason: str, path: str = "") -> None:
        super().__init__(reason)
        self.reason = reason
        self.path = path
        """The place of the value, such as `order.items[2].price`."""

    def __str__(self) -> str:
        return f"{self.path.lstrip('.')}: {self.reason}" if self.path else self.reason

    def inside(self, step: str) -> Mismatch:
        """Return this error, with a step such as `.items` or `[2]` before its path."""
        self.path = step + self.path
        return self


class Converter(NamedTuple):
    """Checks and converts the values of one type; both directions raise `Mismatch`."""

    name: str
    dump: Callable[[Any], Any]
    """From Python to JSON values."""
    load: Callable[[Any], Any]
    """From JSON values to Python."""
    schema: Callable[[dict[str, Any]], dict[str, Any]]
    """Returns the JSON Schema, and adds what that refers to to the given `$defs`."""
    unchanged: frozenset[type] = frozenset()
    """The classes whose values both directions return as they are; collections skip them."""
    dump_all: Callable[[list[Any]], list[Any]] | None = None
    """Does the same as `dump` for many values at once (`columns.py`); replace both together."""
    load_all: Callable[[list[Any]], list[Any]] | None = None
    """The same for `load`."""


def expected(name: str, value: object) -> Mismatch:
    """Return the error for a value that is not what `name` describes."""
    value = _bare(value)
    shown = "None" if value is None else f"{type(value).__name__} {reprlib.repr(value)}"
    return Mismatch(f"expected {name}, got {shown}")


def missing_class(name: str) -> Mismatch:
    """Return the error for a value whose class the receiver has not imported."""
    module, _, cls = name.partition(":")
    return Mismatch(f"the value is a {cls}, which is unknown here; import the module {module}")


def _bare(value: Any) -> Any:
    return value.value if type(value) is Marked else value


def _with_class(plain: Any, value: Any) -> Any:
    """Return the JSON of an instance of a subclass.

    If the class cannot be sent, the value is converted to the annotated type.
    """
    # A time of pandas or pendulum has attributes, which its constructor sets again.
    name = (
        subclasses.name_for(value)
        if isinstance(value, type(plain))
        else subclasses.name_of(type(value))
    )
    return marked(plain, {"class": name}) if name else plain


def as_subclass(plain: Any, mark: Mark) -> Any:
    """Return a text or number as the subclass of its mark; as it is if this process lacks that."""
    cls = subclasses.find(mark.get("class", ""))
    if cls is None or cls is bool or not issubclass(cls, type(plain)):
        return plain
    try:
        return subclasses.instance(cls, type(plain), plain)
    except (TypeError, ValueError):  # an enum of other code
        raise expected(cls.__name__, plain) from None


def scalar(cls: type) -> Converter | None:
    """Return the converter of a class without parts; None for other classes."""
    single = _scalar(cls)
    return single and with_columns(single)


def with_columns(single: Converter) -> Converter:
    """Return a converter of values without parts that also converts columns of these."""

    def convert_all(convert: Callable[[Any], Any], values: list[Any]) -> list[Any]:
        are_floats = single is _PLAIN[float] and {float}.issuperset(map(type, values))
        if are_floats and all(map(math.isfinite, values)):
            return values
        return list(map(convert, values))

    return single._replace(
        dump_all=partial(convert_all, single.dump), load_all=partial(convert_all, single.load)
    )


def _scalar(cls: type) -> Converter | None:
    if plain := _PLAIN.get(real_class(cls)):
        return plain
    if issubclass(cls, enum.Enum):
        return _enum(cls)
    if issubclass(cls, PurePath):
        return _file_copy(cls) if issubclass(cls, FileCopy) else _path(cls)
    if cls.__module__ == "numpy":
        return _numpy(cls)
    place = cls.__module__, cls.__name__  # `uuid` and `decimal` take time to load
    if place == ("uuid", "UUID"):
        return _text(cls, str, cls, "a UUID", {"format": "uuid"})
    return _decimal(cls) if place == ("decimal", "Decimal") else None


def choice(name: str, wire: list[tuple[Any, Any]]) -> Converter:
    """Return the converter of a fixed set of values; `wire` has each with its JSON value."""
    known = [written for _, written in wire]

    def pick(pairs: list[tuple[Any, Any]]) -> Callable[[Any], Any]:
        def convert(value: Any) -> Any:
            value = _bare(value)
            for given, converted in pairs:
                if type(value) is type(given) and value == given:
                    return converted
            raise expected("one of " + ", ".join(repr(given) for given, _ in pairs), value)

        return convert

    write = pick(wire)
    load = pick([(written, value) for value, written in wire])

    def dump(value: Any) -> Any:
        written = write(value)
        if type(load(written)) is not type(value):
            raise Mismatch(f"{value!r} would arrive as {load(written)!r}, whose JSON is the same")
        return written

    return Converter(name, dump, load, lambda _: {"enum": known})


def _enum(cls: Any) -> Converter:
    if issubclass(cls, enum.Flag):
        return _wrapped(cls, _PLAIN[int], lambda flag: flag.value)
    is_plain = all(isinstance(member.value, (str, int)) for member in cls)
    return choice(
        cls.__name__, [(member, member.value if is_plain else member.name) for member in cls]
    )


def _numpy(cls: Any) -> Converter | None:
    numpy = sys.modules["numpy"]
    kinds = (numpy.bool_, bool), (numpy.integer, int), (numpy.floating, float), (numpy.str_, str)
    plain = next((plain for base, plain in kinds if issubclass(cls, base)), None)
    if plain is None or issubclass(cls, numpy.timedelta64):
        return None
    widest = {numpy.integer: numpy.int64, numpy.floating: numpy.float64}.get(cls, cls)

    def load(value: Any) -> Any:
        try:
            with numpy.errstate(over="raise"):
                return numpy.array(inner.load(_bare(value))).astype(object).astype(widest)[()]
        except ArithmeticError:
            raise expected(f"a value that fits in {cls.__name__}", value) from None

    inner = _PLAIN[plain]
    return Converter(cls.__name__, lambda value: load(value).item(), load, inner.schema)


def _wrapped(cls: Any, inner: Converter, unwrap: Callable[[Any], Any]) -> Converter:
    def dump(value: Any) -> Any:
        if not isinstance(value, cls):
            raise expected(cls.__name__, value)
        return unwrap(value)

    def load(value: Any) -> Any:
        try:
            return cls(inner.load(_bare(value)))
        except ValueError:
            raise expected(cls.__name__, value) from None

    return Converter(cls.__name__, dump, load, inner.schema)


def _text(
    cls: type,
    write: Callable[[Any], Any],
    read: Callable[[Any], Any],
    form: str,
    schema: dict[str, Any],
    *,
    accepts: Any = None,
    reads: Any = (),
) -> Converter:
    """Return the converter of a class that is text in JSON.

    `reads` are other types that `read` takes.
    """

    def dump(value: Any) -> Any:
        is_cut = cls is real_class(date) and isinstance(value, datetime)
        if is_cut or not isinstance(value, accepts or cls):
            raise expected(cls.__name__, value)
        return write(value)

    def load(value: Any) -> Any:
        value = _bare(value)
        try:
            if type(value) is str or type(value) in reads:
                return read(value)
        except (ValueError, ArithmeticError):
            pass
        raise expected(form, value)

    types = ["string", "number"] if float in reads else "string"
    return Converter(cls.__name__, dump, load, lambda _: {"type": types, **schema})


def _path(cls: type) -> Converter:
    """Return the converter of the name of a file."""

    def write(path: PurePath) -> Any:
        if is_file_of_call(path):
            return FileCopy(path)
        if isinstance(path, FileCopy):
            raise Mismatch(
                f"the annotation {cls.__name__} would send only the name of this FileCopy; "
                "annotate it as FileCopy, or send Path(path)"
            )

        # Tasks run on Linux, where a backslash is part of a name.
        return path.as_posix() if isinstance(path, Path) else str(path)

    return _text(cls, write, cls, "a path", {}, accepts=PurePath, reads=(type(Path()), FileCopy))


def _file_copy(cls: type) -> Converter:
    def convert(value: Any) -> Any:
        if not isinstance(value, Path):
            raise expected("the path of a file, such as FileCopy(name)", value)
        return cls(value)

    return Converter(cls.__name__, convert, convert, lambda _: {"description": "file"})


def _decimal(cls: type) -> Converter:
    def read(value: Any) -> Any:
        return cls(digits_of(value) if type(value) is float else value)

    form = 'a decimal number such as "19.99"'
    schema = {"format": "decimal", "examples": ["19.99"]}
    return _text(cls, str, read, form, schema, reads=(int, float))


def _iso(cls: Any, example: str, format_: str) -> Converter:
    def read(text: str) -> Any:
        if cls is real_class(datetime) and ":" not in text:  # else a date would pass as midnight
            raise ValueError(text)
        if cls is time and text.removeprefix("T").startswith("24"):  # Python would read 00:00
            raise ValueError(text)
        return cls.fromisoformat(text)

    def load(value: Any) -> Any:
        moment = as_text.load(value)
        return _marked_time(moment, value.mark) if type(value) is Marked else moment

    form = f'a {cls.__name__} such as "{example}"'
    as_text = _text(cls, partial(_write_time, cls), read, form, {"format": format_})
    return as_text._replace(load=load)


def _write_time(cls: type, value: Any) -> Any:
    text = value.isoformat()
    if type(value) is not cls and real_class(type(value)) is not cls:
        _refuse_nanoseconds(value)
        text = _with_class(text, value)
    try:
        return marked(text, zone_mark(value)) if hasattr(value, "tzinfo") else text
    except ValueError as error:
        raise Mismatch(str(error)) from None


def _marked_time(moment: Any, mark: Mark) -> Any:
    try:
        return _as_time_class(in_zone(moment, mark) if hasattr(moment, "tzinfo") else moment, mark)
    except ValueError as error:
        raise Mismatch(str(error)) from None


def _as_time_class(moment: Any, mark: Mark) -> Any:
    """Return a time as the subclass of its mark, such as a `Timestamp` of pandas."""
    cls = subclasses.find(mark.get("class", ""))
    if cls is None or not issubclass(cls, real_class(type(moment))):
        return moment
    if cls.__module__.startswith("pandas"):
        return cls(moment)
    if isinstance(moment, timedelta):
        return cls(days=moment.days, seconds=moment.seconds, microseconds=moment.microseconds)

    names = ("year", "month", "day", "hour", "minute", "second", "microsecond", "tzinfo", "fold")
    return cls(**{name: getattr(moment, name) for name in names if hasattr(moment, name)})


def _duration() -> Converter:
    def write(value: Any) -> Any:
        text = _write_duration(value)
        return text if type(value) is timedelta else _with_class(text, value)

    def load(value: Any) -> Any:
        span = as_text.load(value)
        return _as_time_class(span, value.mark) if type(value) is Marked else span

    form = 'seconds, or a duration such as "PT1H30M"'
    schema = {"format": "duration"}
    as_text = _text(timedelta, write, _read_duration, form, schema, reads=(int, float))
    return as_text._replace(load=load)


def _refuse_nanoseconds(value: Any) -> None:
    """Refuse the times and durations of pandas that those of Python cannot hold."""
    if type(value).__name__ == "NaTType":
        raise Mismatch("NaT is not a time; send None")
    if getattr(value, "nanosecond", 0) or getattr(value, "nanoseconds", 0):
        raise Mismatch(f'{value} would lose its nanoseconds; use round("us")')


def _write_duration(value: timedelta) -> str:
    """Return a duration as in ISO 8601.

    >>> _write_duration(timedelta(days=1, seconds=1.5)), _write_duration(-timedelta(minutes=2))
    ('P1DT1.5S', '-PT120S')
    """
    _refuse_nanoseconds(value)
    size = abs(value)
    seconds = f"{size.seconds}.{size.microseconds:06}".rstrip("0").rstrip(".")
    sign = "-" if value.days < 0 else ""
    days = f"{size.days}D" if size.days else ""
    return f"{sign}P{days}T{seconds}S"


def _read_duration(value: Any) -> timedelta:
    if not isinstance(value, str):
        return timedelta(seconds=value)
    match = re.fullmatch(_DURATION, value)
    if not match:
        raise ValueError(value)
    sign, *parts = match.groups()
    spans = (
        timedelta(seconds=float(part or 0) * unit)
        for part, unit in zip(parts, _SECONDS, strict=False)
    )
    return sum(spans, timedelta()) * (-1 if sign else 1)


def _bytes(cls: type) -> Converter:
    def read(value: Any) -> Any:
        return cls(base64.b64decode(value, validate=True) if isinstance(value, str) else value)

    def write(value: Any) -> str:
        return base64.b64encode(value).decode()

    accepts = (bytes, bytearray, memoryview)
    schema = {"contentEncoding": "base64"}
    return _text(cls, write, read, "bytes as base64", schema, accepts=accepts, reads=(bytes,))


def _none(value: Any) -> None:
    if value is not None:
        raise expected("None", value)


def _bool(value: Any) -> bool:
    if type(value) is bool or (is_numpy(value) and value.dtype.kind == "b"):
        return bool(value)
    raise expected("bool", value)


def _int(value: Any) -> Any:
    if type(value) is int:
        return value
    if isinstance(value, numbers.Integral) and not isinstance(value, bool):
        return _with_class(int(value), value) if int in type(value).__mro__ else int(value)
    raise expected("int", value)


def _load_int(value: Any) -> Any:
    """Accept `3.0` as well, which JSON does not distinguish from `3`, unless it may be rounded."""
    if type(value) is int:
        return value
    if type(value) is Marked:
        return as_subclass(_load_int(value.value), value.mark)
    is_whole = type(value) is float and value.is_integer() and abs(value) < 2**53
    return int(value) if is_whole else _bare(_int(value))


def _load_float(value: Any) -> Any:
    if type(value) is float and math.isfinite(value):
        return value
    if type(value) is Marked:
        return as_subclass(_float(value.value), value.mark)
    return _float(value)


def _float(value: Any) -> float:
    if type(value) is not float and (type(value) is bool or not isinstance(value, numbers.Real)):
        raise expected("float", value)
    try:
        if math.isfinite(value):
            return float(value)
    except OverflowError:
        pass
    raise expected("a finite number", value)


def _exact_float(value: Any) -> Any:
    if type(value) is float and math.isfinite(value):
        return value
    number = _float(value)
    if number != value:
        raise Mismatch(f"{value!r} would arrive as {number!r}; convert it with float()")
    return _with_class(number, value) if isinstance(value, float) else number


def _str(value: Any) -> Any:
    if type(value) is str:
        return value
    if isinstance(value, str):
        return _with_class(str.__str__(value), value)  # `str` of an enum is its name
    raise expected("str", value)


def _load_str(value: Any) -> Any:
    if type(value) is str:
        return value
    if type(value) is Marked:
        return as_subclass(_load_str(value.value), value.mark)
    return _bare(_str(value))


_PLAIN: dict[type, Converter] = {
    type(None): Converter("None", _none, _none, lambda _: {"type": "null"}),
    bool: Converter(
        "bool", _bool, lambda value: _bool(_bare(value)), lambda _: {"type": "boolean"}
    ),
    int: Converter("int", _int, _load_int, lambda _: {"type": "integer"}, frozenset({int})),
    float: Converter("float", _exact_float, _load_float, lambda _: {"type": "number"}),
    str: Converter("str", _str, _load_str, lambda _: {"type": "string"}, frozenset({str})),
    bytes: _bytes(bytes),
    bytearray: _bytes(bytearray),
    real_class(datetime): _iso(real_class(datetime), "2030-01-31T12:00:00+01:00", "date-time"),
    real_class(date): _iso(real_class(date), "2030-01-31", "date"),
    time: _iso(time, "12:00:00", "time"),
    timedelta: _duration(),
}
