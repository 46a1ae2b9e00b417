"""The tables of `flowctl top`: processors and tasks with their load."""

from collections.abc import Iterable
from datetime import datetime
from typing import Any

from msgspec.structs import replace

from flowctl.base.text.formatting import NOTHING, count, duration, size
from flowctl.model.summaries import ProcessorLoad, TaskLoad
from flowctl.output.render.basics.table import Field, Table, build, number


def _percent(value: Any, _now: datetime) -> str:
    return NOTHING if value is None else f"{value:.0f}%"


def _rate(value: Any, _now: datetime) -> str:
    return NOTHING if value is None else f"{count(round(value, 1))}/s"


LOADS = (
    Field("network", lambda load: load.processor.network),
    Field("name", lambda load: load.processor.name),
    Field("status", lambda load: load.processor.status),
    Field("concurrency", lambda load: load.processor.spec.concurrency, right=True),
    Field(
        "running_concurrency",
        lambda load: load.processor.running_concurrency,
        right=True,
        title="RUN",
    ),
    Field("busy_percent", show=_percent, right=True, title="BUSY"),
    Field("cpu_percent", show=_percent, right=True, title="CPU"),
    Field("memory", show=lambda value, _: size(value), right=True),
    Field("waiting", show=number, right=True),
    Field("in", lambda load: load.in_rate, _rate, right=True),
    Field("out", lambda load: load.out_rate, _rate, right=True),
    Field("busy", right=True, wide=True, title="CALLS"),
    Field("executors", right=True, wide=True),
    Field("ready", show=number, right=True, wide=True),
)


def loads(values: Iterable[ProcessorLoad], now: datetime) -> Table:
    """Return the table of processors, the busiest first."""
    ranked = sorted(values, key=lambda load: (-load.cpu_percent, -(load.waiting or 0)))
    return build("processors", LOADS, ranked, now, name=_address)


def _seconds(value: Any, _now: datetime) -> str:
    """Return a percentile with two digits: it is exact to 2 %."""
    return NOTHING if value is None else duration(float(f"{value:.2g}"))


def _calls_per_second(task: TaskLoad) -> str:
    if task.rate is None:
        return "?"
    return f"{task.rate:.2f}/s" if 0 < task.rate < 1 else f"{count(round(task.rate, 1))}/s"


def _oldest(task: TaskLoad) -> str:
    if task.oldest_seconds is None:
        return "?" if task.waiting else NOTHING
    age = duration(float(max(1, round(task.oldest_seconds))))
    return f">{age}" if task.is_older else age


def _share_percent(task: TaskLoad) -> float | None:
    return None if task.share is None else round(100 * task.share, 1)


def _usage(task: TaskLoad, text: str, *, is_estimated: bool) -> str:
    if task.cpu_seconds is None:
        return "?" if task.p50 or task.share else NOTHING
    return f"~{text}" if is_estimated else text


def _cpu(task: TaskLoad) -> str:
    if task.is_cpu_estimated and not task.cpu_seconds:  # all of it may have been missed
        return "?"

    text = duration(task.cpu_seconds) if (task.cpu_seconds or 0.0) >= _LEAST_CPU else "<0.1s"
    return _usage(task, text, is_estimated=task.is_cpu_estimated)


def _memory(task: TaskLoad) -> str:
    text = size(task.peak_memory) if task.peak_memory else "<1 MiB"
    return _usage(task, text, is_estimated=task.is_memory_estimated)


_LEAST_CPU = 0.1
"""Executors report less CPU time only with a later call."""
_ESTIMATES = "~ estimated: tasks shared an executor, or a part was not measured"
_RETRYING = Field("retrying", show=number, right=True, wide=True, title="RETRY")
TASKS = (
    Field("name", title="TASK"),
    Field("rate", right=True, text=_calls_per_second),
    Field("failures", show=number, right=True, title="FAIL"),
    Field("p50", show=_seconds, right=True),
    Field("p95", show=_seconds, right=True),
    Field("waiting", show=number, right=True, title="WAIT"),
    Field("oldest_seconds", right=True, title="AGE", text=_oldest),
    Field("share_percent", _share_percent, _percent, right=True, title="TIME"),
    Field("cpu_seconds", right=True, title="CPU", text=_cpu),
    Field("peak_memory", right=True, title="MEM", text=_memory),
    Field("dead", show=number, right=True),
    Field("verdict"),
    Field("network"),
    Field("concurrency", right=True, wide=True),
    Field("is_older", wide=True),
    Field("paused", wide=True),
    Field("is_failing", wide=True),
    Field("failed_attempts", show=number, right=True, wide=True),
    Field("failed_runs", show=number, right=True, wide=True),
    _RETRYING,
    Field("is_cpu_estimated", wide=True),
    Field("is_memory_estimated", wide=True),
)
"""Narrow screens lose the last columns, so the figures come first."""


def task_loads(values: Iterable[TaskLoad], now: datetime) -> Table:
    """Return the table of tasks, in the given order; with retries if a failing task has any."""
    tasks = list(values)
    fields = list(TASKS)
    if any(task.is_failing and task.retrying for task in tasks):
        fields.remove(_RETRYING)
        fields.insert(3, replace(_RETRYING, wide=False))  # beside the failures

    has_estimates = any(task.is_cpu_estimated or task.is_memory_estimated for task in tasks)
    return build("tasks", fields, tasks, now, footer=_ESTIMATES if has_estimates else "")


def _address(load: ProcessorLoad) -> str:
    return load.processor.address
