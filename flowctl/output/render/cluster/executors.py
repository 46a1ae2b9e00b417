"""The table of executors: the call that each one runs, where that is, and its memory."""

from collections.abc import Iterable
from datetime import datetime
from typing import Any, NamedTuple

from msgspec.structs import replace

from flowctl.base.text.formatting import NOTHING, duration, size
from flowctl.model.addresses import address_of
from flowctl.model.cluster.fleet import ExecutorReport, Worker
from flowctl.output.render.basics.table import Field, Table, build, short

_SHORT_ID = 12


class _Row(NamedTuple):
    worker: Worker
    executor: ExecutorReport


def _call(row: _Row) -> str:
    """Return the oldest call of an executor, with the number of its other calls."""
    call_id = row.executor.call_id[:_SHORT_ID] or NOTHING
    others = row.executor.calls - 1
    return f"{call_id} +{others}" if others > 0 else call_id


def _task(row: _Row) -> str:
    """Return the task of an executor with its app; without a call, its processor."""
    return address_of(row.worker.network, row.executor.socket or row.worker.processor)


def _age(started_at: datetime | None, now: datetime) -> str:
    if started_at is None:
        return NOTHING
    return duration(float(max(1, round((now - started_at).total_seconds()))))


def _memory(value: Any, _now: datetime) -> str:
    return "?" if value is None else size(value)


EXECUTORS = (
    Field("pid", lambda row: row.executor.pid or None, right=True),
    Field("state", lambda row: row.executor.state),
    Field("task", lambda row: row.executor.socket),
    Field("call_id", lambda row: row.executor.call_id, title="CALL", text=_call),
    Field("started_at", lambda row: row.executor.started_at, _age, right=True, title="AGE"),
    Field("memory", lambda row: row.executor.memory, _memory, right=True),
    Field("worker", lambda row: row.worker.name, wide=True),
    Field("network", lambda row: row.worker.network, wide=True),
    Field("calls", lambda row: row.executor.calls, right=True, wide=True),
    Field("line", lambda row: row.executor.line, short(250), fills=True),
)
_OF_HOST = tuple(replace(f, text=_task) if f.key == "task" else f for f in EXECUTORS)


def executors(workers: Iterable[Worker], now: datetime, *, with_apps: bool = False) -> Table:
    """Return the executors of some workers, as last reported; the oldest call first."""
    reports = [(worker, worker.call_report) for worker in workers if worker.call_report]
    rows = [_Row(worker, one) for worker, report in reports for one in report.executors or ()]
    rows.sort(key=lambda row: (not row.executor.started_at, row.executor.started_at or now))

    fields = _OF_HOST if with_apps else EXECUTORS
    return build("executors", fields, rows, now, name=lambda row: str(row.executor.pid))
