"""Connects every `Celery` object that uses flowctl, so that a running call can send with it.

The class is patched, because the code may create objects at any time. This also serves a task of
`django.tasks`, whose executor has loaded no Celery application.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from celery import Celery, _state
from flowctl.portable.celery.beat import other_backend
from flowctl.portable.celery.other_brokers import names_flowctl

from . import transport
from .backend import ExecutorBackend, StoredByTask
from .outbox import Outbox


class Guest:
    """A sender that is no task of Celery: another call, or the handler of a worker signal."""

    def __init__(self, outbox: Outbox) -> None:
        self.outbox = outbox
        self.stored = StoredByTask(outbox.call, "", outbox.flush)


def connect_guests(outbox: Callable[[str], Outbox]) -> None:
    """Connect the applications for calls that have only an outbox."""
    connect_applications(lambda _app, purpose: Guest(outbox(purpose)))


def connect_applications(running: Callable[[Any, str], transport.Sender]) -> None:
    """Give applications the transport and the backend of executors at their first use.

    `running` returns the running call for an application and a purpose.
    """
    connect = Celery._connection  # noqa: SLF001
    get_backend = Celery._get_backend  # noqa: SLF001

    def connection(app: Any, *args: Any, **options: Any) -> Any:
        if "Connection" not in vars(app.amqp) and names_flowctl(app):
            transport.install(app, partial(running, app))
        return connect(app, *args, **options)

    def backend(app: Any) -> Any:
        if other_backend(app) or not names_flowctl(app):
            return get_backend(app)
        return ExecutorBackend(app, lambda: running(app, "use the result backend").stored)

    Celery._connection = connection  # noqa: SLF001
    Celery._get_backend = backend  # noqa: SLF001
    for app in list(_state._get_active_apps()):  # noqa: SLF001
        if app.configured and names_flowctl(app):  # an import may have used it as a sender
            app._pool = app.amqp._producer_pool = app._backend_cache = None  # noqa: SLF001
