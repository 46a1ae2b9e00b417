"""Keeps a `celery beat` that still runs from sending what flowctl's schedules send already."""

import logging
from functools import cache
from typing import Any

from flowctl.portable.celery.other_brokers import uses_flowctl
lazy from flowctl.portable.celery import beat
lazy from flowctl.portable.celery.loading import DATABASE_SCHEDULER, has_chosen_scheduler

log = logging.getLogger("celery.beat")


def skip_scheduled_entries(sender: Any, **_: Any) -> None:
    """Handle `beat_init`: send only the entries that are not in the application's settings."""
    app = sender.app
    scheduler = sender.scheduler
    if isinstance(sender, beat.ExecutorService) or not uses_flowctl(app):
        return

    is_of_django = f"{type(scheduler).__module__}:{type(scheduler).__name__}" == DATABASE_SCHEDULER
    if beat.has_scheduler(app) or (is_of_django and not has_chosen_scheduler(app, ())):
        log.warning("flowctl runs beat_scheduler, so this process sends nothing; stop it")
        _suspend(scheduler)
        return
    names = beat.entries(app).keys()
    apply_entry = scheduler.apply_entry
    log.warning("flowctl runs the entries of beat_schedule, so this process skips them")

    def apply_other_entry(entry: Any, producer: Any = None) -> None:
        if entry.name not in names:
            apply_entry(entry, producer=producer)

    scheduler.apply_entry = apply_other_entry


def _suspend(scheduler: Any) -> None:
    """Keep a scheduler from storing runs and from holding a lock.

    The scheduler of flowctl would take the stored runs for its own.
    """
    close_once = scheduler.close = cache(scheduler.close)

    def tick() -> float:
        close_once()  # not earlier: another handler of `beat_init` may take the lock
        return float(scheduler.max_interval)

    scheduler.tick = tick
