"""The filter language of tables, entered after `/` or with `--filter`.

Terms are separated by spaces, and a row must match all of them: `text` is a regular expression over
each cell (case-sensitive if it contains a capital), `!text` excludes matches, `~text` is a fuzzy
match, `key=value` and `key!=value` compare a column, a label or a path such as `labels.zone` (`*`
is a wildcard), `key>n` `<` `>=` `<=` compare numbers: `ready>1k`, `memory>200MiB`, `duration>1.5s`.
Quotes enclose a term with spaces. An invalid regular expression is searched literally, so that an
unfinished one does not hide all rows.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from fnmatch import translate
from typing import Any

from msgspec import Struct

from flowctl.model.networks.naming import nearest
from flowctl.model.synonyms import current, spellings
from flowctl.regex import lazy_compile
from flowctl.render.basics.columns import value_at
from flowctl.text.formatting import number_of

Test = Callable[[str, Mapping[str, Any]], bool]
"""Returns whether a row matches, given its text and its document."""

_WORD = lazy_compile(r'"([^"]*)"|(\S+)')
_COMPARISON = lazy_compile(r"([\w.-]+)(!=|>=|<=|=|>|<)(.*)", re.DOTALL)


class Filter(Struct, frozen=True):
    """A parsed filter."""

    text: str = ""
    tests: tuple[Test, ...] = ()
    note: str = ""
    """Warnings about the text, for the user."""

    def matches(self, text: str, document: Mapping[str, Any]) -> bool:
        """Return whether a row matches."""
        return all(test(text, document) for test in self.tests)


EVERYTHING = Filter()


def parse(text: str, keys: Sequence[str] = ()) -> Filter:
    """Read a filter; `keys` are those of the columns; any other key is a label.

    >>> parse("par").matches("parse running", {}), parse("!run").matches("parse running", {})
    (True, False)
    >>> parse("ready>1k", ["ready"]).matches("", {"ready": 1204})
    True
    """
    tests = []
    notes = []
    for match in _WORD.finditer(text.strip()):
        quoted, bare = match.groups()
        test, note = _contains(quoted) if bare is None else _test(bare, keys)
        tests.append(test)
        if note:
            notes.append(note)
    return Filter(text.strip(), tuple(tests), "; ".join(notes))


def _test(word: str, keys: Sequence[str]) -> tuple[Test, str]:
    """Return the test for one term of a filter, and a warning or an empty text."""
    if word.startswith("!") and len(word) > 1:
        inner, note = _test(word[1:], keys)
        return lambda text, document: not inner(text, document), note
    if word.startswith("~") and len(word) > 1:
        return _fuzzy(word[1:]), ""
    if compared := _COMPARISON.fullmatch(word):
        key, operator, value = compared.groups()
        test, note = _compare(_full(key, keys), operator, value)
        return test, note or _unknown_column_warning(key, operator, keys)
    return _contains(word)


def _contains(word: str) -> tuple[Test, str]:
    flags = re.MULTILINE | (re.IGNORECASE if word == word.lower() else re.NOFLAG)
    try:
        search = re.compile(word, flags).search
    except re.error as error:
        return _contains_plain(word, flags), f"{word}: {error.msg}, searched literally"
    return lambda text, _document: search(text) is not None, ""


def _contains_plain(word: str, flags: re.RegexFlag) -> Test:
    search = re.compile(re.escape(word), flags).search
    return lambda text, _document: search(text) is not None


def _fuzzy(word: str) -> Test:
    search = re.compile(".*?".join(map(re.escape, word)), re.IGNORECASE).search
    return lambda text, _document: search(text) is not None


def _full(key: str, keys: Sequence[str]) -> str:
    """Return the column for a key: an exact match, or the first that starts with it."""
    if (named := current(key, keys)) in keys:
        return named
    begun = [name for name in keys if name.startswith(key.lower())]
    meant = [name for name in _ALSO.get(key.lower(), ()) if name in keys]
    return next(iter([*begun, *meant]), key)


_ALSO = {"depth": ("ready", "waiting")}
"""Names of the same value in trees and graphs."""


def _unknown_column_warning(key: str, operator: str, keys: Sequence[str]) -> str:
    """Return a warning if a numeric comparison uses an unknown column; other keys may be labels."""
    if not keys or operator in ("=", "!=") or "." in key or _full(key, keys) in keys:
        return ""
    near = current(nearest(key, spellings(keys)), keys)
    return f"unknown column {key}" + (f' (did you mean "{near}"?)' if near else "")


def _compare(key: str, operator: str, value: str) -> tuple[Test, str]:
    if operator in ("=", "!="):
        matches = re.compile(translate(value.lower())).match
        should_match = operator == "="
        return lambda _text, document: _is_any(document, key, matches) is should_match, ""
    number = number_of(value)
    if number is None:
        note = f'invalid number "{value}"' if value else "a number is missing"
        return lambda _text, _document: True, f"{key}{operator}{value}: {note}"
    compare = _COMPARE[operator]
    return lambda _text, document: _ranks(value_at(document, key), number, compare), ""


_COMPARE: dict[str, Callable[[float, float], bool]] = {
    ">": lambda left, right: left > right,
    "<": lambda left, right: left < right,
    ">=": lambda left, right: left >= right,
    "<=": lambda left, right: left <= right,
}


def _ranks(value: object, number: float, compare: Callable[[float, float], bool]) -> bool:
    if isinstance(value, str):
        value = number_of(value)
    return isinstance(value, int | float) and compare(float(value), number)


def _is_any(document: Mapping[str, Any], key: str, matches: Callable[[str], Any]) -> bool:
    known = key in document or key.partition(".")[0] in document
    stored = value_at(document, key) if known else _label(document, key)
    values = stored if isinstance(stored, list) else [stored]
    return any(matches(_as_text(value)) is not None for value in values)


def _label(document: Mapping[str, Any], key: str) -> object:
    labels = document.get("labels")
    return labels.get(key, "") if isinstance(labels, Mapping) else ""


def _as_text(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return "" if value is None else str(value).lower()
