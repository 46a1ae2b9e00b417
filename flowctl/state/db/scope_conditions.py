"""The parts of the SQL conditions by which a store reads only some networks, on both databases."""

from collections.abc import Iterable
from itertools import filterfalse
from typing import NamedTuple

from flowctl.base.text.environments import is_pattern
from flowctl.model.addresses import name_in_prefix
from flowctl.model.networks.name_history import Span
from flowctl.state.db.environments import MARKED_NAMES
from flowctl.state.db.fields import micros

IS_NOT_OF_DELETED = (
    "NOT EXISTS (SELECT 1 FROM deleted_network AS deleted"
    " WHERE deleted.name = network AND at > deleted.since AND at <= deleted.until)"
)
"""The condition that a record is not that of a deleted network whose name is in use again."""


class Reader(NamedTuple):
    """Whoever reads only some networks."""

    networks: tuple[str, ...]
    """Names, or patterns of copies."""
    spans: tuple[Span, ...]
    """The names that these networks have had, each with its period."""
    is_sqlite: bool
    hides_logins: bool = True

    def table(self, name: str) -> str:
        """Return the SQL name of a whole table."""
        # Inside of its own definition, SQLite reads an unqualified name as that of the expression.
        return f'main."{name}"' if self.is_sqlite else f'"{name}"'

    def has_network(self, column: str = "network") -> str:
        """Return the condition that a column has the name of one of the networks."""
        names = [name for name in self.networks if not is_pattern(name)]
        tests = [f"{column} IN ({_quoted(names)})"] if names else []
        tests += self._pattern_tests(column)
        return tests[0] if len(tests) == 1 else f"({' OR '.join(tests)})"

    def _pattern_tests(self, expression: str) -> list[str]:
        """Return for each pattern the condition that it covers the network in an expression."""
        patterns = filter(is_pattern, self.networks)
        if self.is_sqlite:
            tests = [f"{expression} GLOB {_quoted([pattern])}" for pattern in patterns]
        else:
            regexes = (f"^{pattern.replace('*', '.*')}$" for pattern in patterns)
            tests = [f"{expression} ~ {_quoted([regex])}" for regex in regexes]
        return [f"({test} AND {expression} NOT IN ({MARKED_NAMES}))" for test in tests]

    def has_prefix(self, column: str, separator: str = ".") -> str:
        """Return the condition that a column begins with one of the networks and a separator."""
        tests = self._pattern_tests(
            f"substr({column}, 1, instr({column}, '{separator}') - 1)"
            if self.is_sqlite
            else f"split_part({column}, '{separator}', 1)"
        )
        for network in filterfalse(is_pattern, self.networks):
            prefix = network + separator
            tests.append(f"substr({column}, 1, {len(prefix)}) = {_quoted([prefix])}")
        return f"({' OR '.join(tests)})"

    def has_record(self) -> str:
        """Return the condition that a record's `network` meant one of the networks at `at`."""
        lasting_names = []
        tests = self._pattern_tests("network")  # a renamed network stays in its environment
        for span in self.spans:
            if span.since or span.until:
                tests.append(_is_within(span))
            else:
                lasting_names.append(name_in_prefix(span.name))
        if lasting_names:
            tests.insert(0, f"network IN ({_quoted(lasting_names)})")
        is_own = " OR ".join(tests) or "1 = 0"
        if self.is_sqlite:
            # SQLite has no statistics, and would prefer the index of networks to those of IDs and
            # runs. It ignores such a hint around an AND.
            is_own = f"likelihood({is_own}, 0.1)"
        return f"(({is_own}) AND {IS_NOT_OF_DELETED})"


def _is_within(span: Span) -> str:
    """Return the condition that a record has the name of a span, and is from its period."""
    network = name_in_prefix(span.name)
    tests = [f"network = {_quoted([network])}"]
    if span.since:
        tests.append(f"at > {micros(span.since)}")
    if span.until:
        tests.append(f"at <= {micros(span.until)}")
    return " AND ".join(tests)


def _quoted(texts: Iterable[str]) -> str:
    """Return texts as SQL literals, separated by commas."""
    escaped = (text.replace("'", "''") for text in texts)
    return ", ".join(f"'{text}'" for text in escaped)
