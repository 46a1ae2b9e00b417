"""Daemons of earlier versions work on a migrated database: a migration only adds, or names whom it excludes."""

import re
from pathlib import Path

import pytest

from flowctl.state import schema

FOLDER = Path(schema.__file__).with_name("migrations")
RELEASED = 14
"""The schema version of the first release; no program is older."""
_CHANGES_NO_DATA = r"ALTER TABLE \w+ REPLICA IDENTITY FULL|LOCK TABLE [\w, ]+ MODE"
_ADDS_JSON_KEY = r"""UPDATE \w+ SET (\w+) = '\{"\w+":\w+,' \|\| substr\(\1, 2\) WHERE """
"""Earlier programs ignore a key that they do not know."""
_CASCADING = r"REFERENCES \w+ \([^)]*\) ON DELETE CASCADE ON UPDATE CASCADE"


def harmful(sql: str) -> list[str]:
    """Return the statements after which those of earlier programs may fail, or mean something else."""
    text = " ".join(line for line in sql.splitlines() if not line.startswith("--"))
    tables: set[str] = set()
    columns: set[tuple[str, str]] = set()
    statements = [" ".join(part.split()) for part in text.split(";") if part.strip()]
    others = [statement for statement in statements if not re.match(_ADDS_JSON_KEY, statement)]
    return [statement for statement in others if not _adds(statement, tables, columns)]


def _adds(statement: str, tables: set[str], columns: set[tuple[str, str]]) -> bool:
    """Return whether a statement is known to be harmless; record the table or column that it adds."""
    upper = statement.upper()
    if found := re.match(r"CREATE TABLE (\w+) \(", statement):
        tables.add(found[1])
        # Otherwise its rows would keep earlier programs from deleting or renaming theirs.
        others = re.findall(r"(?i)REFERENCES (\w+)", re.sub(_CASCADING, "", statement))
        return set(others) <= tables
    if found := re.fullmatch(r"ALTER TABLE (\w+) ADD COLUMN (\w+) [^,]+", statement):
        columns.add((found[1], found[2]))
        is_optional = "NOT NULL" not in upper or " DEFAULT " in upper
        return is_optional and not re.search(r"\b(UNIQUE|CHECK|REFERENCES|PRIMARY)\b", upper)
    if found := re.match(r"CREATE (UNIQUE )?INDEX (?:IF NOT EXISTS )?\w+ ON (\w+) ", statement):
        return not found[1] or found[2] in tables
    if found := re.match(r"INSERT INTO (\w+) ", statement):
        return found[1] in tables
    if found := re.match(r"UPDATE (\w+) SET (\w+ =.*)", statement):
        assigned = re.findall(r'(?:^|,) ?"?(\w+)"? ?=', found[2])
        return all((found[1], name) in columns for name in assigned)
    return bool(re.fullmatch(rf"\$\{{postgres\}} ({_CHANGES_NO_DATA})", statement))


def test_a_migration_only_adds_or_names_the_oldest_program_that_can_use_it() -> None:
    later = [(number, name) for number, name in schema.migrations() if number > RELEASED]
    assert later
    assert [name for number, name in later if schema.needs(name) > number] == []
    found = {name: harmful((FOLDER / name).read_text()) for _, name in later}
    undeclared = {name: bad for name, bad in found.items() if bad and not schema.needs(name)}
    assert undeclared == {}, "only add, or end the name with _needs_NNNN.sql"


@pytest.mark.parametrize(
    "statement",
    [
        "DROP TABLE token",
        "DROP INDEX plug_link",
        "ALTER TABLE call DROP COLUMN input",
        "ALTER TABLE call RENAME COLUMN input TO body",
        "ALTER TABLE call ALTER COLUMN input TYPE BYTEA",
        "ALTER TABLE call ADD COLUMN cost BIGINT NOT NULL",
        "ALTER TABLE call ADD COLUMN cost BIGINT NOT NULL DEFAULT 0 UNIQUE",
        "ALTER TABLE call ADD COLUMN cost BIGINT, DROP COLUMN input",
        "CREATE UNIQUE INDEX one ON call (input)",
        "CREATE TABLE tag (network ${text} REFERENCES network (name))",
        "UPDATE call SET status = 'done'",
        "UPDATE call SET added = 1, status = 'done'",
        "INSERT INTO network (name) VALUES ('system')",
        "DELETE FROM call",
        "${fresh}",
    ],
)
def test_other_changes_are_found(statement: str) -> None:
    added = "ALTER TABLE call ADD COLUMN added BIGINT;\nUPDATE call SET added = 1;\n"
    assert harmful(f"{added}{statement};") == [statement]
