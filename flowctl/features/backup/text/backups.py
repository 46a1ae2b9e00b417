"""What a backup contains."""

from datetime import datetime

from flowctl.base.text.formatting import plural
from flowctl.output.render.basics.table import Sheet


def sheet(
    name: str,
    rows: dict[str, int],
    networks: tuple[str, ...],
    messages: dict[str, int],
    *,
    at: datetime | None,
    version: str,
    schema: int,
) -> Sheet:
    """Return the contents of a backup; a dump without messages has no time and version."""
    counts = {"calls": rows.get("call", 0), "messages": sum(messages.values())}
    taken = at.astimezone().isoformat(" ", "seconds") if at else "unknown: a dump without messages"
    properties = (
        ("taken at", taken),
        ("written by", f"flowctl {version}, schema {schema}" if version else f"schema {schema}"),
        ("networks", ", ".join(networks) or "none"),
        ("calls", f"{counts['calls']:,}"),
        ("messages", f"{counts['messages']:,} in {plural(len(messages), 'queue')}"),
    )

    document = {
        "name": name,
        "at": at,
        "flowctl": version,
        "schema": schema,
        "networks": networks,
        **counts,
        "queues": messages,
        "rows": rows,
    }

    return Sheet("backup", name, properties, document)
