"""Formats numbers, sizes, times and names as short texts, and reads numbers with units. Pure."""

import re
from collections.abc import Sequence
from datetime import UTC, datetime

lazy from flowctl.base.text.terminal_text import without_sequences

NOTHING = "-"
"""The text of an empty cell."""

_SIZES = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")
_COUNTS = ("", "k", "M", "G", "T")


def count(number: float) -> str:
    """Return a number in at most five characters.

    >>> count(999), count(1204), count(2_500_000)
    ('999', '1.2k', '2.5M')
    """
    value, unit = _scale_to_unit(number, 1000, _COUNTS)
    return f"{_digits(value)}{unit}"


def size(number: float) -> str:
    """Return a number of bytes.

    >>> size(512), size(1536), size(3 * 1024**3)
    ('512 B', '1.5 KiB', '3 GiB')
    """
    value, unit = _scale_to_unit(number, 1024, _SIZES)
    return f"{_digits(value)} {unit}"


def duration(seconds: float | None) -> str:
    """Return a duration in its two largest units; only zero is shown as zero.

    >>> duration(0.00002), duration(0.0042), duration(1.25), duration(250), duration(90_000)
    ('0.1ms', '4.2ms', '1.2s', '4m10s', '1d1h')
    """
    if seconds is None:
        return NOTHING
    if seconds < 1:
        return f"{_digits(0.1 if 0 < seconds < 1e-4 else seconds * 1000)}ms"
    if seconds < 60:
        return f"{_digits(seconds)}s"
    return _units(int(seconds + 0.5))


def age(moment: datetime | None, now: datetime) -> str:
    """Return how long ago a moment was; a future moment as `in 5s`."""
    if moment is None:
        return NOTHING
    seconds = (now - moment).total_seconds()
    if seconds < -1:
        return f"in {duration(-seconds)}"
    return duration(float(int(seconds))) if seconds >= 1 else "0s"


def clock_time(moment: datetime | None, timespec: str = "milliseconds") -> str:
    """Return a moment in local time, as `--since` and other options read it.

    `timespec` is that of `datetime.isoformat`. Times in the hour that is repeated at the end of
    daylight-saving time include their offset.
    """
    if moment is None:
        return NOTHING
    there = moment.astimezone()
    bare = there.replace(tzinfo=None, fold=0)
    shown = bare.isoformat(" ", timespec)
    is_repeated = bare.astimezone(UTC) != bare.replace(fold=1).astimezone(UTC)
    return shown + there.isoformat()[len(bare.isoformat()) :] if is_repeated else shown


def time_of_day(moment: datetime, now: datetime) -> str:
    """Return the local time of a moment to the second.

    For another day, it has the date and no seconds.
    """
    shown = clock_time(moment, "seconds")
    if moment.astimezone().date() == now.astimezone().date():
        return shown[11:]
    return shown[5:16] + shown[19:]


def percent(part: float, whole: float) -> str:
    """Return a share of a whole.

    >>> percent(1, 3), percent(1, 0)
    ('33%', '-')
    """
    return f"{100 * part / whole:.0f}%" if whole else NOTHING


def one_line(text: str, limit: int = 60) -> str:
    """Return the first line that is not empty, cut with an ellipsis.

    >>> one_line("  a sentence\\n and more", 8)
    'a sente…'
    """
    line = next((line.strip() for line in text.splitlines() if line.strip()), "")
    return line if len(line) <= limit else line[: limit - 1] + "…"


def without_address(text: str) -> str:
    """Return a text without its URL, for messages on narrow screens.

    >>> without_address("not done: postgresql://h/flow: Connection refused")
    'not done: Connection refused'
    """
    return re.sub(_URL, "", text)


_URL = r"\b\w+://\S+\s+"


def plain(value: object) -> str:
    """Return a value as a cell: a dash for nothing, words for booleans, commas between items."""
    if value is None or value == "" or value == () or value == [] or value == {}:
        return NOTHING
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, dict):
        return ",".join(f"{key}={item}" for key, item in value.items())
    if isinstance(value, list | tuple):
        return ",".join(str(item) for item in value)
    return str(value)


def printable(text: str) -> str:
    r"""Return one line of text without terminal control sequences.

    Colours, titles and links are left out; other control characters become a dot.

    >>> printable("\x1b[31mfull\x1b[0m\tdisk\x07")
    'full    disk·'
    """
    if text.isprintable():
        return text
    text = without_sequences(text).expandtabs().translate(_SPACES)
    return "".join(char if char.isprintable() else "·" for char in text)


def harmless(text: str) -> str:
    r"""Return multi-line text without terminal control sequences; tabs are kept.

    >>> harmless("a\x1b[2J\tb\nc\r")
    'a\tb\nc·'
    """
    return text if text.isprintable() else _CONTROLS.sub("·", without_sequences(text))


_SPACES = dict.fromkeys(map(ord, "\u00a0\u2007\u2009\u202f\u3000"), " ")
_CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069]")
"""Characters that move the cursor or change the writing direction."""


def plural(number: int, noun: str) -> str:
    """Return a number with its noun.

    >>> plural(1, "call"), plural(2, "reply")
    ('1 call', '2 replies')
    """
    if number == 1:
        return f"{number:,} {noun}"
    ending = noun[:-1] + "ies" if noun.endswith("y") and noun[-2:-1] not in "aeiou" else noun + "s"
    return f"{number:,} {ending}"


def first_of(names: Sequence[str], most: int = 3) -> str:
    """Return the first names and the number of the others, for a sentence.

    >>> first_of(["a", "b"]), first_of(["a", "b", "c", "d", "e"])
    ('a, b', 'a, b, c and 2 more')
    """
    more = f" and {len(names) - most} more" if len(names) > most else ""
    return ", ".join(names[:most]) + more


def with_article(noun: str) -> str:
    """Return a noun with its article.

    >>> with_article("queue"), with_article("agent")
    ('a queue', 'an agent')
    """
    return f"{'an' if noun[:1] in 'aeio' else 'a'} {noun}"


def number_of(text: str) -> float | None:
    """Return the value of a number with an optional unit; None if it is invalid.

    >>> number_of("1.2k"), number_of("30s"), number_of("2GiB"), number_of("many")
    (1200.0, 30.0, 2147483648.0, None)
    """
    match = re.fullmatch(_NUMBER, text.strip())
    if not match or match[2] not in _UNITS:
        return None
    return float(match[1]) * _UNITS[match[2]]


_NUMBER = r"([-+]?\d+(?:\.\d+)?)\s*([A-Za-zµ%]*)"
_UNITS = {
    "": 1.0,
    "%": 1.0,
    "k": 1e3,
    "m": 60.0,
    "M": 1e6,
    "G": 1e9,
    "T": 1e12,
    "B": 1.0,
    "KiB": 2.0**10,
    "MiB": 2.0**20,
    "GiB": 2.0**30,
    "TiB": 2.0**40,
    "ms": 1e-3,
    "s": 1.0,
    "h": 3600.0,
    "d": 86400.0,
}


def _scale_to_unit(number: float, step: int, units: tuple[str, ...]) -> tuple[float, str]:
    value = float(number)
    for unit in units[:-1]:
        if abs(value) < step - 0.5:
            return value, unit
        value /= step
    return value, units[-1]


def _digits(value: float) -> str:
    text = f"{value:.1f}" if abs(value) < 99.95 else f"{value:.0f}"
    return text.removesuffix(".0")


def _units(seconds: int) -> str:
    units = (("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1))
    parts = []
    for unit, length in units:
        amount, seconds = divmod(seconds, length)
        parts.append((amount, unit))
    first = next(index for index, (amount, _) in enumerate(parts) if amount)
    return "".join(f"{amount}{unit}" for amount, unit in parts[first : first + 2] if amount)
