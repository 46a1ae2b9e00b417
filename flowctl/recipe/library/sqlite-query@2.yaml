network: sqlite-query
processors:
  sqlite-query:
    description: Execute SQL in the SQLite file SQLITE_FILE.
    source:
      code: |
        """Queries to a SQLite file."""

        from __future__ import annotations

        import json
        import os
        import re
        import sqlite3
        from contextlib import closing

        from flowctl.portable import sql_rows

        _WITHOUT_TRANSACTION = re.compile(
            r"(\s|--[^\n]*\n|/\*((?!\*/).)*\*/)*(vacuum|pragma|attach|begin|commit|end|rollback)\b",
            re.DOTALL | re.IGNORECASE,
        )


        def query(sql: str | dict, parameters: list | dict | None = None) -> list[dict]:
            """Execute a statement in one transaction and return its rows as objects.

            `sql` may be an object with `sql` and `parameters`. Write `?` or `:name` for parameters; objects
            and lists are stored as JSON. BLOBs are returned as Base64.
            """
            if isinstance(sql, dict):
                return query(**{"parameters": parameters, **sql})
            values = sql_rows.parameters(parameters, _parameter) or ()
            with closing(sqlite3.connect(os.environ["SQLITE_FILE"], timeout=30)) as connection, connection:
                if not _WITHOUT_TRANSACTION.match(sql):
                    connection.execute("BEGIN")  # sqlite3 does not recognize every statement that writes
                return sql_rows.fetch(connection.execute(sql, values))


        def _parameter(value: object) -> object:
            return json.dumps(value, ensure_ascii=False) if isinstance(value, (dict, list)) else value
    sockets: {query: query}
    env: {SQLITE_FILE: /tmp/flowctl-library.db}
