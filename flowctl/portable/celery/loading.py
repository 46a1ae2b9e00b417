"""Loads a Celery application and its tasks as `celery worker` does."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from flowctl.portable.celery.command_lines import WORKER, Command, lines_of, worker_for

_WORKER_SETTINGS = {
    "pool": "worker_pool",
    "pool_start_method": "worker_pool_start_method",
    "concurrency": "worker_concurrency",
    "max_tasks_per_child": "worker_max_tasks_per_child",
    "max_memory_per_child": "worker_max_memory_per_child",
}
"""The setting that each option replaces in the processes of its worker."""
_BEAT_SETTINGS = {"scheduler": "beat_scheduler", "max_interval": "beat_max_loop_interval"}
DATABASE_SCHEDULER = "django_celery_beat.schedulers:DatabaseScheduler"


class Loaded(NamedTuple):
    """An application with its tasks."""

    app: Any
    commands: list[Command]
    """Empty if it was given by its name."""
    options: dict[str, Any]
    """Those of the worker that this process replaces."""


def load(
    target: str, prepare: Callable[[Any], None] = lambda _app: None, queue: str = ""
) -> Loaded:
    """Return the application that `celery -A target` finds, or that command lines start.

    `prepare` gets it before its tasks are imported. It has the settings of the worker for `queue`.

    Raises:
        LookupError: Celery is missing or too old, or the target is not an application.
    """
    _require_celery()
    arguments = [*sys.argv]

    try:
        app, commands = _find(target, queue)
        worker = worker_for(queue, commands) if queue else None
        options = worker.options if worker else {}
        _override(app.conf, _WORKER_SETTINGS, options)
        for command in commands:
            _override(app.conf, _BEAT_SETTINGS, command.options)

        app.set_current()
        app.set_default()
        prepare(app)
        app.loader.init_worker()
        for module in (name for command in commands for name in command.options.get("include", ())):
            app.loader.import_task_module(module)
        app.finalize()
        _imply_scheduler(app, commands)
    finally:
        sys.argv[:] = arguments
    return Loaded(app, commands, options)


def has_chosen_scheduler(app: Any, commands: Sequence[Command]) -> bool:
    """Return whether a setting or a command line of beat decides which scheduler runs."""
    settings = (str(key).lower() for key in app.conf.table(with_defaults=False, censored=False))
    has_beat = any(command.kind != WORKER or command.options.get("beat") for command in commands)
    return has_beat or any(name.endswith("beat_scheduler") for name in settings)


def _imply_scheduler(app: Any, commands: Sequence[Command]) -> None:
    """Use django-celery-beat if it is installed; most projects name it only in a command line."""
    if "django_celery_beat.models" in sys.modules and not has_chosen_scheduler(app, commands):
        _override(app.conf, _BEAT_SETTINGS, {"scheduler": DATABASE_SCHEDULER})


def _require_celery() -> None:
    try:
        import celery
    except ImportError as error:
        raise LookupError(f"cannot import Celery ({error}); add it to the dependencies") from None
    if tuple(celery.VERSION[:2]) < (5, 3):
        raise LookupError(f"Celery {celery.__version__} is too old; use 5.3 or newer")


def _find(target: str, queue: str) -> tuple[Any, list[Command]]:
    from celery.app.utils import find_app

    from celery import Celery

    if lines := lines_of(target):
        from flowctl.portable.celery.launching import launch

        return launch(lines, queue)
    app = find_app(target)
    if not isinstance(app, Celery):
        raise LookupError(
            f'"{target}" is not a Celery application, but of the type {type(app).__name__}; '
            "name it as module:attribute"
        )
    return app, []


def _override(conf: Any, settings: dict[str, str], options: dict[str, Any]) -> None:
    for option in settings.keys() & options.keys():
        # The name with the namespace, as in Django's settings, takes precedence over the plain one.
        for name in conf._to_keys(settings[option]):  # noqa: SLF001
            conf[name] = options[option]
