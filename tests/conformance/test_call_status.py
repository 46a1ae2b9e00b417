"""The status of a call stays true when its key is repeated, its network is deleted, or it is lost."""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from starlette.requests import Request

from flowctl.api.access import Limits
from flowctl.api.calls import CallHandlers
from flowctl.api.streams import Streams
from flowctl.base.config.settings import load
from flowctl.client.handles import Handle
from flowctl.client.session import ClientSession
from flowctl.errors import CallFailed, NotFound
from flowctl.model.calls.messages import SendOptions
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import NetworkSpec, Socket
from flowctl.model.states import CallStatus
from flowctl.services.access import tokens
from flowctl.services.calls import calls, outcomes, queued
from flowctl.services.calls.replies import Requester
from flowctl.services.calls.results import RecordedCall
from flowctl.services.control import Control, open_control
from flowctl.services.networks import networks
from flowctl.services.queues import queues
from flowctl.state.store import Store
from tests.support import stores

ONE, TWO = [calls.json_payload("1")], [calls.json_payload("2")]
HOUR = 3600.0


@pytest.fixture
def control(store: Store, tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        yield replace(opened, store=store).for_user("cli", "flowctl test")


@pytest.fixture
def socket(control: Control) -> Socket:
    apply(control, "work", "other")
    queues.ensure(control, queues.model_queue_names(control))
    return control.store.flows.socket("p.work", "n")


@pytest.fixture
def session(control: Control) -> ClientSession:
    made = ClientSession(control.settings)
    made._control = control
    return made


@pytest.fixture
def get_result(session: ClientSession) -> Callable[[str], int]:
    """Return a function that requests the result of a call from the HTTP API, and returns the status code."""
    _, secret = tokens.add(session.control, "web", Role.OPERATOR)
    server, headers = (
        CallHandlers(session, Limits(), Streams(session, Limits())),
        [(b"authorization", f"Bearer {secret}".encode())],
    )

    def get(call_id: str) -> int:
        request = Request({"type": "http", "path_params": {"name": call_id}, "headers": headers})
        return asyncio.run(server.result(request)).status_code

    return get


def apply(control: Control, *sockets: str) -> None:
    stores.apply(
        control.store, NetworkSpec(name="n", processors=(stores.processor("p", *sockets),))
    )


def record(control: Control, call_id: CallId, status: CallStatus) -> None:
    control.store.traffic.recorder.commit(
        [stores.finished_commit(call_id, network="n", socket="p.work", status=status)]
    )


def test_a_repeated_key_does_not_overtake_its_delayed_call(
    control: Control, socket: Socket
) -> None:
    (first,) = calls.send(control, socket, ONE, SendOptions(key="k", delay=HOUR))
    assert Requester(control).send(socket, ONE, SendOptions(key="k")).ids == (first,)
    repeated, second = calls.send(control, socket, [*ONE, *TWO], SendOptions(key="k").for_list())
    assert repeated == first
    assert [
        (message.id, message.body, bool(message.delayed_until))
        for message in queues.peek(control, socket.queue)
    ] == [(second, b"2", False), (first, b"1", True)]


def test_the_key_of_a_finished_call_sets_no_timer(control: Control, socket: Socket) -> None:
    (call_id,) = calls.send(control, socket, ONE, SendOptions(key="k"))
    record(control, call_id, CallStatus.FINISHED)
    assert calls.send(control, socket, ONE, SendOptions(key="k", delay=HOUR)) == [call_id]
    assert control.store.timers.find(call_id) is None


@pytest.mark.slow
@pytest.mark.parametrize("delay", [0.0, HOUR])
@pytest.mark.parametrize("is_orphan", [False, True])
def test_calls_stay_cancelled_when_their_network_is_purged(
    socket: Socket,
    session: ClientSession,
    get_result: Callable[[str], int],
    delay: float,
    is_orphan: bool,
) -> None:
    control = session.control
    (call_id,) = calls.send(control, socket, ONE, SendOptions(delay=delay))
    record(control, CallId("earlier"), CallStatus.FINISHED)
    if is_orphan:
        apply(control, "other")
    assert networks.delete(control, "n", purge=True)["call"] == 1
    assert queues.count_waiting(control, [socket.queue]) == {}
    assert queued.find(control, call_id).call.status is CallStatus.CANCELLED
    assert Handle(session, RecordedCall(call_id)).status == "cancelled"
    with pytest.raises(CallFailed, match="purged"):
        get_result(call_id)


def test_polling_over_http_ends_when_no_result_can_come(
    control: Control,
    socket: Socket,
    get_result: Callable[[str], int],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(outcomes, "SEARCH_INTERVAL", 0.0)
    (call_id,) = calls.send(control, socket, ONE)
    assert [get_result(call_id) for _ in range(3)] == [202] * 3
    control.broker.purge(socket.queue)
    assert get_result(call_id) == 202
    monkeypatch.setattr(outcomes, "SEARCH_INTERVAL", HOUR)
    for _ in range(2):
        with pytest.raises(NotFound, match="no result will come"):
            get_result(call_id)


def test_a_call_between_attempts_is_not_described_as_being_on_a_worker(
    control: Control, socket: Socket
) -> None:
    (call_id,) = calls.send(control, socket, ONE)
    record(control, call_id, CallStatus.RETRYING)
    assert calls.progress(control, [call_id])[1].endswith("it waits for its next attempt")
