"""Loads a Celery application and its tasks as `celery worker` does."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


def load(target: str, prepare: Callable[[Any], None] = lambda _app: None) -> Any:
    """Return the application that `celery -A target` finds.

    `prepare` gets it before its tasks are imported.

    Raises:
        LookupError: Celery is missing or too old, or the target is not an application.
    """
    try:
        from celery.app.utils import find_app

        import celery
    except ImportError as error:
        raise LookupError(f"cannot import Celery ({error}); add it to the dependencies") from None
    if tuple(celery.VERSION[:2]) < (5, 3):
        raise LookupError(f"Celery {celery.__version__} is too old; use 5.3 or newer")
    app = find_app(target)
    if not isinstance(app, celery.Celery):
        raise LookupError(
            f'"{target}" is not a Celery application, but of the type {type(app).__name__}; '
            "name it as module:attribute"
        )
    app.set_current()
    app.set_default()
    prepare(app)
    app.loader.init_worker()
    app.finalize()
    return app
