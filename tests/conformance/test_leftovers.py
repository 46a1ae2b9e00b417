"""The tasks that a withdrawn canary has added stay for its runs, and belong to no version."""

from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta

import pytest

import flowctl
from flowctl.errors import Refused
from flowctl.model.cluster.access import Role
from flowctl.services.control import Control
from flowctl.services.networks import rollout_ends, versions
from schedulerd import leftovers
from tests.conformance.test_replaced_rollouts import python
from tests.conformance.test_state_rollouts import (
    BOTH,
    NEW,
    OLD,
    WITH_G,
    apply,
    apply_processors,
    assignment,
    connect,
    deployed,
    socket_names,
)
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.advice import run_command

pytestmark = pytest.mark.slow


def upgraded(control):
    deployed(control.for_user("cli"))
    stores.beat(control.store, "h", version=flowctl.__version__)
    return control.for_user("cli")


@pytest.fixture
def me(store, state_url, tmp_path) -> Iterator[Control]:
    with connect(state_url, tmp_path) as control:
        yield upgraded(control)


@pytest.fixture(autouse=True)
def _without_quiet_time(monkeypatch):
    monkeypatch.setattr(leftovers, "QUIET", timedelta(0))


def command(control, line):
    code, output = run_command(control.for_user("cli"), line.split())
    assert code == 0, output


def serving(control, rollout):
    control.store.rollouts.note(rollout, serving_at=control.clock.now())
    return rollout


def codes(control):
    """Return the code of the stable side, that of the other side, and the sockets that only it has."""
    assigned = assignment(control)
    side = assigned.canary
    other = side and (side.processor.spec.source.code, side.new_sockets)
    return assigned.processor.spec.source.code, other


@pytest.mark.parametrize("end", ["rollout abort n", "undo -y", "restore n@1 -y"])
def test_the_code_of_the_canary_serves_its_task_while_a_call_waits(me, end):
    stable = me.store.flows.spec("n")
    serving(me, apply(me, WITH_G, 10, sockets=BOTH))
    command(me, "send n/p.g 1")
    command(me, end)

    assert leftovers.remove_unneeded(me, None) == 1
    assert codes(me) == (OLD, (WITH_G, ("p.g",)))
    assert assignment(me).canary.old_sockets == ("p.f",)
    assert (
        me.store.flows.spec("n") == versions.spec(me, versions.VersionAddress("n", "", 3)) == stable
    )
    with pytest.raises(Refused, match=r"may still need p\.g"):
        me.store.renaming.network("n", "m", [])

    command(me, "queue purge n.p.g -y")
    assert leftovers.remove_unneeded(me, None) == 0
    assert (codes(me), socket_names(me)) == ((OLD, None), ["p.f"])


def test_a_leftover_outlasts_later_releases_and_waits_during_their_canaries(me):
    serving(me, apply(me, WITH_G, 10, sockets=BOTH))
    later = apply(me, NEW, 10)
    assert [socket.name for socket in assignment(me).sockets] == ["p.f"]
    assert [spec.name for spec in assignment(me).of_canary().sockets] == ["p.f"]

    rollout_ends.promote(me, later, "good")
    assert codes(me) == (NEW, (WITH_G, ("p.g",)))


@pytest.mark.parametrize("share", [0, 10])
def test_a_release_with_the_task_takes_it_over(me, share):
    rollout_ends.withdraw(me, serving(me, apply(me, WITH_G, 10, sockets=BOTH)), "fails")
    before = me.store.flows.socket("p.g", "n").id

    repair = f"{WITH_G}\n# repaired"
    apply(me, repair, share, sockets={"f": {}, "g": {"retry": 2}})
    assert me.store.rollouts.leftovers() == []
    assert me.store.flows.socket("p.g", "n").id == before
    assert codes(me) == ((OLD, (repair, ("p.g",))) if share else (repair, None))


def test_an_added_processor_stays_too_and_ends_with_its_network(me):
    apply_processors(me, {"p": python(NEW), "q": python(NEW)}, "10%")
    rollout_ends.withdraw(me, serving(me, me.store.rollouts.active("n")[0]), "fails")
    assert [spec.name for spec in me.store.flows.spec("n").processors] == ["p"]
    assert socket_names(me) == ["p.f", "q.f"]

    command(me, "delete network n -y")
    command(me, "undo -y")
    assert socket_names(me) == ["p.f"]


def test_the_processor_of_a_leftover_stays_while_a_call_waits(me):
    others = {"q": python(OLD)}
    apply_processors(me, others | {"p": python(OLD)})
    added = others | {"p": python(WITH_G) | {"sockets": BOTH}}
    rollout_ends.withdraw(me, serving(me, apply_processors(me, added, "10%").rollout), "fails")
    command(me, "send n/p.g 1")
    with pytest.raises(Refused, match=r"leave work behind: .* in n\.p\.g"):
        apply_processors(me, others)
    _, output = run_command(me.for_user("cli"), ["delete", "processor", "n/p", "-y"])
    assert "flowctl delete processor n/p --force" in output

    command(me, "queue purge n.p.g -y")
    apply_processors(me, others)
    assert socket_names(me) == ["q.f"]


def test_the_account_of_a_scheduler_keeps_and_removes_leftovers(shared_postgres, tmp_path):
    with closing(Team(shared_postgres)) as team, connect(team.url(OWNER), tmp_path) as owner:
        team.add("boss", Role.SCHEDULER)
        developer = upgraded(owner)
        processors = {"p": python(WITH_G) | {"sockets": BOTH}, "q": python(NEW)}
        rollout = serving(developer, apply_processors(developer, processors, "10%").rollout)

        with connect(team.url("boss"), tmp_path) as scheduler:
            rollout_ends.withdraw(scheduler, rollout, "fails")
            assert socket_names(owner) == ["p.f", "p.g", "q.f"]
            assert leftovers.remove_unneeded(scheduler, None) == 0
        assert socket_names(owner) == ["p.f"]
