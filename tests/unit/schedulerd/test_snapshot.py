"""One look serves the duties of one moment, and none of a later one."""

from collections.abc import Callable
from typing import Any

from flowctl.errors import BrokerUnavailable
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import REVISION_MAX_AGE, FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.queues import queues


def test_snapshot_is_cached_briefly(
    control: Control, clock: Any, declare: Callable[..., None], beat: Callable[..., Any]
) -> None:
    declare(parse={"concurrency": 2})
    queues.declare(control, queues.specs_of(control.store.flows.sockets(), []))
    survey = SnapshotReader(control, FlowCache(control))
    first = survey.current()
    assert [processor.name for processor in first.fleet.processors] == ["parse"]
    assert set(first.depths) == {"shop.parse.rows", "shop.parse.rows.dead"}
    beat()
    assert survey.current() is first
    clock.pass_(REVISION_MAX_AGE)
    later = survey.current()
    assert (len(first.fleet.agents), len(later.fleet.agents)) == (0, 1)


def test_without_a_broker_there_are_no_depths(
    control: Control, declare: Callable[..., None], monkeypatch: Any
) -> None:
    declare(parse={})

    def away(_names: object) -> None:
        raise BrokerUnavailable("the broker does not answer")

    monkeypatch.setattr(control.broker, "depth", away)
    assert SnapshotReader(control, FlowCache(control)).current().depths == {}
