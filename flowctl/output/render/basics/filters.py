"""The filter language of tables, entered after `/` or with `--filter`.

Terms are separated by spaces, and a row must match all of them: `text` is a regular expression over
each cell (case-sensitive if it contains a capital), `!text` excludes matches, `~text` is a fuzzy
match, `key=value` and `key!=value` compare a column, a label or a path such as `labels.zone` (`*`
is a wildcard), `key>n` `<` `>=` `<=` compare numbers: `ready>1k`, `memory>200MiB`, `duration>1.5s`.
Quotes enclose a term with spaces. An invalid regular expression is searched literally, so that an
unfinished one does not hide all rows. A term that the listing cannot apply matches no row.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from fnmatch import translate
from typing import Any

from msgspec import Struct

from flowctl.base.text.formatting import number_of
from flowctl.errors import InvalidInput
from flowctl.output.render.basics.columns import value_at
from flowctl.output.render.basics.filter_keys import FilterKeys, texts_at

Test = Callable[[str, Mapping[str, Any]], bool]
"""Returns whether a row matches, given its text and its document."""

_WORD = re.compile(r'"([^"]*)"|(\S+)')
_COMPARISON = re.compile(r"([\w.-]+)(!=|>=|<=|=|>|<)(.*)", re.DOTALL)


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


def parse(
    text: str, keys: Sequence[str] = (), kind: str = "", documents: Sequence[Mapping[str, Any]] = ()
) -> Filter:
    """Read a filter for a listing; `keys` are those of the columns; any other key is a label.

    >>> parse("par").matches("parse running", {}), parse("!run").matches("parse running", {})
    (True, False)
    >>> parse("ready>1k", ["ready"]).matches("", {"ready": 1204})
    True
    """
    known = FilterKeys(keys, kind, documents)
    tests = []
    notes = []
    for match in _WORD.finditer(text.strip()):
        quoted, bare = match.groups()
        try:
            test, note = _contains(quoted) if bare is None else _test(bare, known)
        except InvalidInput as error:
            return Filter(text.strip(), (lambda _text, _document: False,), error.message)
        tests.append(test)
        if note:
            notes.append(note)
    return Filter(text.strip(), tuple(tests), "; ".join(notes))


def _test(word: str, keys: FilterKeys, *, is_negated: bool = False) -> tuple[Test, str]:
    """Return the test for one term of a filter, and a warning or an empty text."""
    if word.startswith("!") and len(word) > 1:
        inner, note = _test(word[1:], keys, is_negated=not is_negated)
        return lambda text, document: not inner(text, document), note
    if word.startswith("~") and len(word) > 1:
        return _fuzzy(word[1:]), ""
    if compared := _COMPARISON.fullmatch(word):
        key, operator, value = compared.groups()
        if operator in _COMPARE:
            return _compare(keys, key, operator, value)
        should_match = operator == "="
        keys.check_text(key, excludes=should_match is is_negated)
        return _equals(keys, key, value, should_match=should_match), ""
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


def _equals(keys: FilterKeys, key: str, value: str, *, should_match: bool) -> Test:
    column = keys.column(key)
    patterns = keys.patterns(column, value.lower())
    matches = re.compile("|".join(map(translate, patterns))).match

    def test(_text: str, document: Mapping[str, Any]) -> bool:
        return any(map(matches, texts_at(document, key, column))) is should_match

    return test


def _compare(keys: FilterKeys, key: str, operator: str, value: str) -> tuple[Test, str]:
    column = keys.column(key)
    if not value:
        return lambda _text, _document: True, f"{column}{operator}: a number is missing"
    number = number_of(value)
    if number is None:
        raise InvalidInput(f'{column}{operator}{value}: invalid number "{value}"')
    keys.check_number(key)
    compare = _COMPARE[operator]
    return lambda _text, document: _ranks(value_at(document, column), number, compare), ""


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
