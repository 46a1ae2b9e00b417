"""The hops of a run: in the order of time, with what was worked and what waited."""

from datetime import timedelta

from msgspec.structs import replace

from flowctl.model.calls.runs import OpenCalls, RunStatus
from flowctl.model.states import CallStatus
from flowctl.output.render.calls.paths import hops, whole
from tests.support import stores


def call(number: int, socket: str, plug: str = "", status: CallStatus = CallStatus.FINISHED):
    at = stores.NOON + timedelta(seconds=number)
    return stores.finished_commit(
        f"{number:032x}", socket=socket, plug=plug, status=status, sent_at=at,
        started_at=at + timedelta(seconds=number), duration=0.5,
    ).call  # fmt: skip


def test_hops_come_in_the_order_of_time_and_add_up():
    made = [call(2, "b.do", "p"), call(0, "a.do"), call(1, "b.do", "p", CallStatus.FAILED)]
    found = hops(made, sockets=False)
    assert [hop.name for hop in found] == ["a", "p", "b"]
    assert found[1].seconds == 2.0
    assert (found[2].calls, found[2].failed, found[2].seconds) == (2, 1, 1.0)
    assert [line[0].text for line in found[2].notes()] == ["✗ 1 failed", "✓ 1 done", "1s in total"]
    assert found[1].summary == "2 messages, waited 2s at most"
    assert whole(found) == "3 calls, 1 failed, ran 1.5s"


def test_undated_message_waits_from_the_previous_call():
    first = call(1, "a.do")
    second = replace(call(3, "b.do", "p"), sent_at=None, parent=first.id)
    assert hops([first, second], sockets=False)[1].seconds == 6.0


def test_sockets_are_distinguished_on_request():
    made = [call(0, "a.one"), call(1, "a.two")]
    assert [hop.name for hop in hops(made, sockets=True)] == ["a.one", "a.two"]


def test_a_waiting_hop_names_what_it_waits_for():
    composition, *others = (call(0, f"{name}.do", "", CallStatus.WAITING) for name in "abcd")
    made = [composition, *(replace(other, started_at=None) for other in others)]
    waits = {
        socket: [OpenCalls(status=status, queue=f"shop.{socket}", count=count, call="x")]
        for socket, status, count in (
            ("b.do", RunStatus.APPROVAL, 1),
            ("d.do", RunStatus.JOIN, 1),
            ("e.do", RunStatus.HELD, 404),
        )
    }
    found = hops(made, sockets=False, waits=waits, gathers=["d.do"])
    assert {hop.name: hop.brief.text for hop in found} == {
        "a": "◇ waiting for steps",
        "b": "◌ 1 waiting for a person",
        "c": "◌ incomplete join",
        "d": "◌ 1 gathered so far",
        "e": "◌ 404 held",
    }


def test_patterns_add_no_running_time() -> None:
    durations = {"parallel": 40.0, "tasks.price": 2.0, "tasks.ship": 3.0}
    calls = [stores.call(name, socket=name, duration=took) for name, took in durations.items()]
    assert whole(hops(calls, sockets=True)) == "3 calls, ran 5s"
