"""The beginning and the ends of rollouts, on both databases and with accounts."""

import dataclasses
import json
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.errors import Denied, InvalidInput, Refused
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.journal import Author
from flowctl.model.cluster.placement import Assignment, Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.locks import Lock
from flowctl.model.states import WorkerStatus
from flowctl.planning.rollout_reports import sentence
from flowctl.services.access import secret_values
from flowctl.services.control import Control, open_control
from flowctl.services.networks import (
    applying,
    canaries,
    canary_choice,
    recipe_reading,
    release_checks,
    renaming,
    rollout_ends,
    rollouts,
    versions,
)
from flowctl.services.networks.plans import Plan
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

OLD, NEW = "def f(x): return x", "def f(x): return -x"
WITH_G = f"{NEW}\ng = f"
BOTH = {"f": {}, "g": {}}


def connect(url: str, home: Path) -> AbstractContextManager[Control]:
    settings = load({"FLOWCTL_HOME": str(home), "FLOWCTL_STATE": url})
    settings.paths.make()
    return open_control(settings, name="test")


@pytest.fixture
def me(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    with connect(state_url, tmp_path) as control:
        yield deployed(control.for_user("cli"))


def deployed(control: Control) -> Control:
    apply(control, OLD)
    stores.beat(control.store, "h")
    step = Create(network="n", processor="p", agent="h", deployment="p.deploy1", concurrency=1)
    assert not control.store.fleet.place([step], term=None)
    return control


def plan(control: Control, code: str, network: str = "n", **keys: Any) -> Plan:
    values = {"source": {"code": code}, "sockets": {"f": {}}, **keys}
    text = json.dumps({"network": network, "processors": {"p": values}})
    (planned,) = applying.plan(control, [recipe_reading.parse_recipe(text, "n.yaml", Path("/"))])
    return planned


def apply(control: Control, code: str, share: float = 0.0, **keys: Any) -> Any:
    planned = plan(control, code, **keys)
    return applying.apply(control, canaries.with_canary(control, planned, share)).rollout


def apply_processors(
    control: Control,
    processors: dict[str, Any],
    share: str | None = None,
    *,
    commit: str = "",
    **keys: Any,
) -> applying.Applied:
    """Apply a recipe as the command does."""
    text = json.dumps({"network": "n", "processors": processors, **keys})
    recipe = recipe_reading.parse_recipe(text, "n.yaml", Path("/"))
    checkout = Checkout(commit=commit) if commit else None
    plans = applying.plan(control, [replace(recipe, checkout=checkout)])
    applied = []
    request = release_checks.Request(canary=share)
    applying.carry_out(
        control, release_checks.review(control, plans, request), on_applied=applied.append
    )
    return applied[0]


def assignment(control: Control) -> Assignment:
    (found,) = control.store.fleet.assignments("h")
    return found


def sides(control: Control) -> list[tuple[str, int, int]]:
    found = assignment(control)
    both = [found.processor, *([found.canary.processor] if found.canary else [])]
    return [(side.spec.source.code, side.generation, side.network_version) for side in both]


def report(control: Control, rollout: Rollout, error: str = "") -> None:
    beat = WorkerBeat(
        name="w", deployment="p.deploy1", agent="h", network="n", processor="p", pid=1, executors=1,
        busy=0, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="",
        status=WorkerStatus.RUNNING, canary=rollout.id, canary_error=error,
    )  # fmt: skip
    control.store.fleet.beat_worker(beat)


def test_a_promotion_makes_the_canary_the_next_generation(me: Control) -> None:
    rollout = apply(me, NEW, 10)
    assert (rollout.version, rollout.previous, rollout.share) == (2, {"p": 1}, 10)
    assert sides(me) == [(OLD, 1, 1), (NEW, 2, 2)]
    assert rollout_ends.promote(me, rollout, "as good")
    assert not rollout_ends.promote(me, rollout, "again")
    assert not rollout_ends.withdraw(me, rollout, "too late")
    assert sides(me) == [(NEW, 2, 2)]
    (ended,) = me.store.rollouts.latest("n")
    assert (ended.state, ended.is_active) == (RolloutState.PROMOTED, False)
    assert ended.reason == "as good; no call reached p.f"


def test_a_withdrawal_restores_the_settings_too_and_needs_no_new_executors(me: Control) -> None:
    rollout = apply(me, NEW, 10, env={"A": "1"}, timeout="5s")
    me.store.journal.lock(
        Lock(network="n", kind="processor", name="p", reason="", locked_by="ana", locked_at=stores.NOON)
    )  # fmt: skip
    with pytest.raises(Refused, match="locked"):
        rollout_ends.withdraw(me, rollout, "fails")
    assert rollout_ends.withdraw(dataclasses.replace(me, author=None), rollout, "fails")
    assert sides(me) == [(OLD, 1, 3)]
    spec = assignment(me).processor.spec
    assert (spec.env, spec.timeout) == ({}, 0)
    last = versions.list_versions(me, "n")[0]
    assert (last.version, last.who, last.comment) == (3, "scheduler", "fails")
    assert NEW in versions.export(me, "n@2")


def test_one_of_several_active_rollouts_must_be_named(me: Control) -> None:
    first = apply(me, NEW, 10)
    assert rollouts.find(me).name == first.name
    apply(me, OLD, network="other")
    second = apply(me, NEW, 10, network="other")
    with pytest.raises(InvalidInput, match="several rollouts are active"):
        rollouts.find(me)
    assert rollouts.find(me, "other").name == second.name
    rollout_ends.promote(me, second, "as good")
    assert rollouts.find(me).name == first.name


def socket_names(control: Control) -> list[str]:
    return [socket.name for socket in control.store.flows.sockets("n")]


@pytest.mark.slow
def test_an_added_socket_belongs_to_the_canary_and_ends_with_it(me: Control) -> None:
    rollout = apply(me, WITH_G, 10, sockets=BOTH)
    assert [socket.name for socket in assignment(me).stable_sockets] == ["p.f"]
    assert [socket.name for socket in assignment(me).of_canary().stable_sockets] == ["p.f", "p.g"]
    rollout_ends.withdraw(me, rollout, "fails")
    assert (socket_names(me), sides(me)) == (["p.f"], [(OLD, 1, 3)])
    assert "withdrawn, which removed p.g: fails" in sentence(me.store.rollouts.latest("n")[0])
    (restored,) = versions.spec(me, versions.VersionAddress("n", number=3)).processors
    assert [socket.name for socket in restored.sockets] == ["f"]
    rollout_ends.promote(me, apply(me, WITH_G, 10, sockets=BOTH), "as good")
    assert me.store.rollouts.latest("n")[0].reason == "as good; no call reached p.f, p.g"
    assert [socket.name for socket in assignment(me).stable_sockets] == ["p.f", "p.g"]


def test_runs_are_divided_when_all_workers_have_loaded_the_canary(me: Control) -> None:
    rollout, rollouts = apply(me, NEW, 10), me.store.rollouts
    report(me, replace(rollout, id="earlier"))
    assert (rollouts.observe(rollout), rollouts.active()[0].serving_at) == ("", None)
    report(me, rollout, "ImportError: x")
    assert rollouts.observe(rollout) == "p.deploy1 on h: ImportError: x"
    assert rollouts.active()[0].serving_at is None
    report(me, rollout)
    assert rollouts.observe(rollout) == ""
    side = assignment(me).canary
    assert side is not None
    assert side.serving_at is not None


@pytest.mark.slow
def test_a_secret_of_the_stable_side_is_in_use_until_the_promotion(me: Control) -> None:
    secret_values.new_key(me)
    apply(me, OLD, env={"KEY": {"secret": "old"}})
    secret_values.set_value(me, "n/old", "first")
    rollout = apply(me, NEW, 10)
    assert [secret.used_by for secret in secret_values.list_secrets(me)] == [("p",)]
    with pytest.raises(Refused, match="is used by 1 processor: p"):
        secret_values.delete(me, "n/old")
    before = assignment(me).processor.generation
    assert secret_values.set_value(me, "n/old", "second") == ("n/old", ["p"])
    assert assignment(me).processor.generation == before + 1
    rollout_ends.promote(me, rollout, "")
    assert secret_values.delete(me, "n/old") == "n/old"


def test_an_edit_of_the_code_or_a_renaming_is_refused_during_a_rollout(me: Control) -> None:
    apply(me, NEW, 10)
    spec = me.store.flows.processor("p", "n").spec
    for change in (
        lambda: me.store.flows.rewrite("n", "p", replace(spec, env={"A": "1"}), receipt=None),
        lambda: me.store.flows.rewrite("n", "p", replace(spec, sockets=()), receipt=None),
        lambda: renaming.rename_processor(me, "n/p", "q"),
        lambda: renaming.rename_network(me, "n", "m"),
    ):
        with pytest.raises(Refused, match="a rollout of n/p is in progress"):
            change()

    assert sides(me) == [(OLD, 1, 1), (NEW, 2, 2)]
    me.store.flows.delete_network("n")
    assert me.store.rollouts.latest() == []


@pytest.mark.parametrize(
    ("code", "keys", "reason"),
    [
        (NEW, {"sockets": {"f": {"batch": {"size": 5}}}}, r"socket p.f is changed \(batch\)"),
        (NEW, {"track": "errors"}, "does not record all its calls"),
        (NEW, {"resources": {"gpu": 1}}, "reserves memory or GPUs"),
        (NEW, {"container": "python:3"}, "only one version of p has a container"),
        (OLD, {"timeout": "1s"}, r"but processor p is changed \(timeout\)"),
    ],
)
@pytest.mark.slow
def test_what_cannot_have_two_sides_is_refused(
    me: Control, code: str, keys: dict[str, Any], reason: str
) -> None:
    with pytest.raises(Refused, match=reason):
        apply(me, code, 10, **keys)
    assert (sides(me), me.store.rollouts.latest()) == ([(OLD, 1, 1)], [])


def test_the_scheduler_may_only_return_to_the_previous_code(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    with closing(Team(shared_postgres)) as team, connect(team.url("flowowner"), tmp_path) as owner:
        deployed(owner.for_user("cli"))
        team.add("dev", Role.DEVELOPER, networks=("n",))
        team.add("ops", Role.OPERATOR)
        team.add("boss", Role.SCHEDULER)
        forged = [
            "UPDATE processor SET spec = replace(spec, 'return', 'return 1 +')",
            "DELETE FROM socket WHERE name = 'p.f'",
            "UPDATE processor SET stable = replace(stable, 'return', 'return 1 +')",
            (
                "INSERT INTO journal (at, who, face, command, batch, action, network, objects, result,"
                " differences, shift, undoes, undone_by) VALUES (0, '', '', '', '', 'withdraw', 'n',"
                " '[]', '', '[]', 'null', 0, 0)"
            ),
        ]
        for end, code in ((rollout_ends.withdraw, OLD), (rollout_ends.promote, WITH_G)):
            with connect(team.url("dev"), tmp_path) as developer:
                rollout = apply(developer.for_user("cli"), WITH_G, 10, sockets=BOTH)
            assert list(team.refusals("boss", forged)) == forged
            with connect(team.url("ops"), tmp_path) as operator, pytest.raises(Denied):
                end(
                    dataclasses.replace(operator, author=Author(who="o", interface="cli")),
                    rollout,
                    "",
                )
            with connect(team.url("boss"), tmp_path) as scheduler:
                report(owner, rollout)
                assert scheduler.store.rollouts.observe(rollout) == ""
                assert end(scheduler, rollout, "verdict")
            assert [side[0] for side in sides(owner)] == [code]
            assert ("p.g" in socket_names(owner)) == (code == WITH_G)


@pytest.mark.parametrize(
    ("share", "within", "keys", "expected"),
    [
        ("50%", 0, {}, (50, 900)),
        ("10%", 7, {}, (10, 7)),
        (None, 0, {"canary": "50%"}, (50, 900)),
        (None, 0, {"concurrency": 3}, (10, 900)),
    ],
)
@pytest.mark.slow
def test_the_same_code_with_other_settings_gets_a_new_canary(
    me: Control, share: str | None, within: float, keys: dict[str, Any], expected: Any
) -> None:
    running = apply(me, NEW, 10)
    (planned,) = canary_choice.with_canaries(me, [plan(me, NEW, **keys)], share, within)
    assert planned.replaces.id == running.id
    assert (planned.canary.share, planned.canary.within) == expected
