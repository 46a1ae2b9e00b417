"""`Handle`: what a sender can do with a call. `flowctl.client.handles` implements it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterator
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Generic, Protocol

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    from flowctl.portable.tasks.run_summaries import RunSummary

    T_co = TypeVar("T_co", covariant=True, default=Any)  # a bare `Handle` stays valid
else:
    from typing import TypeVar

    T_co = TypeVar("T_co", covariant=True)
R = TypeVar("R")
Timeout = float | str | timedelta | datetime | None


class DeclaredTask(Protocol[T_co]):
    """What a handle needs of a `Task`."""

    app: Any
    socket: str

    def handle(self, call_id: str) -> Handle[T_co]:
        """Return the handle of one of its calls."""
        ...


class Handle(ABC, Generic[T_co]):
    """A call that was sent; `Handle[Invoice]` is one whose result is an `Invoice`."""

    @property
    @abstractmethod
    def id(self) -> str:
        """The ID of the call, for `Flow.handle` in any process.

        For several values that are combined in a join, it is that of the last.
        """

    @abstractmethod
    def result(self, timeout: Timeout = None) -> T_co:
        """Wait for the result of the function, without a limit unless `timeout` is given.

        Raises:
            CallFailed: the call failed; `traceback` is that of the function.
            TimedOut: the call did not end in time. It continues, so this can be called again.
            Refused: its processor does not record results.
        """

    @abstractmethod
    async def aresult(self, timeout: Timeout = None) -> T_co:
        """Return the same as `result`, without blocking the event loop. It can be cancelled.

        Raises:
            CallFailed: the call failed.
            TimedOut: the call did not end in time.
            Refused: its processor does not record results.
        """

    @abstractmethod
    def run_result(self, task: DeclaredTask[R], timeout: Timeout = None) -> R:
        """Wait until all calls of its run have ended, and return the result of a task in it.

        Raises:
            CallFailed: the task has no result, because a call of the run has failed.
            TimedOut: the run did not end in time. It continues.
            Refused: the run did not reach the task, or called it several times.
        """

    @abstractmethod
    async def arun_result(self, task: DeclaredTask[R], timeout: Timeout = None) -> R:
        """Return the same as `run_result`, from a thread."""

    @abstractmethod
    def run_summary(self) -> RunSummary:
        """Return the status of its whole run, and how many of its parts are done.

        It does not wait, and its cost does not grow with the calls that have finished.
        """

    @abstractmethod
    async def arun_summary(self) -> RunSummary:
        """Return the same as `run_summary`, without blocking the event loop."""

    @abstractmethod
    def stream(self, timeout: Timeout = None, *, start: int = 0) -> Iterator[Any]:
        """Yield the values of a socket with `stream: true` as they come.

        Each is yielded once, from number `start` on.

        Any process can read them, also after the call has ended. The call continues if the reader
        stops.

        Raises:
            CallFailed: the call failed, after the values that it had yielded.
            TimedOut: the next value did not come within `timeout`.
            Refused: the socket is no stream, or its processor does not record results.
        """

    @abstractmethod
    def astream(self, timeout: Timeout = None, *, start: int = 0) -> AsyncIterator[Any]:
        """Yield the same as `stream`, without blocking the event loop."""

    @abstractmethod
    def keep(self, answer: Any) -> None:
        """Store the outcome of the call."""

    @property
    @abstractmethod
    def is_known(self) -> bool:
        """Whether the outcome is known.

        Then `result` does not wait, unless a failed call runs again.
        """

    @property
    @abstractmethod
    def call(self) -> Any:
        """The current record of the call.

        Raises:
            NotFound: no worker has received the call yet, or its record has expired.
        """

    @property
    @abstractmethod
    def status(self) -> str:
        """A `CallStatus`, or `queued` until a worker has received the call.

        A handle that was made from an ID is `unknown` if no queue and no record has that ID.
        """

    @property
    @abstractmethod
    def progress(self) -> Any:
        """The last value that the call reported, or None.

        A call reports with `Context.progress` or `emit("data", ...)`.

        It is about a second old at most.
        """

    @property
    @abstractmethod
    def dropped_sends(self) -> list[Any]:
        """The sends of its attempts that did not leave.

        Each has `attempt`, `count`, `is_exact` and `reason`.
        """

    @property
    @abstractmethod
    def done(self) -> bool:
        """Whether the call has ended, successfully or not."""

    @abstractmethod
    def trace(self) -> Any:
        """Return all calls of its run so far; `print` shows them as a tree.

        Raises:
            NotFound: no call of the run is recorded yet.
        """

    @abstractmethod
    def cancel(self, *, run: bool = False) -> bool:
        """Cancel the call; waiting for its result then raises `CallFailed` of the kind `cancelled`.

        With `run`, cancel all calls of its run: running, waiting in joins, and queued. Return
        whether all workers have confirmed that they will not start them, which takes a fraction of
        a second; False if one does not respond.

        Raises:
            Refused: the call has ended, or waits in a join and `run` is not given.
        """

    @abstractmethod
    def approve(self, comment: str = "") -> None:
        """Approve the call, or the only call of its run that waits for a decision.

        Raises:
            Refused: it waits for none, or not yet.
            Denied: the account lacks the right `approve`.
        """

    @abstractmethod
    def reject(self, comment: str = "") -> None:
        """Reject it; waiting for its result then raises `CallFailed` of the kind `rejected`.

        See `approve`.
        """

    @abstractmethod
    async def astatus(self) -> str:
        """Return the same as `status`, without blocking the event loop."""

    @abstractmethod
    async def aprogress(self) -> Any:
        """Return the same as `progress`, without blocking the event loop."""

    @abstractmethod
    async def atrace(self) -> Any:
        """Return the same as `trace`, without blocking the event loop."""

    @abstractmethod
    async def acancel(self, *, run: bool = False) -> bool:
        """Do the same as `cancel`, without blocking the event loop."""
