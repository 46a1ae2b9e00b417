"""A step that can pause in the middle, as a committer does while it waits for the database.

It has a thread of the system for its stack. That thread runs only while its caller waits, so the order stays fixed.
"""

import threading
from collections.abc import Callable
from queue import SimpleQueue


class PausableStep:
    def __init__(self, step: Callable[[], float | None]) -> None:
        self.has_ended = False
        self._step = step
        self._resumptions: SimpleQueue[BaseException | None] = SimpleQueue()
        self._results: SimpleQueue[float | BaseException | None] = SimpleQueue()
        threading.Thread(target=self._run, daemon=True).start()

    def resume(self, error: BaseException | None = None) -> float | None:
        """Run it until it pauses or ends, and return when it continues. Its pause raises `error`."""
        self._resumptions.put(error)
        result = self._results.get()
        if isinstance(result, BaseException):
            raise result
        return result

    def pause(self, until: float) -> None:
        """In the step: let `resume` return."""
        self._results.put(until)
        if error := self._resumptions.get():
            raise error

    def _run(self) -> None:
        self._resumptions.get()
        result: float | BaseException | None
        try:
            result = self._step()
        except BaseException as error:  # noqa: BLE001 - `resume` raises it
            result = error

        self.has_ended = True
        self._results.put(result)
