"""A call that takes too long says what the usual cause is."""

from agentd.worker.executors.outcomes import from_timeout
from flowctl.clock import SystemClock
from flowctl.model.networks.flow import Source, SourceKind
from tests.flows import item, route


def test_program_timeout_suggests_flushing() -> None:
    command = Source(kind=SourceKind.COMMAND, command=("sed", "s/a/b/"))
    failure = from_timeout(item(route(source=command)), 2.5, SystemClock()).failure
    assert failure is not None
    assert failure.type == "timeout"
    assert failure.message.startswith("it ran longer than 2.5 s; a program must flush its output")
