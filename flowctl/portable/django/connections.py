"""Renews Django's database connections around each call, as its handlers do around a request."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from django import db


def renewing(start: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap the function that starts a call, and returns its outcome or a coroutine for the rest."""
    # Without the check, the first call on a persistent connection fails after a restart of the
    # database.
    for options in db.connections.databases.values():
        options["CONN_HEALTH_CHECKS"] = True
    db.connections.close_all()

    def start_call(*arguments: Any) -> Any:
        _renew()
        try:
            started = start(*arguments)
        finally:
            _renew()
        return _in_own_thread(started) if inspect.isawaitable(started) else started

    return start_call


def close_before_fork() -> None:
    """Close the connections and their pools, which forked processes must not share."""
    db.connections.close_all()
    for alias, options in db.connections.databases.items():
        if options.get("OPTIONS", {}).get("pool"):
            with suppress(AttributeError):  # the option of another backend
                db.connections[alias].close_pool()


def _renew() -> None:
    """Close the connections of this thread that are broken or older than CONN_MAX_AGE."""
    db.reset_queries()
    with suppress(db.Error):  # it must not replace the outcome of the call
        db.close_old_connections()


async def _in_own_thread(call: Awaitable[Any]) -> Any:
    """Give the queries of a coroutine a separate thread, as ASGI does.

    The thread starts with the first query.
    """
    from asgiref.sync import SyncToAsync, ThreadSensitiveContext

    context: Any = ThreadSensitiveContext()
    async with context:
        try:
            return await call
        finally:
            # Nothing waits for the thread: after a timeout its query may still run.
            if thread := SyncToAsync.context_to_thread_executor.pop(context, None):
                thread.submit(db.connections.close_all)
                thread.shutdown(wait=False)
