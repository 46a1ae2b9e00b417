"""Where the time of one call went: monotonic times of its client and of its worker. Pure.

Times of two processes are comparable if both run since the same boot. Between hosts only durations
within each process are known.
"""

from msgspec import Struct

Step = tuple[str, float]
"""A step of a call, and its seconds."""


class WorkerTimes(Struct, frozen=True, array_like=True):
    """The times of a call in its worker, in their order."""

    boot_id: str
    delivered: float
    """The thread of the broker received the message."""
    received: float
    """The main thread received it."""
    started: float
    """It was given to an executor."""
    ran: float
    """Duration of the function in seconds."""
    ended: float
    """The main thread received the outcome."""
    committing: float
    committed: float


class CallTimes(Struct):
    """The times of a call in its client, and those that the worker reported."""

    boot_id: str
    began: float
    sent: float = 0.0
    """The message was given to the broker object."""
    confirmed: float = 0.0
    replied: float = 0.0
    """The thread of the broker received the reply."""
    ended: float = 0.0
    worker: WorkerTimes | None = None

    def steps(self) -> list[Step]:
        """Return the steps in their order; their sum is the time from `began` to `ended`."""
        replied = self.replied or self.ended
        first = ("client: create the message", self.sent - self.began)
        last = ("client: return the result", self.ended - replied)

        worker = self.worker
        if worker is None:
            return [first, ("broker and worker", replied - self.sent), last]

        inside = _inside(worker)
        if worker.boot_id != self.boot_id:
            outside = replied - self.sent - sum(seconds for _, seconds in inside)
            return [first, ("broker and network, both ways", outside), *inside, last]

        accepted = min(self.confirmed, worker.delivered)
        return [
            first,
            ("publish, until confirmed or delivered", accepted - self.sent),
            ("wait in the queue", worker.delivered - accepted),
            *inside,
            ("reply", replied - worker.committed),
            last,
        ]


def _inside(worker: WorkerTimes) -> list[Step]:
    return [
        ("worker: wake its main thread", worker.received - worker.delivered),
        ("worker: give the call to an executor", worker.started - worker.received),
        ("function", worker.ran),
        ("executor: read the input, return the result", worker.ended - worker.started - worker.ran),
        ("worker: prepare the commit", worker.committing - worker.ended),
        ("commit", worker.committed - worker.committing),
    ]
