"""Finds what would make an application lose work in flowctl, or compute something else."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

from celery import Task
from flowctl.portable.celery import beat, support
from flowctl.portable.celery.code_scan import CodeScan
from flowctl.portable.celery.command_lines import Command
from flowctl.portable.celery.differences import first_names
from flowctl.portable.celery.loading import has_chosen_scheduler


def refuse_lossy_features(
    app: Any, tasks: Sequence[Any], code: CodeScan, commands: Sequence[Command]
) -> None:
    """Raise LookupError for the first feature of `support.REFUSED` that an application uses."""
    uses = {
        "RedBeat": _signs_of_redbeat(app, commands),
        support.STRATEGY: [task.name for task in tasks if task.Strategy != Task.Strategy],
        support.LATE_SENDS: code.files_by_feature[support.LATE_SENDS],
    }

    for feature, effect in support.REFUSED.items():
        if names := uses.get(feature):
            raise LookupError(f"with {feature} ({first_names(names)}), {effect}")


def _signs_of_redbeat(app: Any, commands: Sequence[Command]) -> list[str]:
    """Return why a command line, which is not given, probably selects RedBeat."""
    if has_chosen_scheduler(app, commands) or beat.has_scheduler(app):
        return []

    settings = [str(key).lower() for key in app.conf.table(with_defaults=False, censored=False)]
    of_redbeat = [name for name in settings if "redbeat_" in name]
    return of_redbeat or (["import redbeat"] if "redbeat" in sys.modules else [])
