"""The event loop that is marked as running in this thread, while it waits for other code."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Return the loop of this thread, if one runs."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


@contextmanager
def running_loop_hidden() -> Iterator[None]:
    """Let another loop run inside a `with` block.

    A thread has one running loop and one present task, and no task starts while there is one. These
    functions of asyncio are documented for the authors of loops, in spite of their names.
    """
    with ExitStack() as restore:
        if loop := running_loop():
            if task := asyncio.current_task(loop):
                asyncio._leave_task(loop, task)  # noqa: SLF001
                restore.callback(asyncio._enter_task, loop, task)  # noqa: SLF001

            asyncio._set_running_loop(None)  # noqa: SLF001
            restore.callback(asyncio._set_running_loop, loop)  # noqa: SLF001
        yield
