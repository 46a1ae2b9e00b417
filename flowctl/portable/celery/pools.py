"""The pools of Celery's workers. Pure."""

from __future__ import annotations

from typing import Any

GREEN = ("gevent", "eventlet")
SHARING = ("thread", *GREEN)
"""The pools in which tasks share a process."""


def pool_of(conf: Any) -> str:
    """Return the kind of `worker_pool`: solo, prefork or one of `SHARING`.

    The setting is an alias, a path or a class.
    """
    return next((kind for kind in ("solo", *SHARING) if kind in str(conf.worker_pool)), "prefork")
