"""The usage of all workers in the heartbeat of their agent."""

from collections.abc import Callable

from agentd.host.host_load import HostLoad
from agentd.host.resources import WorkerUsage
from flowctl.model.cluster.fleet import Resources
from flowctl.model.networks.reservations import Offer

HOST = Resources(offer=Offer(memory=1000))
CALM = WorkerUsage(cpu_percent=1.0, memory=900, executor_memory=100, memory_by_pid={})
BUSY = WorkerUsage(cpu_percent=100.0, memory=900, executor_memory=600, memory_by_pid={})


def heartbeats(is_busy: Callable[[int], bool]) -> dict[int, Resources]:
    """Return the heartbeats of an agent with two workers, by second."""
    load = HostLoad()
    return {
        second: load.add_to(HOST, [BUSY if is_busy(second) else CALM] * 2, second)
        for second in range(0, 300, 2)
    }


def test_lasting_usage_is_reported_and_ends_within_half_a_minute() -> None:
    beats = heartbeats(lambda second: 100 < second <= 200)

    exceeded = [second for second, host in beats.items() if host.is_memory_exceeded]
    assert exceeded == list(range(110, 212, 2))
    computing = [second for second, host in beats.items() if host.cores_used == 2.0]
    assert computing == list(range(130, 232, 2))

    assert (beats[100].memory_used, beats[150].memory_used) == (200, 1200)
    assert beats[0].usable_cores > 0


def test_bursts_are_not_reported_also_at_the_start() -> None:
    beats = heartbeats(lambda second: second % 60 <= 6).values()
    assert max(host.memory_used for host in beats) == 200
    assert max(host.cores_used for host in beats) == 0.02


def test_pauses_between_calls_do_not_end_a_shortage() -> None:
    beats = heartbeats(lambda second: second % 8 != 0)
    assert all(host.is_memory_exceeded for second, host in beats.items() if second >= 20)


def test_an_agent_that_offers_no_memory_is_never_short_of_it() -> None:
    assert not Resources(memory_used=1).is_memory_exceeded
