"""Who is told what a call came to."""

from msgspec.structs import replace

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit.replies import replies_from_record, replies_of
from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.services.calls.replies import is_whole
from tests.support.flows import message, route
from tests.support.stores import NOON, finished_commit


def item(reply_to: str = "here") -> ActiveCall:
    return ActiveCall([(1, 1)], message(reply_to=reply_to), route(), NOON)


def test_requester_receives_the_return_value() -> None:
    mine = item()
    ((request, answer),) = replies_of(mine, finished_commit("c1", result=b"[1]"))
    assert request is mine.message
    assert (answer.id, answer.status, answer.result.body) == ("c1", CallStatus.FINISHED, b"[1]")
    assert replies_of(item(""), finished_commit("c1")) == []


def test_failure_sends_a_reply_and_retry_does_not() -> None:
    failed = finished_commit("c1", result=None, status=CallStatus.FAILED)
    failed.call = replace(failed.call, failure=Failure(type="E", message="no"))
    ((_, answer),) = replies_of(item(), failed)
    assert answer.failure == failed.call.failure
    assert answer.result is None
    again = finished_commit("c1", result=None, status=CallStatus.RETRYING)
    assert replies_of(item(), again) == []


def test_all_senders_of_joined_values_get_a_reply() -> None:
    mine = item()
    mine.joined = (message("c0", reply_to="there"), message("c9"))
    answers = replies_of(mine, finished_commit("c1", result=b"1"))
    assert [request.id for request, _ in answers] == ["c1", "c0"]


def test_already_finished_call_sends_a_hint() -> None:
    ((request, hint),) = replies_from_record([item()])
    assert request.reply_to == "here"
    assert not is_whole(hint)
    assert replies_from_record([item("")]) == []
