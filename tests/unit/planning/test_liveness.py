from datetime import timedelta

import pytest

from flowctl.model.states import AgentStatus
from flowctl.planning.liveness import LastBeat, judge, record_beats
from tests.support.fleets import START, agent

LIMITS = {"suspect_after": 10, "lost_after": 30}


@pytest.mark.parametrize(
    ("status", "silence", "suspect", "lost"),
    [
        (AgentStatus.RUNNING, 9.9, (), ()),
        (AgentStatus.RUNNING, 10, ("h1",), ()),
        (AgentStatus.DRAINING, 10, ("h1",), ()),
        (AgentStatus.SUSPECT, 29, (), ()),
        (AgentStatus.SUSPECT, 30, (), ("h1",)),
        (AgentStatus.RUNNING, 30, (), ("h1",)),
        (AgentStatus.LOST, 99, (), ()),
        (AgentStatus.STOPPED, 99, (), ()),
    ],
)
def test_missed_heartbeats_make_an_agent_suspect_then_lost(status, silence, suspect, lost):
    verdict = judge([agent(status=status)], {"h1": LastBeat(START, 100)}, 100 + silence, **LIMITS)
    assert (verdict.suspect, verdict.lost) == (suspect, lost)


def test_never_seen_agent_gets_the_full_grace_period():
    assert judge([agent()], {}, 1e9, **LIMITS).lost == ()


def test_only_a_new_heartbeat_resets_the_timeout():
    later = START + timedelta(hours=9)
    beats = record_beats({}, [("h1", START), ("h2", START)], 5.0)
    beats = record_beats(beats, [("h1", later), ("h2", START)], 7.0)
    assert beats == {"h1": LastBeat(later, 7.0), "h2": LastBeat(START, 5.0)}
    assert record_beats(beats, [], 8.0) == {}
