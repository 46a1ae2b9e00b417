network: postgres-query
processors:
  postgres-query:
    description: Execute SQL in the Postgres database POSTGRES_URL.
    source:
      code: |
        """Queries to a Postgres database."""

        from __future__ import annotations

        import os
        import re
        from contextlib import suppress
        from decimal import Decimal

        import psycopg2
        from psycopg2 import extensions, extras

        from flowctl.portable import json_values, sql_rows

        _connection = None
        _TOKEN = re.compile(
            r"""--[^\n]*|/\*.*?\*/|e'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|(\$\w*\$).*?\1"""
            r"|begin\s+atomic\b.*?;\s*end\b|(?P<code>\w[\w$]*|[();])",
            re.DOTALL | re.IGNORECASE,
        )
        """Comments, quoted text and bodies of functions, or else a word or punctuation of the code."""


        def query(sql: str | dict, parameters: list | dict | None = None) -> list[dict]:
            """Execute a statement in one transaction and return its rows as objects.

            `sql` may be an object with `sql` and `parameters`. Write `%s` or `%(name)s` for parameters;
            lists are arrays, and objects JSON. Decimals, dates, times, intervals and ranges are returned as
            text, bytea as Base64. The connection remains open between calls, but its settings are reset.
            """
            global _connection
            if isinstance(sql, dict):
                return query(**{"parameters": parameters, **sql})
            _check(sql)
            if _connection is not None:
                try:
                    _connection.reset()  # SET and temporary tables of one call must not affect the next
                except psycopg2.Error:
                    _connection.close()
            if _connection is None or _connection.closed:
                _connection = _connect()
            try:
                with _connection.cursor() as cursor:
                    _execute(cursor, sql, sql_rows.parameters(parameters, _parameter))
                    rows = sql_rows.fetch(cursor)
            except BaseException:
                with suppress(psycopg2.Error):
                    _connection.rollback()
                raise
            try:
                _connection.commit()
            except psycopg2.Error as error:
                if not _connection.closed:
                    raise
                raise RuntimeError(
                    "the connection was lost during the commit; the statement may have taken effect, "
                    "so it is not repeated"
                ) from error
            return rows


        def _execute(cursor, sql: str, values: list | dict | None) -> None:
            try:
                cursor.execute(sql, values)
            except (IndexError, KeyError, TypeError) as error:
                raise ValueError(
                    f"the parameters do not match the statement ({error}); give one for each %s or %(name)s, "
                    "and write other percent signs as %%"
                ) from None


        def _statements(sql: str) -> list[list[str]]:
            """Return the words of each statement that are outside of parentheses, in upper case."""
            found, depth = [[]], 0
            for token in filter(None, (match["code"] for match in _TOKEN.finditer(sql))):
                if token == "(" and not found[-1]:
                    found[-1].append("SELECT")  # only a query can begin with a parenthesis
                if token in ("(", ")"):
                    depth += 1 if token == "(" else -1
                elif not depth and token == ";":
                    found.append([])
                elif not depth:
                    found[-1].append(token.upper())
            return [words for words in found if words]


        def _check(sql: str) -> None:
            """Refuse statements that end the transaction, and those whose rows the driver would drop."""
            statements = _statements(sql)
            for number, words in enumerate(statements, 1):
                if words[0] in ("COMMIT", "END", "ROLLBACK", "ABORT") and "TO" not in words:
                    raise ValueError(f"statement {number}: remove {words[0]}; each call is one transaction")
                is_query = words[0] in ("SELECT", "WITH", "VALUES", "TABLE", "SHOW", "EXPLAIN", "FETCH")
                is_change = "INTO" in words or (words[0] == "WITH" and {"SET", "DELETE"} & set(words))
                if number < len(statements) and ("RETURNING" in words or (is_query and not is_change)):
                    raise ValueError(
                        f"statement {number} returns rows, which only the last one may; use a separate "
                        "call, or discard them with DO $$ BEGIN PERFORM ...; END $$"
                    )


        def _fraction(text: str) -> float | str:
            """Return a number in JSON as text, like `numeric`, if a float would change it."""
            number = float(text)
            return number if Decimal(repr(number)) == Decimal(text) else text


        def _parameter(value: object) -> object:
            return extras.Json(value) if isinstance(value, dict) else value


        def _timestamp(text: str) -> str:
            """Return a timestamp in ISO 8601; `infinity` and years BC remain as they are."""
            found = re.fullmatch(r"([\d-]+) ([\d:]+)(\.\d+)?([-+]\d\d)?(:[\d:]+)?", text)
            if not found:
                return text
            day, time, fraction, hours, minutes = found.groups("")
            return f"{day}T{time}{fraction and fraction.ljust(7, '0')}{hours}{hours and (minutes or ':00')}"


        _TYPES = (
            ((1700, 1082, 1083, 1266, 1186), (1231, 1182, 1183, 1270, 1187), str),  # numeric to interval
            ((3904, 3906, 3908, 3910, 3912, 3926), (3905, 3907, 3909, 3911, 3913, 3927), str),  # ranges
            ((1114, 1184), (1115, 1185), _timestamp),
            ((114, 3802), (199, 3807), json_values.parser(_fraction)),
        )
        """OIDs of types and of their arrays. Python's types would lose months, `infinity` and 24:00."""


        def _connect():
            connection = psycopg2.connect(os.environ["POSTGRES_URL"], connect_timeout=30, client_encoding="utf8")
            for types, arrays, read in _TYPES:
                single = extensions.new_type(types, "value", lambda text, _, read=read: text and read(text))
                extensions.register_type(single, connection)
                extensions.register_type(extensions.new_array_type(arrays, "values", single), connection)
            return connection
    requirements: [psycopg2-binary]
    sockets: {query: query}
    env: {POSTGRES_URL: "postgresql://localhost/postgres"}
    retry: {max: 2, on: [psycopg2.OperationalError, psycopg2.InterfaceError]}
