"""Watchers of the usage share one request, which wakes no daemon and ends by itself."""

from flowctl.features.monitoring.services import usage_watch
from flowctl.model.cluster.requests import RequestKind
from flowctl.services.control import Control
from tests.support.scheduler_fixtures import HandClock, clock, control

__all__ = ["clock", "control"]


def test_the_request_lasts_while_somebody_watches(control: Control, clock: HandClock) -> None:
    def count() -> int:
        return len(control.store.requests.open([RequestKind.USAGE], clock.now()))

    revision = control.store.revision()
    for _ in range(2):
        for _ in range(6):
            usage_watch.renew(control)
            clock.pass_(10)
            assert count() == 1
        clock.pass_(usage_watch.LASTS.total_seconds())
        assert count() == 0
    assert control.store.revision() == revision
