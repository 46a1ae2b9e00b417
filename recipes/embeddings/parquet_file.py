"""Collects embedded passages in Arrow tables, and writes them as one Parquet file."""

import os
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

SCHEMA = pa.schema(
    [("address", pa.string()), ("text", pa.string()), ("vector", pa.list_(pa.float32()))]
)


def of_document(passages: list[dict[str, Any]]) -> pa.Table:
    """Return the passages of one document as a table."""
    return pa.Table.from_pylist(passages, SCHEMA)


def write(tables: list[pa.Table]) -> dict[str, Any]:
    """Replace the file PARQUET_FILE, so that a repeated call does no harm."""
    file = Path(os.environ["PARQUET_FILE"])
    table, unfinished = pa.concat_tables([SCHEMA.empty_table(), *tables]), file.with_suffix(".part")
    pq.write_table(table, unfinished)
    unfinished.replace(file)
    return {"file": str(file), "documents": len(tables), "passages": table.num_rows}
