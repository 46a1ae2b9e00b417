"""The work of a call in a local flow, counted in ways that do not depend on the machine."""

from unittest import mock

import peewee
import pytest

from flowctl import LocalFlow
from tests.support.projects import write

RECIPE = """
network: clock
processors:
  p:
    source: {code: "def tick(x=None): return 1"}
    sockets:
      tick: {every: 1m, overlap: skip}
      later: {task: tick}
"""


@pytest.fixture
def flow(tmp_path):
    """A flow whose schedule has fired a few times."""
    with LocalFlow() as opened:
        opened.load(write(tmp_path, {"clock.yaml": RECIPE}) / "clock.yaml")
        opened.send("p.later")
        opened.advance("150s")
        yield opened


def connection_of(flow):
    return flow._control.store._database._session().connection


def spy(owner, name):
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


def test_further_calls_generate_no_sql(flow):
    with spy(peewee.Context, "query") as generate:
        flow.send("p.later")
        flow.advance("3m")
    assert generate.call_count == 0
    assert len(flow.results("p.tick")) == 5


def test_the_scheduler_looks_for_other_work_once_for_each_scheduled_call(flow):
    def rounds_in(duration):
        with spy(type(flow._queue.scheduler), "run") as run:
            flow.advance(duration)
        return run.call_count

    assert rounds_in("6m") - rounds_in("1m") == 5


def test_commits_do_not_wait_for_the_disk(flow):
    assert connection_of(flow).execute("PRAGMA synchronous").fetchone() == (0,)
