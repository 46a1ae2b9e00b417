"""Conditions and causes in words. Texts from inputs are quoted, short and printable."""

import json
import re
from collections.abc import Sequence
from typing import Any

from flowctl.base.text.formatting import clock_time, one_line, percent, plural
from flowctl.model.calls.causes import CallCondition, Cause, SampleSize

_ORDER = {"input": 0, "version": 1, "host": 2, "time": 3}
_WORD = re.compile(r"(?!(?:true|false|null)\Z)[^\W\d][\w.@/-]{0,59}")


def cause_text(cause: Cause, failed: SampleSize, successful: SampleSize) -> str:
    """Return a sentence such as `all 214 have country=CH; 2% of the others do`."""
    quantity = "all" if cause.failed == failed.compared else f"{cause.failed:,} of"
    sampled = " sampled" if failed.is_sample else ""
    calls = f"{quantity} {failed.compared:,}{sampled}"
    return _comparison(calls, cause, successful)


def uncounted_cause_text(cause: Cause, failed: SampleSize, successful: SampleSize) -> str:
    """Return a sentence such as `all have country=CH; 2% of the others do`.

    It is shown beside a newer count.
    """
    quantity = "all" if cause.failed == failed.compared else _share(cause.failed, failed.compared)
    return _comparison(f"{quantity} sampled" if failed.is_sample else quantity, cause, successful)


def _comparison(calls: str, cause: Cause, successful: SampleSize) -> str:
    verb = "do" if any(part.subject == "input" for part in cause.conditions) else "did"
    sampled = "sampled " if successful.is_sample else ""
    others = f"{_share(cause.successful, successful.compared)} of the {sampled}"
    return f"{calls} {conditions_text(cause.conditions)}; {others}others {verb}"


def _share(part: int, whole: int) -> str:
    if part == 0:
        return "none"
    return percent(part, whole) if 100 * part >= whole else f"{100 * part / whole:.1g}%"


def conditions_text(conditions: Sequence[CallCondition]) -> str:
    """Return what calls that meet all conditions do, such as `have country=CH and total > 100`."""
    ordered = sorted(
        conditions,
        key=lambda condition: (_ORDER[condition.subject], condition.field, "<" in condition.test),
    )
    parts = [_phrase(condition) for condition in ordered if condition.subject != "time"]
    if times := [condition for condition in ordered if condition.subject == "time"]:
        parts.append(("arrived", _period(times)))
    phrases = []
    before = ""
    for verb, rest in parts:
        phrases.append(rest if verb == before else f"{verb} {rest}")
        before = verb
    return " and ".join(phrases)


def _period(bounds: Sequence[CallCondition]) -> str:
    first, last = (clock_time(bound.value, "seconds") for bound in (bounds[0], bounds[-1]))
    if bounds[0].test != bounds[-1].test:
        between = f"between {first} and {last.removeprefix(first[:11])}"
        return f"at {first}" if first == last else between
    return f"{'since' if bounds[0].test == '>=' else 'until'} {first}"


def _phrase(condition: CallCondition) -> tuple[str, str]:
    test = condition.test
    value = condition.value
    if condition.subject != "input":
        names = " or ".join(map(_literal, value if test == "in" else [value]))
        return "ran", f"{'on host' if condition.subject == 'host' else 'with version'} {names}"
    if test == "same":
        return "have", f"the same input {value}".rstrip()

    name = "input" if condition.field == "." else one_line(condition.field, 100)
    name = f"input{name}" if name.startswith("[") else name
    if " " in test:
        part, test = test.split()
        name = f"{'len' if part == 'length' else part}({name})"

    if test in ("missing", "present"):
        return "have", f"{'no' if test == 'missing' else 'a field'} {name}"
    if test == "is":
        plain = {"null": f"{name}=null", "not recorded": "no recorded input"}
        return "have", plain.get(value, f"{name} as {value}")
    if test == "in":
        return "have", f"{name} in ({', '.join(map(_literal, value))})"
    return "have", f"{name}{test if test == '=' else f' {test} '}{_literal(value)}"


def _literal(value: Any) -> str:
    r"""Return a value so that its type is clear.

    >>> print(*map(_literal, ["CH", "7", 7, "true", True, "", "a\x1b"]))
    CH "7" 7 "true" true "" "a\u001b"
    """
    if isinstance(value, str) and _WORD.fullmatch(value) and value.isprintable():
        return value
    return one_line(json.dumps(value, ensure_ascii=not str(value).isprintable()))


def count_text(side: SampleSize, outcome: str) -> str:
    """Return the number of calls on record, such as `about 2,100,000 successful calls`."""
    if not side.is_estimate:
        return plural(side.total, f"{outcome} call")
    return f"about {plural(round(side.total, 2 - len(str(side.total))), f'{outcome} call')}"
