"""An agent that cannot read what newer programs stored reports it, and continues when it can."""

from pathlib import Path

from agentd.machine.inputs import AssignmentsRead, DatabaseUnavailable
from flowctl.errors import Misconfigured
from tests.unit.agentd.test_state_sync import Bench


def test_a_spec_that_is_unreadable_here_is_an_outage(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.turn()
    bench.store.broken = Misconfigured("unreadable spec", remedy="upgrade flowctl on this host")
    assert bench.turn() == [DatabaseUnavailable("unreadable spec; upgrade flowctl on this host")]
    bench.store.broken = None
    assert [type(found) for found in bench.turn()] == [AssignmentsRead]
