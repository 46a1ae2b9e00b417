"""The terms of a filter that the database applies: `tag=order=4711` and `ran-by=shop/price@7`."""

import re
from typing import NamedTuple

from flowctl.model.calls.call_queries import CallFilter
from flowctl.services.control import Control
from flowctl.services.records.call_selectors import selecting

_TERM = re.compile(r'(?<!\S)(?:"(tag|ran-by)=([^"]*)"|(tag|ran-by)=("[^"]*"|\S*))')


class Selectors(NamedTuple):
    """The tags and the version that a user has entered."""

    tags: tuple[str, ...] = ()
    ran_by: str = ""

    def applied(self, control: Control, base: CallFilter) -> CallFilter:
        """Return a filter of calls that also requires these."""
        return selecting(control, base, *self)

    def options(self) -> list[str]:
        """Return them as options of a command."""
        return [word for key, value in self._keys_and_values() for word in (f"--{key}", value)]

    def terms(self) -> str:
        """Return them as the text of a filter."""
        terms = map("=".join, self._keys_and_values())
        return " ".join(f'"{term}"' if " " in term else term for term in terms)

    def _keys_and_values(self) -> list[tuple[str, str]]:
        pairs = [("tag", tag) for tag in self.tags]
        pairs.append(("ran-by", self.ran_by))
        return [(key, value) for key, value in pairs if value]


def split_selectors(text: str) -> tuple[Selectors, str]:
    """Return the selectors in a filter, without unfinished ones, and its other terms.

    >>> split_selectors('failed tag=order=4711 "tag=Ann Lee" ran-by=price@')
    (Selectors(tags=('order=4711', 'Ann Lee'), ran_by=''), 'failed')
    >>> split_selectors('tag="name=Ann Lee"')[0].tags
    ('name=Ann Lee',)
    """
    terms = [
        (quoted_key or key, quoted_value or value.strip('"'))
        for quoted_key, quoted_value, key, value in _TERM.findall(text)
    ]
    tags = tuple(value for key, value in terms if key == "tag" and value)
    versions = [value for key, value in terms if key != "tag" and re.search(r"@\d+$", value)]
    return Selectors(tags, versions[-1] if versions else ""), _TERM.sub("", text).strip()


def ignored_selectors(text: str) -> list[str]:
    """Return the selectors in a filter that are unfinished, or replaced by a later one.

    >>> ignored_selectors("tag= tag=7 ran-by=price ran-by=price@1 ran-by=price@2")
    ['tag=', 'ran-by=price', 'ran-by=price@1']
    """
    ran_by = split_selectors(text)[0].ran_by

    def is_applied(term: str) -> bool:
        alone = split_selectors(term)[0]
        return any(alone) and alone.ran_by in ("", ran_by)

    return [match[0] for match in _TERM.finditer(text) if not is_applied(match[0])]
