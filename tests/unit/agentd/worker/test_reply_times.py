"""The times of a call in its reply, for senders that request them."""

from datetime import timedelta

from msgspec.structs import replace

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit.replies import replies_of
from flowctl.base.clock import boot_id
from flowctl.broker.replies import TIMES, read_reply, reply_message
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.timing import WorkerTimes
from tests.support.flows import message, route
from tests.support.stores import NOON, finished_commit


def timed_commit() -> Finished:
    """Return the commit of a call received at noon, started after 1 s and ended after 3 s."""
    done = finished_commit("c1", result=b"1")
    started, over = NOON + timedelta(seconds=1), NOON + timedelta(seconds=3)
    done.call = replace(
        done.call, received_at=NOON, started_at=started, finished_at=over, duration=1.5
    )
    return done


def item(started: float = 100.0, **extra: str) -> ActiveCall:
    request = message(reply_to="here", extra=extra)
    return ActiveCall([(1, 1)], request, route(), NOON, delivered=98.5, started=started)


def test_times_reach_the_sender_that_requested_them() -> None:
    ((request, answer),) = replies_of(item(**{TIMES: "yes"}), timed_commit(), (102.5, 103.0))
    came = read_reply(reply_message(request, answer).message)
    assert came is not None
    assert came.times == WorkerTimes(
        boot_id=boot_id(), delivered=98.5, received=99.0, started=100.0, ran=1.5, ended=102.0, committing=102.5, committed=103.0,
    )  # fmt: skip


def test_other_replies_contain_none() -> None:
    ((request, answer),) = replies_of(item(), timed_commit(), (102.5, 103.0))
    assert TIMES not in reply_message(request, answer).message.extra
    ((_, answer),) = replies_of(item(started=0.0, **{TIMES: "yes"}), timed_commit())
    assert answer.times is None
