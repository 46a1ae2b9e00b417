"""Runs the blocking steps of async methods, without making every sender import asyncio."""

from collections.abc import Callable
lazy import asyncio


async def in_thread[**P, T](function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Return the result of a function that runs in a thread of the event loop."""
    return await asyncio.to_thread(function, *args, **kwargs)
