"""Retention does not rely on a reading of the database's clock that is some seconds old."""

import time
from datetime import timedelta

from flowctl.base.config.settings import load
from flowctl.model.cluster.retention import DAY
from flowctl.services.control import open_control
from schedulerd.policy import Policy
from schedulerd.retention import retire
from tests.support.stores import finished_commit


def test_new_records_stay_after_the_clock_was_set_back(postgres_migrated_url, tmp_path):
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": postgres_migrated_url})
    settings.paths.make()
    with open_control(settings) as control:
        recorder = control.store.traffic.recorder
        now = control.clock.now()
        old = finished_commit("old", finished_at=now - timedelta(days=30))
        recorder.commit([old, finished_commit("new", finished_at=now)])
        control.clock.follow(time.time() + 30 * DAY)  # the last reading before the jump
        retire(control, Policy())
        assert list(recorder.known_calls(["old", "new"])) == ["new"]
