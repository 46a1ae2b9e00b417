"""The lines below a table: command, machine, code and method, as recorded with its figures (pure)."""

from typing import Any

PARTS_OF_TABLE = {
    "main": ("everyday", "headline", "compositions", "heavy"),
    "spread": ("headline",),
    "servers": ("headline",),
    "further": ("race",),
    "bulk": ("race",),
    "start": ("startup",),
    "breadth": ("breadth-embedded", "breadth-servers"),
}
"""Any other table has the figures of the part with its name, or none."""
WITHOUT_METHOD = ("main", "servers", "bulk")
"""The README has no room for the method; for the others, that of their part concerns another table."""


def lines_below(table: str, record: dict[str, Any]) -> str:
    """Return where the figures of a table come from; empty for a table without a recorded part."""
    names = [name for name in PARTS_OF_TABLE.get(table, (table,)) if name in record["parts"]]
    parts = {name: record | record["parts"][name] for name in names}
    names_by_origin: dict[str, list[str]] = {}
    for name, part in parts.items():
        names_by_origin.setdefault(_origin(part), []).append(name)
    commands = [
        f"`make bench BENCH={_quoted(same)}{origin}" for origin, same in names_by_origin.items()
    ]
    sentences = dict.fromkeys(line for part in parts.values() for line in part.get("method", ()))
    method = [f"- {sentence}" for sentence in sentences]
    paragraphs = [commands] if table in WITHOUT_METHOD else [commands, method]
    return "\n\n".join("\n".join(lines) for lines in paragraphs if lines)


def _origin(part: dict[str, Any]) -> str:
    """Return the rest of a command after the names of its parts, with machine and code."""
    variables = "".join(f" {variable}" for variable in part.get("variables", ()))
    processor = part["machine"].partition(", ")[0]
    return f"{variables}` on {processor}; {part['code']}."


def _quoted(names: list[str]) -> str:
    return names[0] if len(names) == 1 else f'"{" ".join(names)}"'
