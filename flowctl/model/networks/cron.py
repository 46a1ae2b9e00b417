"""Forms of cron expressions that other schedulers accept, rewritten to those of Debian's cron."""

import re

NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_WEEKDAYS = ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT")
_DAY = 3
_MONTH = 4
_WEEKDAY = 5
_CYCLES = (range(60), range(60), range(24), range(1, 32), range(1, 13), range(7))
"""The values of each field, from seconds to weekdays."""
_RANGE = re.compile(r"(\w{1,3})-(\w{1,3})(?:/(0?[1-9]\d?))?", re.ASCII)


def standard_cron(expression: str) -> str:
    """Return an expression without nicknames, `?`, `+` and backward ranges.

    Invalid parts are unchanged.

    >>> standard_cron("@daily"), standard_cron("0 22-2/2 ? * FRI-MON")
    ('0 0 * * *', '0 22,0,2 * * 5,6,0,1')
    """
    fields = NICKNAMES.get(expression.strip().lower(), expression).split()
    if len(fields) not in {5, 6}:
        return expression
    first = len(_CYCLES) - len(fields)
    return " ".join(_field(text, position) for position, text in enumerate(fields, first))


def needs_both_days(expression: str) -> bool:
    """Return whether `+` before the weekday requires it and the day to match, rather than either.

    >>> needs_both_days("0 6 1-7 * +MON"), standard_cron("0 6 1-7 * +MON")
    (True, '0 6 1-7 * MON')
    """
    return any(field.startswith("+") for field in expression.split()[-1:])


def _field(text: str, position: int) -> str:
    if position == _WEEKDAY and text != "+":
        text = text.removeprefix("+")
    if text == "?" and position in {_DAY, _WEEKDAY}:
        return "*"
    return ",".join(_term(term, position) for term in text.split(","))


def _term(term: str, position: int) -> str:
    """Return a backward range as the list of its values, and any other term unchanged."""
    match = _RANGE.fullmatch(term)
    if match is None:
        return term
    start = _number(match[1], position)
    end = _number(match[2], position)
    if start is None or end is None or start <= end:
        return term
    cycle = _CYCLES[position]
    values = [*range(start, cycle.stop), *range(cycle.start, end + 1)]
    return ",".join(map(str, values[:: int(match[3] or 1)]))


def _number(word: str, position: int) -> int | None:
    cycle = _CYCLES[position]
    names = {_MONTH: _MONTHS, _WEEKDAY: _WEEKDAYS}.get(position, ())
    if word.upper() in names:
        return cycle[names.index(word.upper())]
    is_sunday = position == _WEEKDAY and word == "7"
    return int(word) if is_sunday or (word.isdecimal() and int(word) in cycle) else None
