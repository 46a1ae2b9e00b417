"""Compares the process before and after the import of the user's code."""

from __future__ import annotations

import gc
import sys
import time
from contextlib import suppress

from .process import open_descriptors, private_memory, thread_ids

_HEAVY_BYTES = 20 << 20
_HEAVY_SECONDS = 1.0
"""What an import must cost to be reported."""


class ImportWatch:
    """Made before the import."""

    def __init__(self) -> None:
        self._descriptors = open_descriptors()
        self._threads = thread_ids()
        self._memory = private_memory()
        self._cpu_seconds = time.process_time()

    def avoidable_cost(self) -> dict[str, float]:
        """Return the cost of a heavy import that could be forked, as entries for READY."""
        memory = private_memory() - self._memory
        seconds = time.process_time() - self._cpu_seconds
        if (memory < _HEAVY_BYTES and seconds < _HEAVY_SECONDS) or self._find_obstacles():
            return {}
        return {"import_bytes": memory, "import_seconds": seconds}

    def obstacles(self) -> list[str]:
        """Close the connections that open again by themselves; describe what else is left."""
        close_django_connections()
        _close_redis_connections()
        gc.collect()  # garbage may have open files
        return self._find_obstacles()

    def fatal_obstacles(self) -> list[str]:
        """Describe the obstacles with which forked executors can hang, whatever the code does."""
        from .fork_obstacles import find_fatal_obstacles  # most executors never need it

        return find_fatal_obstacles(self._threads)

    def _find_obstacles(self) -> list[str]:
        from .fork_obstacles import find_obstacles

        return find_obstacles(self._threads, self._descriptors)


def close_django_connections() -> None:
    """Close the connections to databases and caches, which Django opens again when needed."""
    from flowctl.portable.django.loading import is_set_up

    if is_set_up() and "django.db" in sys.modules:
        from flowctl.portable.django.connections import close_before_fork

        close_before_fork()


def _close_redis_connections() -> None:
    """Close the idle connections in the pools of redis-py, which opens them again when needed."""
    if kind := getattr(sys.modules.get("redis.connection"), "ConnectionPool", None):
        for pool in [value for value in gc.get_objects() if issubclass(type(value), kind)]:
            with suppress(Exception):  # a subclass may lack the parameter
                pool.disconnect(inuse_connections=False)
