network: csv-files
processors:
  csv-files:
    description: Read CSV files row by row, and append rows to CSV_FILE.
    source:
      code: |
        """CSV files with a header row."""

        from __future__ import annotations

        import os
        from collections.abc import Iterator

        from flowctl.portable.formats import appending, charsets, exact_tables, tables


        def read(path: str, delimiter: str = "", encoding: str = "") -> Iterator[dict]:
            """Send each row of a file as an object, with the names in the header as keys.

            The separator is detected, and so are UTF-8 and UTF-16. `encoding` (default: CSV_ENCODING) is
            that of files without a byte order mark, such as cp1252. The apostrophe that `write`
            puts before a formula is removed, unless CSV_PROTECT is false.
            """
            with open(path, "rb") as file:
                lines = charsets.lines(file, path, encoding or os.environ.get("CSV_ENCODING", ""))
                rows = tables.stream(lines, path, delimiter)
                yield from map(exact_tables.unprotected, rows) if _protects() else rows


        def write(
            rows: dict | list[dict], path: str = "", delimiter: str = "", encoding: str = "", *, context
        ) -> int:
            """Append one or more rows to a file, by default CSV_FILE, and return their number.

            A new file gets a header with the keys of the objects; an existing one keeps its columns,
            separator and encoding. Text that a spreadsheet would run as a formula gets an apostrophe,
            unless CSV_PROTECT is false. A call that is repeated does not write again.
            """
            rows = rows if isinstance(rows, list) else [rows]
            for number, row in enumerate(rows, 1):
                if not isinstance(row, dict):
                    raise ValueError(f"row {number} is not an object: {row!r:.100}")
            path, protect = path or os.environ["CSV_FILE"], _protects()

            def text(lines) -> str:
                table = tables.layout(lines, path, delimiter)
                return exact_tables.continuation(rows, table, delimiter, protect=protect)

            if rows:
                encoding = encoding or os.environ.get("CSV_ENCODING", "")
                appending.append(path, f"{context.call_id} {rows}", text, encoding)
            return len(rows)


        def _protects() -> bool:
            value = os.environ.get("CSV_PROTECT") or "true"
            if value.lower() not in ("true", "yes", "on", "1", "false", "no", "off", "0"):
                raise ValueError(f'invalid CSV_PROTECT "{value}": expected true or false')
            return value.lower() in ("true", "yes", "on", "1")
    sockets: {read: {stream: true}, write: write}
    env: {CSV_FILE: /tmp/flowctl-library.csv, CSV_PROTECT: "true"}
