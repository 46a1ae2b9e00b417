"""Versions record their git commits, and the older of two pipelines cannot win unnoticed."""

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.errors import Conflict, Refused
from flowctl.model.networks.commit import Checkout
from flowctl.services.cluster import health
from flowctl.services.control import Control
from flowctl.services.networks import (
    applying,
    canaries,
    older_commits,
    restoring,
    rollout_ends,
    undo,
    versions,
)
from flowctl.services.networks.plans import Plan
from flowctl.state.store import Store
from tests.conformance.test_state_rollouts import connect, plan
from tests.support.advice import run_command


@pytest.fixture
def me(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    with connect(state_url, tmp_path) as control:
        yield control.for_user("cli")


def reviewed(
    control: Control, commit: int, code: int = 0, concurrency: int = 1, **options: Any
) -> Plan:
    """Plan a commit from a shallow clone; commit 3 has the parent 2, and by default the code 3."""
    checkout = Checkout(
        commit=str(commit) * 40,
        at=datetime(2030, 1, commit, tzinfo=UTC),
        is_dirty=False,
        ancestors=(str(commit - 1) * 12,),
    )
    planned = plan(control, f"def f(x): return {code or commit}", concurrency=concurrency)
    planned = replace(planned, recipe=replace(planned.recipe, checkout=checkout))
    planned = older_commits.review(control, planned, **options)
    planned.refuse()
    return planned


def deploy(control: Control, commit: int, code: int = 0, **options: Any) -> None:
    applying.carry_out(control, [reviewed(control, commit, code, **options)])


def commits(control: Control, network: str = "n") -> str:
    """Return the first digit of each version's commit, oldest first, with `+` if it is dirty."""
    checkouts = (entry.checkout for entry in reversed(versions.list_versions(control, network)))
    return " ".join(c.commit[0] + "+" * bool(c.is_dirty) if c else "-" for c in checkouts)


@pytest.mark.parametrize("late", [2, 4], ids=["by time", "by ancestry"])
def test_a_late_pipeline_is_refused_unless_it_is_meant(me: Control, late: int) -> None:
    deploy(me, 1)
    deploy(me, 5)
    with pytest.raises(Refused, match=f"commit {late}+ is older than commit 5+, which"):
        deploy(me, late)
    deploy(me, late, allow_older=True)
    assert commits(me) == f"1 5 {late}"


def test_a_return_to_an_applied_commit_causes_a_warning(me: Control) -> None:
    deploy(me, 1)
    deploy(me, 2)
    assert "is older than" in reviewed(me, 1).warnings[-1]
    assert reviewed(me, 1, allow_older=True).warnings == reviewed(me, 3).warnings == ()


def test_the_files_of_a_stable_version_without_a_commit_are_a_rollback(me: Control) -> None:
    applying.carry_out(me, [plan(me, "def f(x): return 1")])
    rollout = applying.apply(me, canaries.with_canary(me, reviewed(me, 2), 10)).rollout
    rollout_ends.withdraw(me, rollout, "worse")
    deploy(me, 5)

    assert "is older than" in reviewed(me, 3, code=1).warnings[-1]
    for commit, code, concurrency in ((2, 2, 1), (3, 2, 1), (3, 1, 2)):
        with pytest.raises(Refused, match="is older"):
            reviewed(me, commit, code, concurrency)


def test_the_late_job_of_a_revert_does_not_replace_a_newer_commit(me: Control) -> None:
    deploy(me, 1)
    deploy(me, 2)
    deploy(me, 4)
    with pytest.raises(Refused, match="is older"):
        deploy(me, 3, code=1)


def test_a_late_job_after_a_rollback_is_warned_of(me: Control) -> None:
    deploy(me, 1)
    deploy(me, 3)
    restoring.restore(me, "n@1")
    (warning,) = reviewed(me, 2).warnings
    assert "older than commit 333333333333, which network n has run before" in warning


@pytest.mark.parametrize(("planned_code", "other_code"), [(2, 3), (2, 1), (1, 3)])
def test_a_commit_between_plan_and_apply_is_a_conflict(
    me: Control, planned_code: int, other_code: int
) -> None:
    deploy(me, 1)
    planned = reviewed(me, 2, planned_code)
    deploy(me, 3, other_code)
    with pytest.raises(Conflict, match=r"commit 3+ was applied"):
        applying.carry_out(me, [planned])


def test_a_commit_without_changes_makes_no_version_but_counts_as_live(me: Control) -> None:
    deploy(me, 1)
    deploy(me, 3, code=1)
    deploy(me, 3, code=1)
    assert commits(me) == "1"
    assert [entry.action for entry in me.store.journal.entries()] == ["commit", "apply"]
    assert undo.due(me).over is None
    with pytest.raises(Refused, match="is older"):
        deploy(me, 2)


@pytest.mark.slow
def test_other_changes_keep_the_commit_or_return_to_an_earlier_one(me: Control) -> None:
    deploy(me, 1)
    deploy(me, 2)
    undo.undo(me)
    undo.redo(me)
    restoring.restore(me, "n@1")
    for line in ("scale n/p=3", "update processor n/p --env A=1", "rename network n m -y"):
        assert run_command(me, line.split())[0] == 0, line
    assert commits(me, "m").startswith("1 2 1 2 1 1 1+")
    assert "111111111111-dirty" in run_command(me, ["versions", "m"])[1]
    assert f'"commit": "{"2" * 40}"' in run_command(me, ["show", "version", "m@2", "-o", "json"])[1]


def test_undoing_a_scale_after_a_later_commit_keeps_that_commit(me: Control) -> None:
    deploy(me, 1)
    assert run_command(me, ["scale", "n/p=3"])[0] == 0
    (scaled,) = me.store.journal.entries(limit=1)
    deploy(me, 2, code=1, concurrency=3)
    assert run_command(me, ["undo", str(scaled.id), "-y"])[0] == 0
    live = me.store.journal.live_checkout("n")
    assert (live.commit, live.is_dirty) == ("2" * 40, False)


def test_a_withdrawal_returns_to_the_earlier_commit_and_fails_a_wait(me: Control) -> None:
    deploy(me, 1)
    rollout = applying.apply(me, canaries.with_canary(me, reviewed(me, 2), 10)).rollout
    assert rollout
    rollout_ends.withdraw(me, rollout, "worse")
    assert commits(me) == "1 2 1"
    assert run_command(me, ["wait", "rollout", "n@2"])[0] == 11


@pytest.mark.parametrize("code", [1, 2], ids=["without changes", "with changes"])
def test_a_wait_fails_if_another_version_has_followed(
    me: Control, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    monkeypatch.setattr(health, "await_network", lambda *_, **__: "ready")
    applying.carry_out(me, [reviewed(me, 1)], wait=True)
    with pytest.raises(Conflict, match=r"changed during the wait: .* \(commit 3+\)"):
        applying.carry_out(
            me, [reviewed(me, 2, code)], wait=True, on_applied=lambda _: deploy(me, 3)
        )
