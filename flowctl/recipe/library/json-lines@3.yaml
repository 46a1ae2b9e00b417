network: json-lines
processors:
  json-lines:
    description: Read files with one JSON value per line, and append values to JSONL_FILE.
    source:
      code: |
        """Files with one JSON value per line."""

        from __future__ import annotations

        import json
        import os
        from collections.abc import Iterator

        from flowctl.portable import appending, charsets, json_values


        def read(path: str) -> Iterator[object]:
            """Send the value in each line of a file in UTF-8 or UTF-16; empty lines are skipped."""
            with open(path, "rb") as file:
                for number, line in enumerate(charsets.lines(file, path), 1):
                    if not line.strip():
                        continue
                    try:
                        value = json_values.parse(line.lstrip(charsets.MARK).rstrip("\r\n"))
                    except json.JSONDecodeError as error:
                        raise ValueError(
                            f"{path}:{number}: {error.msg} in column {error.colno}; "
                            f"expected one JSON value per line, got {line.strip()!r:.100}"
                        ) from None
                    except ValueError as error:
                        raise ValueError(f"{path}:{number}: {error}") from None
                    yield value


        def write(value: object, path: str = "", *, context) -> None:
            """Append a value as one line to a file, by default JSONL_FILE.

            A call that is repeated does not write again.
            """
            line = json_values.dump(value) + "\n"
            path = path or os.environ["JSONL_FILE"]
            appending.append(path, f"{context.call_id} {line}", lambda _lines: line)
    sockets: {read: {stream: true}, write: write}
    env: {JSONL_FILE: /tmp/flowctl-library.jsonl}
