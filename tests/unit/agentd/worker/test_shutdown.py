"""When a worker that is to end does so."""

from agentd.worker.shutdown import ACKNOWLEDGE_SECONDS, CUT_SECONDS, Shutdown
from tests.support.executor_harness import Still


def test_only_a_request_to_cut_short_limits_the_time_of_calls() -> None:
    clock = Still()
    shutdown = Shutdown(clock, lambda: None)
    shutdown.begin()
    shutdown.begin()  # as by an agent that was restarted
    clock.seconds += 86400
    assert not shutdown.is_complete(has_executors=True, has_deliveries=True)
    shutdown.cut_short()
    clock.seconds += CUT_SECONDS
    assert shutdown.is_complete(has_executors=True, has_deliveries=True)


def test_the_last_calls_are_acknowledged_unless_their_outputs_are_blocked() -> None:
    clock = Still()
    shutdown = Shutdown(clock, lambda: None)
    shutdown.begin()
    assert not shutdown.is_complete(has_executors=False, has_deliveries=True)
    assert shutdown.is_complete(has_executors=False, has_deliveries=False)
    clock.seconds += ACKNOWLEDGE_SECONDS
    assert shutdown.is_complete(has_executors=False, has_deliveries=True)
