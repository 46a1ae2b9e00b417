"""The list of all tables."""

from flowctl.state.db import canvas_tables, tables, traffic_tables, value_tables

ALL: tuple[type[tables.Table], ...] = tuple(
    table
    for module in (tables, canvas_tables, traffic_tables, value_tables)
    for name, table in vars(module).items()
    if name.endswith("Row")
)
"""All tables, parents before children: dumps are written and loaded in this order."""
