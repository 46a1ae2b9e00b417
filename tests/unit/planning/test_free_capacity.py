from flowctl.model.states import AgentStatus, Desired
from flowctl.planning.free_capacity import FreeCapacity
from tests.support.fleets import agent, deployment, processor


def test_free_slots_are_the_unassigned_ones():
    agents = [
        agent("h1", 4),
        agent("h2", 4, status=AgentStatus.LOST),
        agent("h3", 2, requested_status=Desired.PAUSED),
        agent("h4", 1),
    ]
    held = [
        deployment("a.deploy1", "h1", 1),
        deployment("a.deploy2", "h1", 2, requested_status=Desired.REMOVED),
        deployment("a.deploy3", "h4", 3),
        deployment("a.deploy4", "nowhere", 3),
    ]
    room = FreeCapacity(agents, held)
    assert [room.free(name) for name in ("h1", "h2", "h3", "h4", "nowhere")] == [1, 0, 0, 0, 0]


def take_one(room, spec, *, packs=False):
    names = [host.name for host in room.best_hosts(spec, 1, packs=packs)]
    room.take(spec, dict.fromkeys(names, 1))
    return names


def test_slots_are_assigned_once():
    room = FreeCapacity([agent("h1", 2), agent("h2", 1)], [])
    assert [take_one(room, processor().spec) for _ in range(4)] == [["h1"], ["h2"], ["h1"], []]


def test_constraints_share_the_same_slots():
    room = FreeCapacity([agent("h1", 1)], [])
    assert take_one(room, processor(host="h1").spec) == ["h1"]
    assert not take_one(room, processor().spec)
    assert not take_one(room, processor().spec, packs=True)


def test_scaling_down_frees_slots():
    room = FreeCapacity([agent("h1", 2)], [deployment("a.deploy1", "h1", 2)])
    room.give_back("h1", 1)
    room.give_back("nowhere", 1)
    assert room.free("h1") == 1
