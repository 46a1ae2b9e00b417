"""Reads and writes the states of Celery tasks for the result backend.

The state of a task combines the outcome of its call with the entry that Celery has stored itself,
such as progress or a saved group (`portable/celery/entries.py`).
"""

from collections.abc import Sequence

from flowctl.model.calls.values import JSON, Value
from flowctl.portable.celery.entries import DELETED, Entry, TaskRecord, to_text
from flowctl.portable.formats.references import KEY
from flowctl.services.control import Control
lazy from flowctl.services.values.payloads import self_contained


def read(
    control: Control, network: str, ids: Sequence[str], *, is_confined: bool = False
) -> list[TaskRecord]:
    """Return the outcomes and entries with these IDs, with the data of large results; unordered."""
    records = control.store.traffic.entries.records(network, ids, is_confined=is_confined)
    return [
        _with_data(control, record)
        if record.result_type == JSON and KEY in record.result
        else record
        for record in records
    ]


def write(control: Control, network: str, entry: Entry) -> None:
    """Store an entry for a sender, whose account may have hidden payloads."""
    entries = control.store.traffic.entries
    if entry.chord or entry.state == DELETED:
        entries.write(network, [entry])
    else:
        entries.replace(network, entry)


def _with_data(control: Control, record: TaskRecord) -> TaskRecord:
    value = self_contained(control, Value(record.result.encode()))
    kind = value.content_type
    return record._replace(result_type=kind, result=to_text(value.body, kind))
