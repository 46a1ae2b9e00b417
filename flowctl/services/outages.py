"""How the sends of users treat a database or a broker that does not answer; daemons wait as usual.

A plain send needs only the broker. So once a send has found the database unreachable, the queries
of later sends fail at once, and each has a fallback. Only a step inside of `needing_database` waits
for it.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from flowctl.base.clock import OutageWait, during_outage, within
from flowctl.errors import Denied, FlowError, Misconfigured, StateUnavailable
from flowctl.services.control import Control

_REFRESH_TIMEOUT = 1.0
"""Seconds for which a send waits for the database if it knows an earlier answer."""
_NEEDS = "needs the database"
# To look up a member takes as long as a call of a function.
_FULL = OutageWait.FULL
_NONE = OutageWait.NONE


class sending(during_outage):  # noqa: N801 - used like a function, as `contextlib.suppress`
    """Surrounds a send of `count` messages; its errors get their `outcomes`.

    A client need not pass its control.
    """

    def __init__(self, control: Control | None = None, count: int = 1) -> None:
        is_daemon = control is not None and control.author is None
        self._chosen = _FULL if is_daemon else _NONE
        self._count = count

    def __exit__(self, *raised: object) -> None:
        during_outage.__exit__(self)
        error = raised[1]
        if isinstance(error, FlowError) and not error.outcomes:
            error.note_send([""] * self._count)


class LastKnown[T]:
    """The last answers of the database by name, which sends use while it is unreachable."""

    def __init__(self) -> None:
        self.answers: dict[str, T] = {}

    def read(self, control: Control, name: str, query: Callable[[], T], subject: str) -> T:
        """Return the answer to a query, or in an outage the last one.

        If the query fails with another error, the last answer is forgotten.

        Raises:
            StateUnavailable: there is neither; the message says that `subject` needs the database.
        """
        earlier = self.answers.get(name)
        if earlier is None:
            with needing_database(control, subject):
                answer = self.answers[name] = query()
            return answer
        try:
            with unless_unreachable():
                answer = self.answers[name] = query()
                return answer
        except FlowError:
            self.answers.pop(name, None)
            raise
        return earlier


@contextmanager
def unless_unreachable(timeout: float = _REFRESH_TIMEOUT) -> Iterator[None]:
    """Leave the block if the database is unreachable, for a caller that knows an earlier answer."""
    try:
        with during_outage(OutageWait.NONE), within(timeout):
            yield
    except StateUnavailable as error:
        if not _is_outage(error):
            raise


@contextmanager
def needing_database(control: Control, subject: str) -> Iterator[None]:
    """Surround a step of a send that fails without the database; `subject` is such as "a delay"."""
    if control.author is None:
        yield
        return
    try:
        with during_outage(OutageWait.SHORT):
            # Only reads have a short time limit, since a write may be large.
            control.store.revision()
            yield
    except StateUnavailable as error:
        if _is_outage(error) and _NEEDS not in error.message:
            error.reword(f"{subject} {_NEEDS}: {error.message}")
        raise


@contextmanager
def committing(ids: Sequence[str]) -> Iterator[None]:
    """Surround the commit that accepts these calls.

    It may take effect although its connection is lost.
    """
    try:
        yield
    except StateUnavailable as error:
        if _is_outage(error):
            error.unconfirmed = tuple(ids)
        raise


def _is_outage(error: StateUnavailable) -> bool:
    """Return whether the database does not answer, as opposed to refusing this user."""
    return not isinstance(error, Denied | Misconfigured)
