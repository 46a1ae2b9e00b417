"""When a call has taken too long, and what its failure names as the usual cause."""

from math import inf

from agentd.worker.call.routing import CallOutput
from agentd.worker.call.streams import CREDITS, Stream
from agentd.worker.executors.outcomes import from_timeout
from flowctl.base.clock import SystemClock
from flowctl.model.networks.flow import Source, SourceKind
from tests.support.flows import NOW, item, route


def test_program_timeout_suggests_flushing() -> None:
    command = Source(kind=SourceKind.COMMAND, command=("sed", "s/a/b/"))
    failure = from_timeout(item(route(source=command)), 2.5, SystemClock()).failure
    assert failure is not None
    assert failure.type == "timeout"
    assert failure.message.startswith("it ran longer than 2.5 s; a program must flush its output")


def test_the_time_limit_of_a_stream_omits_only_its_waits_for_full_queues() -> None:
    call = item(route())
    call.stream = Stream()
    call.start(100.0, NOW)
    assert call.time_out_at(10.0) == 110.0
    for _ in range(CREDITS):
        call.stream.add(CallOutput(body=b"1"), ends_portion=True, now=102.0)
    assert call.time_out_at(10.0) == inf
    call.stream.resume(1, now=132.0)
    assert call.time_out_at(10.0) == 140.0
