"""A later release replaces a canary, and `plan` names what `apply` would refuse."""

import dataclasses
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta

import pytest
from msgspec.structs import replace

from flowctl.errors import Conflict, Refused
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.access import Role
from flowctl.model.networks.locks import Lock
from flowctl.services.cluster import health
from flowctl.services.control import Control
from flowctl.services.networks import (
    applying,
    canaries,
    release_checks,
    rollout_ends,
    stable_versions,
    undo,
    versions,
)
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
    plan,
    sides,
    socket_names,
)
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.advice import run_command

THIRD = "def f(x): return 3\ng = f"


@pytest.fixture
def me(store, state_url, tmp_path) -> Iterator[Control]:
    with connect(state_url, tmp_path) as control:
        yield deployed(control.for_user("cli"))


def command(control, line):
    return run_command(control.for_user("cli"), line.split())


@pytest.mark.parametrize("line", ["undo -y", "restore n@1 -y", "restore n/p@1 -y"])
@pytest.mark.slow
def test_a_replaced_job_names_its_successor(me, line):
    planned = canaries.with_canary(me, plan(me, NEW), 10)
    with pytest.raises(Conflict, match=r"n@2 of p was withdrawn: replaced by n@3 \("):
        applying.carry_out(me, [planned], wait=True, on_applied=lambda _: command(me, line))

    assert sides(me) == [(OLD, 1, 3)]
    assert command(me, "wait rollout n@2")[0] == 5


def test_a_pause_of_a_schedule_does_not_replace_a_release(me, monkeypatch):
    def pause_and_promote(applied):
        assert command(me, "schedule pause n/p.f")[0] == 0
        rollout_ends.promote(me, applied.rollout, "as good")

    monkeypatch.setattr(health, "await_network", lambda *_, **__: "ready")
    apply(me, OLD, sockets={"f": {"every": "1h"}})
    planned = canaries.with_canary(me, plan(me, NEW, sockets={"f": {"every": "2h"}}), 10)
    applying.carry_out(me, [planned], wait=True, on_applied=pause_and_promote)

    schedule = me.store.flows.socket("p.f", "n").spec.schedule
    assert (schedule.every, schedule.paused) == (7200, True)


def test_the_undo_of_an_earlier_release_ends_the_canary_but_that_of_a_scale_does_not(me):
    apply(me, THIRD)
    (earlier,) = me.store.journal.entries(limit=1)
    apply(me, NEW, 10)
    assert command(me, "scale n/p=3")[0] == command(me, "undo -y")[0] == 0
    assert me.store.rollouts.active("n")

    undo.undo(me, earlier.id)
    assert [side[0] for side in sides(me)] == [OLD]


@pytest.mark.parametrize(("end", "verb"), [("rollout abort n", "undo"), ("undo -y", "redo")])
@pytest.mark.slow
def test_withdrawn_code_returns_only_by_the_number_of_a_change(me, end, verb):
    apply(me.for_user("cli"), NEW, 10)
    assert command(me, end)[0] == 0

    code, output = command(me, f"{verb} -y")
    assert (code, sides(me)[0][0]) == (5, OLD)
    assert command(me, output[output.rindex(f"flowctl {verb} ") + 8 :] + " -y")[0] == 0
    assert [side[0] for side in sides(me)] == [NEW]


def test_the_undo_of_a_replacing_release_returns_to_the_stable_version(me):
    apply(me.for_user("cli"), NEW, 10)
    apply(me.for_user("cli"), THIRD)
    undo.undo(me)
    assert [side[0] for side in sides(me)] == [OLD]


def test_a_task_that_both_canaries_add_keeps_its_pause_and_its_address(me):
    sockets = {"f": {}, "g": {"webhook": True}}
    apply(me, WITH_G, 10, sockets=sockets)
    me.store.flows.pause_socket("n", "p.g", paused=True)
    addresses = me.store.flows.webhook_addresses("n")

    rollout = apply(me, THIRD, 10, sockets=sockets)
    assert me.store.flows.socket("p.g", "n").paused
    assert me.store.flows.webhook_addresses("n") == addresses != {}

    rollout_ends.withdraw(me, rollout, "fails")
    assert socket_names(me) == ["p.f"]


def test_a_revert_names_the_calls_that_wait_for_a_task_of_the_canary(me):
    apply(me, WITH_G, 10, sockets=BOTH)
    assert command(me, "send n/p.g 1")[0] == command(me, "send n/p.f 1")[0] == 0

    applied = apply_processors(me, {"p": python(OLD)})
    assert applied.plan.waiting == {"n.p.g": 1}
    assert "1 message left in n.p.g" in applied.summary


@pytest.mark.slow
def test_only_the_canary_has_the_new_timeout_and_only_the_stable_side_a_removed_task(me):
    apply(me, WITH_G, sockets=BOTH, timeout="30s")
    apply(me, NEW, 10, sockets={"f": {"retry": 2}}, timeout="1s", rate="1/s")

    stable = assignment(me)
    canary = stable.of_canary()
    assert [socket.name for socket in stable.stable_sockets] == ["p.f", "p.g"]
    assert [socket.name for socket in canary.stable_sockets] == ["p.f"]
    assert [side.processor.spec.timeout for side in (stable, canary)] == [30, 1]
    assert [bool(side.processor.spec.sockets[0].retry) for side in (stable, canary)] == [
        False,
        True,
    ]
    assert stable.processor.spec.rate is canary.processor.spec.rate is None
    assert "rate: 1/s" in versions.export(me, "n@3")


def test_a_promotion_keeps_autoscaling_within_its_new_limits(me):
    apply(me, OLD, scale={"min": 1, "max": 9})
    rollout = apply(me, NEW, 10, scale={"min": 1, "max": 4})
    spec = me.store.flows.processor("p", "n").spec
    me.store.flows.rewrite("n", "p", replace(spec, concurrency=8), receipt=None)

    rollout_ends.promote(me, rollout, "as good")
    assert me.store.flows.processor("p", "n").spec.concurrency == 4


def lock(control):
    held = Lock(network="n", kind="processor", name="p", reason="", locked_by="ana", locked_at=stores.NOON)  # fmt: skip
    control.store.journal.lock(held)


def connect_another_network(control):
    sender = {"p": {"source": {"code": OLD}, "sockets": {"f": {}}}}
    apply_processors(control, sender, network="other", plugs=[{"from": "p.f", "to": "n/p.g"}])


def use_as_processor(control):
    processors = {"p": {"source": {"code": OLD}, "sockets": {"f": {}}}, "inner": {"network": "n"}}
    apply_processors(control, processors, network="other", plugs=[{"from": "p.f", "to": "inner.g"}])


@pytest.mark.parametrize("obstruct", [lock, connect_another_network, use_as_processor])
@pytest.mark.slow
def test_plan_names_a_refusal_of_the_transaction(me, obstruct):
    apply(me, WITH_G, sockets=BOTH)
    obstruct(me)
    unchecked = plan(me, NEW)
    with pytest.raises(Refused) as refusal:
        applying.apply(me, unchecked)

    checked = release_checks.review(me, [unchecked], release_checks.Request())
    (warning,) = release_checks.as_warnings(me, checked)[0].warnings[len(unchecked.warnings) :]
    assert warning.startswith(f"apply would be refused: {refusal.value.message}")


def test_the_way_back_leads_past_versions_that_never_ran(me):
    def release(code, share=0, note=""):
        rollout = apply(me, code, share)
        at = me.store.journal.entries(limit=1)[0].at + timedelta(microseconds=1)
        event = Event(id=0, at=at, kind="processor", object="p", action="status", note=note, network="n")  # fmt: skip
        me.store.events.add([event] if note else [])
        return rollout

    release(THIRD, note="starting -> running")
    rollout_ends.withdraw(me, release(NEW, 10), "fails")
    release(WITH_G, note="running -> error: no package")
    release(OLD)
    assert stable_versions.last_that_ran(me, "n") == 4


def test_a_scheduler_writes_only_what_the_rollout_prescribes(shared_postgres, tmp_path):
    with closing(Team(shared_postgres)) as team, connect(team.url(OWNER), tmp_path) as owner:
        team.add("boss", Role.SCHEDULER)
        deployed(owner.for_user("cli"))
        apply(owner.for_user("cli"), NEW, 10, timeout="5s", sockets={"f": {"pure": True}})
        prescribed = [
            """UPDATE processor SET spec = (spec::jsonb || '{"timeout": 5.0}')::text""",
            """UPDATE socket SET spec = (spec::jsonb || '{"pure": true}')::text""",
        ]
        forged = [
            """UPDATE processor SET spec = (spec::jsonb || '{"timeout": 6.0}')::text""",
            "UPDATE processor SET spec = replace(spec, 'return', 'return 1 +')",
            """UPDATE socket SET spec = (spec::jsonb || '{"task": "other:f"}')::text""",
        ]
        verdict = "UPDATE rollout SET state = 'promoted', ended_at = 1; "

        outside = [*prescribed, "UPDATE network SET description = 'x'"]
        assert list(team.refusals("boss", outside)) == outside
        refused = team.refusals("boss", [verdict + statement for statement in prescribed + forged])
        assert list(refused) == [verdict + statement for statement in forged]


def test_an_operator_scales_an_uploaded_project_whose_release_a_scheduler_ends(
    shared_postgres, tmp_path
):
    def release(control, result, timeout, share=0):
        (project / "work.py").write_text(f"def f(x): return {result}")
        source = {"project": str(project), "module": "work", "dependencies": "none"}
        return apply(control.for_user("cli"), "", share, source=source, timeout=timeout)

    (project := tmp_path / "project").mkdir()
    with closing(Team(shared_postgres)) as team, connect(team.url(OWNER), tmp_path) as owner:
        team.add("ops", Role.OPERATOR)
        team.add("boss", Role.SCHEDULER)
        release(owner, 1, "1s")
        first = owner.store.flows.processor("p", "n").spec

        for end, concurrency, timeout in (
            (rollout_ends.withdraw, 3, 1),
            (rollout_ends.promote, 4, 2),
        ):
            rollout = release(owner, 2, "2s", 10)
            with connect(team.url("ops"), tmp_path) as operator:
                code, output = command(operator, f"scale n/p={concurrency}")
                assert code == 0, output
            with connect(team.url("boss"), tmp_path) as scheduler:
                assert end(scheduler, rollout, "verdict")

            spec = owner.store.flows.processor("p", "n").spec
            assert (spec.concurrency, spec.timeout) == (concurrency, timeout)
            assert (spec.source == first.source) is (end is rollout_ends.withdraw)


def python(code, sockets="f", **keys):
    return {"source": {"code": code}, "sockets": {name: {} for name in sockets}, **keys}


def test_a_socket_that_is_added_to_a_processor_without_code_exists_for_the_canary(me):
    def release(code, sockets, approvals, plugs):
        hold = {"type": "approval", "sockets": {name: {} for name in approvals}}
        processors = {"p": python(code, sockets, canary="10%"), "hold": hold}
        return apply_processors(me, processors, plugs=plugs).rollout

    release(OLD, "f", ["review"], [])
    rollout = release(WITH_G, "fg", ["audit", "review"], ["p.g -> hold.audit"])
    assert socket_names(me) == ["hold.audit", "hold.review", "p.f", "p.g"]

    rollout_ends.withdraw(me, rollout, "fails")
    assert (socket_names(me), me.store.flows.plugs("n")) == (["hold.review", "p.f"], [])


def test_no_network_begins_to_use_another_during_its_canary(me):
    apply(me, WITH_G, 10, sockets=BOTH)
    with pytest.raises(Refused, match="cannot use network n while canary n@2 runs"):
        use_as_processor(me)


def test_a_scheduler_withdraws_a_plug_to_an_outdated_copy(shared_postgres, tmp_path):
    with closing(Team(shared_postgres)) as team, connect(team.url(OWNER), tmp_path) as control:
        owner = control.for_user("cli")
        team.add("boss", Role.SCHEDULER)
        apply(owner, OLD, network="tax")
        team.add("inner", Role.DEVELOPER, networks=("tax",))
        apply_processors(owner, {"p": python(OLD), "vat": {"network": "tax"}})
        stable = owner.store.flows.spec("n")

        processors = {"p": python(WITH_G, "fg"), "vat": {"network": "tax"}}
        rollout = apply_processors(owner, processors, "10%", plugs=["p.g -> vat.f"]).rollout
        with connect(team.url("inner"), tmp_path) as developer:
            apply(developer.for_user("cli"), NEW, network="tax")
        with connect(team.url("boss"), tmp_path) as scheduler:
            assert rollout_ends.withdraw(scheduler, rollout, "fails")
        assert owner.store.flows.spec("n") == stable


@pytest.mark.slow
def test_a_canary_is_replaced_in_a_network_that_uses_another(me):
    def release(code, sockets, plugs=()):
        processors = {"p": python(code, sockets, canary="10%"), "vat": {"network": "tax"}}
        return apply_processors(me, processors, plugs=["p.f -> vat.f", *plugs])

    apply(me, WITH_G, sockets=BOTH, network="tax")
    apply_processors(
        me, {"p": python(WITH_G, "fg"), "vat": {"network": "tax"}}, plugs=["p.f -> vat.f"]
    )
    release(f"{NEW}\nh = g = f", "fgh", ["p.h -> vat.g"])
    rollout_ends.promote(me, release(THIRD, "f").rollout, "as good")

    assert socket_names(me) == ["p.f", "vat-p.f", "vat-p.g"]
    assert not release(THIRD, "f").is_changed


def test_a_deleted_network_returns_with_its_stable_version(me):
    apply(me.for_user("cli"), NEW, canary="10%", share=10)
    assert command(me, "delete network n -y")[0] == command(me, "undo -y")[0] == 0
    assert me.store.flows.processor("p", "n").spec.source.code == OLD
    assert apply_processors(me, {"p": python(NEW, canary="10%")}).rollout


def test_the_versions_of_operators_have_the_deferred_changes(me):
    apply(me, OLD, sockets={"f": {"every": "1h"}})
    apply(me, NEW, 10, sockets={"f": {"every": "2h"}})
    assert command(me, "scale n/p=3")[0] == command(me, "schedule pause n/p.f")[0] == 0
    assert ["every: 2h" in versions.export(me, f"n@{n}") for n in range(2, 6)] == [
        False,
        True,
        True,
        True,
    ]


def test_a_change_of_another_processor_does_not_release_withdrawn_code(me):
    apply_processors(me, {"p": python(OLD), "q": python(OLD)})
    rollout = apply_processors(me, {"p": python(NEW), "q": python(OLD)}, "10%").rollout
    me.store.rollouts.note(rollout, serving_at=me.clock.now())
    rollout_ends.withdraw(me, rollout, "fails")

    for others in ({"q": python(THIRD)}, {"q": python(OLD), "r": python(OLD)}):
        with pytest.raises(Refused, match="withdrawn release"):
            apply_processors(me, {"p": python(NEW), **others})


def withdrawn_commit(me, code_of_q):
    """Return the withdrawn files of a commit in which `p` has the canary, and `q` has none."""
    apply_processors(me, {"p": python(OLD, canary="10%"), "q": python(OLD)})
    files = {"p": python(NEW, canary="10%"), "q": python(code_of_q)}
    rollout = apply_processors(me, files, commit="a" * 40).rollout
    me.store.rollouts.note(rollout, serving_at=me.clock.now())
    rollout_ends.withdraw(me, rollout, "fails")
    return files


@pytest.mark.slow
def test_a_canary_with_a_part_of_withdrawn_code_does_not_let_a_repeated_job_release_it(me):
    withdrawn = withdrawn_commit(me, NEW)
    running = apply_processors(me, withdrawn | {"q": python(THIRD)}, commit="b" * 40).rollout

    with pytest.raises(Refused, match="withdrawn release"):
        apply_processors(me, withdrawn, commit="a" * 40)
    assert [rollout.id for rollout in me.store.rollouts.active("n")] == [running.id]


@pytest.mark.slow
def test_a_canary_with_other_settings_does_not_let_a_repeated_job_release_withdrawn_files(me):
    withdrawn = withdrawn_commit(me, OLD)
    repaired = withdrawn | {"p": withdrawn["p"] | {"timeout": "1h"}}
    running = apply_processors(me, repaired, commit="b" * 40).rollout

    with pytest.raises(Refused, match="withdrawn release"):
        apply_processors(me, withdrawn, commit="a" * 40)
    assert [rollout.id for rollout in me.store.rollouts.active("n")] == [running.id]


@pytest.mark.slow
def test_a_second_canary_of_withdrawn_code_proves_nothing_until_its_promotion(me):
    apply_processors(me, withdrawn_commit(me, OLD), "10%", commit="a" * 40)
    without_canary = {"p": python(NEW), "q": python(THIRD)}

    with pytest.raises(Refused, match="withdrawn release"):
        apply_processors(me, without_canary)

    applied = apply_processors(me, {"p": python(NEW, canary="10%"), "q": python(THIRD)})
    assert any("withdrawn release" in warning for warning in applied.plan.warnings)

    rollout_ends.promote(me, applied.rollout, "as good")
    assert not apply_processors(me, without_canary | {"q": python(WITH_G)}).plan.warnings


def test_a_withdrawn_task_is_not_proven_by_the_stable_code_around_it(me):
    apply_processors(me, {"p": python(THIRD)})
    with_task = {"p": python(THIRD, "fg", canary="10%")}
    rollout = apply_processors(me, with_task).rollout
    me.store.rollouts.note(rollout, serving_at=me.clock.now())
    rollout_ends.withdraw(me, rollout, "fails")

    with pytest.raises(Refused, match="withdrawn release"):
        apply_processors(me, with_task)


def test_the_name_of_a_folder_does_not_prove_that_its_code_was_stable(me, tmp_path):
    def release(folder):
        (tmp_path / folder).mkdir(exist_ok=True)
        (tmp_path / folder / "work.py").write_text(OLD)
        source = {"path": str(tmp_path / folder), "module": "work"}
        return apply_processors(me, {"p": python("", canary="10%") | {"source": source}}).rollout

    for folder in ("blue", "green", "blue"):
        rollout_ends.promote(me, release(folder), "as good")
    assert len(me.store.rollouts.latest("n")) == 3


@pytest.mark.parametrize("line", ["scale n/p=3", "delete processor n/q -y"])
@pytest.mark.slow
def test_the_undo_of_a_change_during_a_withdrawn_canary_leads_to_none_of_its_code(me, line):
    rollout = apply_processors(me, {"p": python(NEW), "q": python(NEW)}, "10%").rollout
    assert command(me, line)[0] == 0
    rollout_ends.withdraw(dataclasses.replace(me, author=None), rollout, "fails")

    code, output = command(me, "undo -y")
    assert (code, "was withdrawn" in output) == (5, True)
    assert [processor.spec.source.code for processor in me.store.flows.processors("n")] == [OLD]
