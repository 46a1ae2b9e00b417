"""The scheduler's verdicts from recorded calls, on both databases and with its account."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import timedelta
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.errors import Conflict, InvalidInput, Refused
from flowctl.model.calls.inputs import StoredInput
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.pointers import CAUGHT_MARK
from flowctl.model.calls.values import JSON
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.evidence import evidence_of
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning import rollout_reports, verdict
from flowctl.services.control import Control
from flowctl.services.networks import (
    applying,
    canary_choice,
    recipe_reading,
    release_checks,
    rollouts,
)
from flowctl.services.networks.plans import Plan
from flowctl.services.records import commit_events
from flowctl.services.repairs import retrying, rollout_remedies
from flowctl.state.calls.settlements import Repair, Settlement
from flowctl.state.store import Store
from schedulerd.rollouts import judge_all
from tests.conformance.test_state_rollouts import (
    BOTH,
    NEW,
    OLD,
    WITH_G,
    apply,
    apply_processors,
    connect,
    deployed,
    report,
    sides,
)
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team
from tests.support.cluster import until

_IDS = count()


@dataclass
class Release:
    """A canary of processor `p` that its worker has loaded."""

    owner: Control
    scheduler: Control
    began: Rollout

    @classmethod
    def begin(cls, owner: Control, scheduler: Control) -> Release:
        release = cls(owner, scheduler, apply(owner, NEW, 10))
        report(owner, release.began)
        assert release.look().serving_at
        return release

    def look(self, calls: int = 0) -> Rollout:
        """Judge until so many calls of the canary are counted; open transactions hold back events."""

        def counted() -> Rollout | None:
            judge_all(self.scheduler, None)
            found = rollouts.find(self.owner, "n")
            return found if rollout_reports.sides(found)[0].new.calls >= calls else None

        found = until(counted, "the calls are counted")
        assert found
        return found

    def record(self, pairs: int, *, is_retried: bool = False, **new: Any) -> None:
        """Record calls of both versions in turn; the first pair is before the end of the warm-up."""
        now = self.owner.clock.now()
        commits = [
            stores.finished_commit(
                name := f"{next(_IDS):032}", run_id=name, network="n", socket="p.f",
                started_at=now + timedelta(seconds=30 if number else 2), **fields,
            )
            for number in range(pairs)
            for fields in ({"version": 1}, {"version": 2, **new})
        ]  # fmt: skip
        for commit in commits:
            commit.is_retried = is_retried
        self.owner.store.traffic.recorder.commit(commits)


@pytest.fixture
def release(store: Store, state_url: str, tmp_path: Path) -> Iterator[Release]:
    with connect(state_url, tmp_path) as control:
        yield Release.begin(deployed(control.for_user("cli")), control)


def failing(kind: str = "ValueError") -> dict[str, Any]:
    return {"status": CallStatus.RETRYING, "failure": Failure(type=kind, message="no")}


@pytest.mark.slow
def test_each_call_counts_once_until_the_canary_is_withdrawn(
    release: Release, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(commit_events, "PAGE", 1)
    monkeypatch.setattr(commit_events, "LONGEST", 0.0)
    release.record(30, **failing("interrupted"))
    release.record(30, **failing("expired"), duration=0.0)
    release.record(5, **failing())
    assert release.look(5).state == release.look().state == "running"
    release.record(15, **failing())
    ended = release.look(20)
    assert ended.reason == "p.f failed in 20 of 20 calls, the old version in 0 of 80"
    assert release.owner.store.flows.processor("p", "n").spec.source.code == OLD
    attention = rollout_reports.needing_attention([ended], release.owner.clock.now())
    assert [rollout.state for rollout, _ in attention] == ["withdrawn"]
    assert (
        rollout_remedies.remedy(release.owner, ended) == ""
    )  # the calls are retried automatically
    (entry,) = release.owner.store.journal.entries(network="n", limit=1)
    assert (entry.who, entry.action, entry.command) == ("scheduler", "withdraw", "")


def test_a_run_is_compared_when_all_its_calls_have_ended(release: Release) -> None:
    recorder = release.owner.store.traffic.recorder
    runs = {f"{next(_IDS):032}": 1 + number % 2 for number in range(60)}
    place = {"network": "n", "socket": "p.f"}
    place["started_at"] = release.owner.clock.now() + timedelta(seconds=2)

    def page(run: str, number: int, **fields: Any) -> Any:
        return stores.finished_commit(
            f"{number}{run}", run_id=run, version=runs[run], **place, **fields
        )

    recorder.commit([page(run, 1) for run in runs])
    recorder.begin([page(run, 2, status=CallStatus.RUNNING, finished_at=None).call for run in runs])
    evidence = evidence_of(release.look(30).evidence)
    assert (len(evidence.open_runs), evidence.sockets["p.f"].new.whole_runs) == (60, 0)
    failed = {**failing(), "status": CallStatus.FAILED}
    recorder.commit([page(run, 2, **(failed if runs[run] == 2 else {})) for run in runs])
    ended = until(lambda: None if (found := release.look()).is_active else found, "a verdict")
    assert ended.reason == "p.f failed in 30 of 30 runs, the old version in 0 of 30"


@pytest.mark.parametrize(
    ("socket", "kind"), [("p.f", "deadline"), ("p.f", "expired"), ("other.f", "KeyError")]
)
@pytest.mark.slow
def test_a_run_that_fails_without_a_failed_attempt_of_the_canary_counts(
    release: Release, socket: str, kind: str
) -> None:
    started_at = release.owner.clock.now() + timedelta(seconds=2)
    commits = []
    for number in range(60):
        run = f"{next(_IDS):032}"
        of_run: dict[str, Any] = {"run_id": run, "network": "n", "version": 1 + number % 2}
        commits.append(
            stores.finished_commit(f"1{run}", socket="p.f", started_at=started_at, **of_run)
        )
        if number % 2:
            of_run |= failing(kind) | {"status": CallStatus.FAILED, "started_at": None}
            commits.append(stores.finished_commit(f"2{run}", socket=socket, **of_run))
    release.owner.store.traffic.recorder.commit(commits)
    ended = until(lambda: None if (found := release.look()).is_active else found, "a verdict")
    assert ended.reason == "p.f failed in 30 of 30 runs, the old version in 0 of 30"


def test_no_retry_is_suggested_if_no_call_of_the_canary_failed(release: Release) -> None:
    release.record(5)
    release.look(5)
    ended = rollouts.end(release.owner, "n", RolloutState.WITHDRAWN)
    assert rollout_remedies.remedy(release.owner, ended) == ""
    (entry,) = release.owner.store.journal.entries(network="n", limit=1)
    assert entry.command.startswith("flowctl ")


@pytest.mark.parametrize("is_caught", [False, True])
@pytest.mark.slow
def test_a_retry_is_suggested_while_it_would_run_calls(release: Release, is_caught: bool) -> None:
    owner = release.owner
    commit = stores.finished_commit(
        id_ := f"{next(_IDS):032}", run_id=id_, network="n", socket="p.f", version=2,
        canvas=f"canvas/0{CAUGHT_MARK}" * is_caught, **failing() | {"status": CallStatus.FAILED},
    )  # fmt: skip
    commit.given = StoredInput("1", JSON)
    owner.store.traffic.recorder.commit([commit])
    ended = rollouts.end(owner, "n", RolloutState.WITHDRAWN)
    for control in (owner, release.scheduler):
        assert (
            "errors retry --ran-by n@2" in rollout_remedies.remedy(control, ended)
        ) is not is_caught
    if not is_caught:
        retrying.retry(owner, owner.store.traffic.calls.find([id_]), None, named=False)
        assert rollout_remedies.remedy(owner, ended) == ""


def test_the_way_back_after_a_verdict_names_a_whole_version(release: Release) -> None:
    ended = rollouts.end(release.owner, "n", RolloutState.PROMOTED)
    with pytest.raises(Refused) as refusal:
        rollouts.end(release.owner, "n", RolloutState.WITHDRAWN)
    assert refusal.value.remedy == "flowctl restore n@1 gives that code all runs"
    withdrawn = replace(ended, state=RolloutState.WITHDRAWN)
    assert rollout_reports.reversal(withdrawn).startswith("flowctl restore n@2 ")


def checked(control: Control, code: str, share: str | None = None, more: str = "") -> Plan:
    processor = f"{{source: {{code: '{code}'}}, sockets: {{f: {{}}}}, {more}}}"
    text = f"network: n\nprocessors:\n  p: {processor}"
    plans = applying.plan(control, [recipe_reading.parse_recipe(text, "n.yaml", Path("/"))])
    (planned,) = release_checks.review(control, plans, release_checks.Request(canary=share))
    planned.refuse()
    return planned


def test_applying_the_files_of_a_canary_again_reports_its_share(release: Release) -> None:
    owner = release.owner
    applied: list[applying.Applied] = []
    assert not applying.carry_out(owner, [checked(owner, NEW)], on_applied=applied.append)
    assert "nothing to change; canary n@2 of p gets 10% of the runs" in applied[0].summary

    assert applying.carry_out(owner, [checked(owner, NEW, "0")])
    assert sides(owner) == [(NEW, 2, 4)]


def reviewed(control: Control, code: str, share: str | None = None, more: str = "") -> list[str]:
    """Return the warnings of an apply about withdrawn code."""
    warnings = checked(control, code, share, more).warnings
    return [warning for warning in warnings if "withdrawn release" in warning]


@pytest.mark.slow
def test_withdrawn_code_gets_all_runs_only_on_request(release: Release) -> None:
    release.record(20, **failing())
    assert release.look(20).state == "withdrawn"
    owner = release.owner
    with pytest.raises(Refused, match=r"withdrawn release.*failed in 20 of 20 calls"):
        reviewed(owner, NEW)
    assert reviewed(owner, NEW, "0")
    assert reviewed(owner, NEW, "10%")
    assert reviewed(owner, NEW, more="canary: 5%")
    assert reviewed(owner, NEW, more="timeout: 1m")
    assert not reviewed(owner, "def f(x): return 2 * x")
    apply(owner, NEW, 10)
    rollouts.end(owner, "n", RolloutState.PROMOTED)
    apply(owner, OLD)
    assert not reviewed(owner, NEW)


@pytest.mark.slow
def test_aborted_code_is_refused_but_code_that_could_not_start_is_not(release: Release) -> None:
    owner = release.owner
    rollouts.end(owner, "n", RolloutState.WITHDRAWN)
    with pytest.raises(Refused, match="withdrawn release"):
        reviewed(owner, NEW)

    report(owner, apply(owner, NEW, 10), "secret KEY has no value")
    assert release.look().state == "withdrawn"
    (warning,) = reviewed(owner, NEW)
    assert "secret KEY" in warning


def test_a_canary_that_refuses_calls_before_their_start_is_withdrawn(release: Release) -> None:
    failure = Failure(type="malformed", message='f has no argument "order"')
    release.record(20, status=CallStatus.FAILED, failure=failure, duration=0.0)
    assert release.look(20).state == "withdrawn"


def test_retries_by_users_do_not_count(release: Release) -> None:
    release.record(20, status=CallStatus.FAILED, is_retried=True)
    release.record(1)
    (sides,) = rollout_reports.sides(release.look(1))
    assert (sides.new.calls, sides.new.failed) == (1, 0)


def test_a_long_retry_by_a_user_is_no_hanging_call(release: Release) -> None:
    release.record(60)
    traffic = release.owner.store.traffic
    fields = {"network": "n", "socket": "p.f", "version": 2, "finished_at": None}
    fields["started_at"] = release.owner.clock.now() - timedelta(minutes=5)

    def begin(call: str) -> None:
        running = stores.finished_commit(call, run_id=call, status=CallStatus.RUNNING, **fields)
        traffic.recorder.begin([running.call])

    begin("retry")
    traffic.settlements.add([Settlement(CallId("retry"), Repair.RETRIED, CallId("retry"))])
    assert release.look(60).is_active

    begin("ordinary")
    assert "p.f hangs" in release.look().reason


def test_an_ended_rollout_keeps_no_checksums_of_runs(release: Release) -> None:
    release.record(5, **failing())
    assert evidence_of(release.look(5).evidence).sockets["p.f"].runs
    release.record(15, **failing())
    ended = release.look(20)
    assert ended.state == "withdrawn"
    assert evidence_of(ended.evidence).sockets["p.f"].runs == {}


def test_a_good_canary_is_promoted_only_by_the_leader_and_in_time(
    release: Release, monkeypatch: pytest.MonkeyPatch
) -> None:
    release.record(400)
    assert "has run for less than 30s" in release.look(400).reason
    monkeypatch.setattr(verdict, "SHORTEST", -60.0)
    with pytest.raises(Conflict):
        judge_all(release.scheduler, 99)
    release.owner.store.rollouts.note(release.began, state="undecided")
    assert release.look().state == "undecided"
    release.owner.store.rollouts.note(release.began, state="running")
    assert release.look().state == "promoted"


@pytest.mark.slow
def test_a_follower_needs_no_calls_and_the_verdict_says_so(
    store: Store, state_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def release_both(control: Control, code: str, rate: str) -> Rollout | None:
        keys = {"source": {"code": code}, "sockets": {"f": {}}}
        processors = {"p": keys | {"canary": "10%"}, "q": keys | {"rate": rate}}
        return apply_processors(control, processors).rollout

    monkeypatch.setattr(verdict, "SHORTEST", -60.0)
    with connect(state_url, tmp_path) as control:
        owner = control.for_user("cli")
        release_both(owner, OLD, "5/s")
        release = Release(owner, control, release_both(owner, NEW, "1/s"))
        assert release.look().serving_at

        release.record(400)
        ended = release.look(400)
        assert ended.state == "promoted"
        assert ended.reason.endswith(
            "; no call reached q.f; not tested: processor q is changed (rate)"
        )


@pytest.mark.slow
def test_a_refused_promotion_is_left_to_a_user(
    store: Store, state_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(verdict, "SHORTEST", -60.0)
    with connect(state_url, tmp_path) as control:
        owner = control.for_user("cli")
        apply(owner, WITH_G, sockets=BOTH)
        release = Release(owner, control, apply(owner, NEW, 10))
        assert release.look().serving_at
        sender = {"p": {"source": {"code": OLD}, "sockets": {"f": {}}}}
        apply_processors(owner, sender, network="other", plugs=[{"from": "p.f", "to": "n/p.g"}])

        release.record(400)
        for rollout in (release.look(400), release.look()):
            assert rollout.state == "undecided"
            assert "cannot promote it: plug other/" in rollout.reason
        assert len(owner.store.flows.sockets("n")) == 2


@pytest.mark.slow
def test_a_canary_that_hangs_is_withdrawn(release: Release) -> None:
    release.record(60)
    release.look(60)
    hung = stores.call(
        "h" * 32, network="n", socket="p.f", status=CallStatus.RUNNING, finished_at=None, version=2,
        started_at=release.owner.clock.now() - timedelta(seconds=90),
    )  # fmt: skip
    release.owner.store.traffic.recorder.begin([hung])
    ended = release.look()
    assert (ended.state, ended.reason[:9]) == ("withdrawn", "p.f hangs")


def test_the_account_of_a_scheduler_can_judge(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    with closing(Team(shared_postgres)) as team, connect(team.url("flowowner"), tmp_path) as owner:
        team.add("boss", Role.SCHEDULER)
        with connect(team.url("boss"), tmp_path) as scheduler:
            release = Release.begin(deployed(owner.for_user("cli")), scheduler)
            owner.store.rollouts.note(release.began, within=-5.0)
            assert release.look().state == "undecided"
            assert owner.store.events.list("rollout")[-1].action == "undecided"
            release.record(20, **failing())
            assert release.look(20).state == "withdrawn"


def test_the_canary_of_a_recipe_is_the_default(tmp_path: Path) -> None:
    text = (
        f"network: n\nprocessors:\n  p: {{source: {{code: '{NEW}'}}, sockets: {{f: f}},"
        " canary: {share: 5%, within: 1h}}"
    )
    with connect(f"sqlite:///{tmp_path}/state.db", tmp_path) as control:
        stores.migrate(control.store)
        deployed(control.for_user("cli"))
        plans = applying.plan(control, [recipe_reading.parse_recipe(text, "n.yaml", Path("/"))])

        def planned(share: str | None = None, within: float = 0.0) -> tuple[float, float] | None:
            canary = canary_choice.with_canaries(control, plans, share, within)[0].canary
            return (canary.share, canary.within) if canary else None

        assert [planned(), planned("20%"), planned(None, 60)] == [(5, 3600), (20, 3600), (5, 60)]
        assert planned("0") is None
        for wrong in ("",), ("10",), ("100%",), ("0", 60), ("10%", -1), ("10%", float("inf")):
            with pytest.raises(InvalidInput):
                planned(*wrong)
