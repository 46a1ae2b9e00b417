"""Keeps a `celery beat` that still runs from sending what flowctl's schedules send already."""

from __future__ import annotations

import logging
from typing import Any

log = logging.getLogger("celery.beat")


def skip_scheduled_entries(sender: Any, **_: Any) -> None:
    """Handle `beat_init`: the service sends only entries that are unknown to the application's settings."""
    from flowctl.portable.celery import beat

    app, scheduler = sender.app, sender.scheduler
    if isinstance(sender, beat.ExecutorService) or "flowctl" not in str(app.conf.broker_transport):
        return
    if beat.has_scheduler(app):
        log.warning("flowctl runs beat_scheduler, so this process sends nothing; stop it")
        # Without ticks it also stores no runs, which flowctl's scheduler would take for its own.
        scheduler.tick = lambda: scheduler.max_interval
        return
    names, apply_entry = beat.entries(app).keys(), scheduler.apply_entry
    log.warning("flowctl runs the entries of beat_schedule, so this process skips them")

    def apply_other_entry(entry: Any, producer: Any = None) -> None:
        if entry.name not in names:
            apply_entry(entry, producer=producer)

    scheduler.apply_entry = apply_other_entry
