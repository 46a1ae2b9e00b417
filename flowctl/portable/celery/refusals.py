"""Finds what would make an application lose work in flowctl, or compute something else."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from typing import Any

from celery import Task
from flowctl.portable.celery import beat, support
from flowctl.portable.celery.code_scan import CodeScan
from flowctl.portable.celery.command_lines import WORKER, Command
from flowctl.portable.celery.differences import first_names


def refuse_lossy_features(
    app: Any, tasks: Sequence[Any], code: CodeScan, commands: Sequence[Command]
) -> None:
    """Raise LookupError for the first feature of `support.REFUSED` that an application uses."""
    uses = {
        **dict(_idle_schedulers(app, commands)),
        support.STRATEGY: [task.name for task in tasks if task.Strategy != Task.Strategy],
        support.LATE_SENDS: code.files_by_feature[support.LATE_SENDS],
    }

    for feature, effect in support.REFUSED.items():
        if names := uses.get(feature):
            raise LookupError(f"with {feature} ({first_names(names)}), {effect}")


def _idle_schedulers(app: Any, commands: Sequence[Command]) -> Iterator[tuple[str, list[str]]]:
    """Yield the signs of schedulers that a command line, which is not given, may select."""
    settings = [str(key).lower() for key in app.conf.table(with_defaults=False, censored=False)]
    has_beat = any(command.kind != WORKER or command.options.get("beat") for command in commands)
    is_chosen = has_beat or any(name.endswith("beat_scheduler") for name in settings)
    if is_chosen or beat.has_scheduler(app):
        return

    of_redbeat = [name for name in settings if "redbeat_" in name]
    yield "RedBeat", of_redbeat or (["import redbeat"] if "redbeat" in sys.modules else [])
    if "django_celery_beat.models" in sys.modules:
        yield "django-celery-beat", ["INSTALLED_APPS"]
