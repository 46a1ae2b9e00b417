"""Which waits for full queues depend on their own senders."""

from types import SimpleNamespace
from typing import Any

from agentd.worker.commit.cyclic_waits import find_cyclic
from flowctl.model.cluster.fleet import CallReport, LongCall, QueueWait
from tests.support.flows import NOW, plug

BACK = plug("pong.run", "ping.run")


def wait(socket: str, queue: str) -> QueueWait:
    return QueueWait(queue=queue, sockets=(socket,), since=NOW)


def cyclic(own: list[QueueWait], *others: QueueWait, stream: str = "") -> set[tuple[str, str]]:
    """Return the cyclic waits of a worker of `shop`; each other wait is reported by its processor."""
    streams = (LongCall(id="c1", socket=stream, since=NOW, is_stream=True),) if stream else ()

    def workers(_network: str, processor: str) -> list[Any]:
        waits = tuple(other for other in others if other.sockets[0].startswith(f"{processor}."))
        reports = (None, CallReport(queue_waits=waits, long_calls=streams))
        return [SimpleNamespace(call_report=report) for report in reports]

    store = SimpleNamespace(
        fleet=SimpleNamespace(workers=workers), flows=SimpleNamespace(plugs=lambda _: [BACK])
    )
    control: Any = SimpleNamespace(store=store)
    return find_cyclic(control, "shop", own)


def test_a_line_of_waits_is_no_cycle() -> None:
    own = [wait("ping.run", "shop.ping.next"), wait("ping.next", "shop.pong.run")]
    assert cyclic(own, wait("pong.run", "shop.last.run")) == set()


def test_a_cycle_in_one_worker_does_not_include_its_entry() -> None:
    own = [wait("p.entry", "shop.p.a"), wait("p.a", "shop.p.b"), wait("p.b", "shop.p.a")]
    assert cyclic(own) == {("p.a", "shop.p.b"), ("p.b", "shop.p.a")}


def test_a_cycle_passes_other_workers_and_plugs() -> None:
    others = wait("mid.run", "shop.pong.run"), wait("pong.run", BACK.queue)
    assert cyclic([wait("ping.run", "shop.mid.run")], *others) == {("ping.run", "shop.mid.run")}


def test_a_waiting_stream_stops_the_other_sockets_of_its_processor() -> None:
    own, other = [wait("ping.run", "shop.pong.save")], wait("pong.run", BACK.queue)
    assert cyclic(own, other) == set()
    assert cyclic(own, other, stream="pong.run") == {("ping.run", "shop.pong.save")}
