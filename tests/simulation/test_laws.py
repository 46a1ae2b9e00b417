"""The laws of limits, reports and scopes notice a fault that is planted in the engine."""

import pytest

from agentd.worker.call import partitions
from agentd.worker.intake.cancellations import Cancellations
from flowctl.model.calls.held_calls import HeldCall
from flowctl.state.calls import run_rows
from tests.simulation import report
from tests.simulation.series import SERIES

pytestmark = pytest.mark.slow


def is_noticed(law, series, seeds):
    """Return whether one of these seeds breaks a law, and no known fault explains that."""
    for seed in seeds:
        for outcome in report.failed([report.simulate(SERIES[series](seed))]):
            if any(violation.law == law for violation in outcome.violations):
                return True
    return False


def test_a_limit_whose_keys_share_one_partition_is_noticed(monkeypatch):
    def in_one_partition(**fields):
        return HeldCall(**fields | {"limit_partition": ""})

    monkeypatch.setattr(partitions, "HeldCall", in_one_partition)
    assert is_noticed("limit holds back a call that it allows", "flows", (8, 11))


def test_a_run_that_ends_without_its_queued_calls_is_noticed(monkeypatch):
    monkeypatch.setattr(run_rows, "open_calls", lambda _database, _messages: None)
    assert is_noticed("run is reported as ended too early", "flows", range(25))


def test_a_cancellation_that_workers_ignore_is_noticed(monkeypatch):
    monkeypatch.setattr(Cancellations, "covers", lambda _self, _message: False)
    assert is_noticed("step after its cancellation", "disturbances", range(25))
