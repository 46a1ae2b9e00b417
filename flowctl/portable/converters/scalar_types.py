"""Converters for the types without parts: numbers, text, times, UUID, Decimal, Enum, Path."""

from __future__ import annotations

import base64
import enum
import math
import numbers
import re
import reprlib
import sys
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from pathlib import Path, PurePath
from typing import Any, NamedTuple

from flowctl.portable.converters.equal_changes import lost_of_time
from flowctl.portable.formats.file_copies import FileCopy, is_file_of_call
from flowctl.portable.formats.numpy_scalars import is_numpy
from flowctl.portable.formats.sender_warnings import warn_sender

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


def expected(name: str, value: object) -> Mismatch:
    """Return the error for a value that is not what `name` describes."""
    shown = "None" if value is None else f"{type(value).__name__} {reprlib.repr(value)}"
    return Mismatch(f"expected {name}, got {shown}")


def scalar(cls: type) -> Converter | None:
    """Return the converter of a class without parts; None for other classes."""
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


def real_class(cls: type) -> type:
    """Return the class that freezegun has replaced; an annotation may be evaluated meanwhile."""
    return cls.__bases__[0] if cls.__module__ == "freezegun.api" else cls


def choice(name: str, wire: list[tuple[Any, Any]]) -> Converter:
    """Return the converter of a fixed set of values; `wire` has each with its JSON value."""
    known = [written for _, written in wire]

    def pick(pairs: list[tuple[Any, Any]]) -> Callable[[Any], Any]:
        def convert(value: Any) -> Any:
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
                return numpy.array(inner.load(value)).astype(object).astype(widest)[()]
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
            return cls(inner.load(value))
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
        number = cls(str(value))
        if type(value) is float and len(number.normalize().as_tuple().digits) > sys.float_info.dig:
            warn_sender(
                f"a number with more than {sys.float_info.dig} digits may have been rounded before "
                'it became a Decimal; send it as text, such as "19.99"'
            )
        return number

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

    def write(value: Any) -> Any:
        if cls is time and value.tzinfo is not None and value.utcoffset() is None:
            raise Mismatch(
                f"a time has no offset in {value.tzinfo}, so it would arrive without its zone; "
                "send a datetime, or the name of the zone as another value"
            )
        _refuse_nanoseconds(value)
        if cls is real_class(datetime) and (warning := lost_of_time(value)):
            warn_sender(warning)
        return value.isoformat()

    form = f'a {cls.__name__} such as "{example}"'
    return _text(cls, write, read, form, {"format": format_})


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


def _int(value: Any) -> int:
    if type(value) is int:
        return value
    if isinstance(value, numbers.Integral) and not isinstance(value, bool):
        return int(value)
    raise expected("int", value)


def _load_int(value: Any) -> int:
    """Accept `3.0` as well, which JSON does not distinguish from `3`."""
    return int(value) if type(value) is float and value.is_integer() else _int(value)


def _float(value: Any) -> float:
    if type(value) is not float and (type(value) is bool or not isinstance(value, numbers.Real)):
        raise expected("float", value)
    try:
        if math.isfinite(value):
            return float(value)
    except OverflowError:
        pass
    raise expected("a finite number", value)


def _exact_float(value: Any) -> float:
    number = _float(value)
    if number != value:
        raise Mismatch(f"{value!r} would arrive as {number!r}; convert it with float()")
    return number


def _str(value: Any) -> str:
    if type(value) is str:
        return value
    if isinstance(value, str):
        return str.__str__(value)  # `str` of an enum is its name
    raise expected("str", value)


_PLAIN: dict[type, Converter] = {
    type(None): Converter("None", _none, _none, lambda _: {"type": "null"}),
    bool: Converter("bool", _bool, _bool, lambda _: {"type": "boolean"}),
    int: Converter("int", _int, _load_int, lambda _: {"type": "integer"}),
    float: Converter("float", _exact_float, _float, lambda _: {"type": "number"}),
    str: Converter("str", _str, _str, lambda _: {"type": "string"}),
    bytes: _bytes(bytes),
    bytearray: _bytes(bytearray),
    real_class(datetime): _iso(real_class(datetime), "2030-01-31T12:00:00+01:00", "date-time"),
    real_class(date): _iso(real_class(date), "2030-01-31", "date"),
    time: _iso(time, "12:00:00", "time"),
    timedelta: _text(
        timedelta,
        _write_duration,
        _read_duration,
        'seconds, or a duration such as "PT1H30M"',
        {"format": "duration"},
        reads=(int, float),
    ),
}
