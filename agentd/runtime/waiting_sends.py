"""The `asend` of background tasks between calls: a message needs a call, so it waits for the next one."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import Any

from flowctl.portable.sending import Request


class WaitingSends:
    """The sends that wait in one executor, oldest first."""

    def __init__(self) -> None:
        self.expects_calls = False
        """Whether a next call may come; a hook that waited for one would never end."""
        self._requests: dict[Any, Request] = {}
        """By the future that their sender awaits."""
        self._is_reported = False

    def may_wait(self) -> bool:
        """Return whether this coroutine is a background task in the loop of the executor."""
        import asyncio  # it takes time to load

        if not self.expects_calls or threading.current_thread() is not threading.main_thread():
            return False
        cancelling = getattr(asyncio.current_task(), "cancelling", None)  # from Python 3.11 on
        return not (cancelling and cancelling())

    async def wait(self, request: Request) -> Any:
        """Return the handle of a message when a call has taken it."""
        import asyncio

        if not self._is_reported:
            self._is_reported = True
            logging.getLogger("flowctl").warning(
                "%s.asend() of a background task waits for the next call of this executor, "
                "and is sent only if that succeeds",
                request.task.name,
            )
        future = asyncio.get_running_loop().create_future()
        self._requests[future] = request
        try:
            return await future
        finally:
            if self._requests.pop(future, None):
                logging.getLogger("flowctl").error(
                    "%s() was not sent: its background task was cancelled before the next call",
                    request.task.name,
                )

    def send_all(self, send: Callable[[Request], Any]) -> None:
        """Send for the waiting tasks, which do not run during a plain function."""
        for future in list(self._requests):
            if future.cancelled():
                continue
            try:
                future.set_result(send(self._requests.pop(future)))
            except Exception as error:
                future.set_exception(error)
