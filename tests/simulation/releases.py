"""Runs the jobs, operators' changes and verdicts of a drawn history, and checks the laws of releases.

Plans, transactions and assignments are real. Executors are replaced by their one rule: they keep the
code that they have loaded until the version of their processor changes.
"""

import json
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import takewhile
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

import flowctl
from flowctl.base.config.settings import load
from flowctl.errors import Conflict, FlowError, NotFound, Refused
from flowctl.model.cluster.placement import Assignment, Create
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.changes.diff import Change, diff
from flowctl.services.control import Control, open_control
from flowctl.services.networks import (
    applying,
    operating_state,
    recipe_reading,
    release_checks,
    restoring,
    rollbacks,
    rollout_ends,
    rollouts,
    stable_versions,
    undo,
    versions,
)
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe
from tests.simulation.course import Outcome
from tests.simulation.laws import Violation
from tests.simulation.release_grammar import NETWORK, ReleaseFlow
from tests.support import stores
from tests.support.advice import run_command

_REQUEST = release_checks.Request()


class Accounts(NamedTuple):
    """Who acts; on SQLite, all are the same."""

    owner: Control
    developer: Control
    scheduler: Control


def simulate(flow: ReleaseFlow) -> Outcome:
    with tempfile.TemporaryDirectory() as home:
        settings = load({"FLOWCTL_HOME": home})
        settings.paths.make()
        with open_control(settings, name="simulation") as control:
            stores.migrate(control.store)
            return run(flow, Accounts(control, control, control))


def run(flow: ReleaseFlow, accounts: Accounts) -> Outcome:
    """Run all steps, or until a law is broken."""
    history = _History(flow, accounts)
    outcome = Outcome(flow)
    for position, (name, choice) in enumerate([("advance", 0), ("advance", 0), *flow.steps]):
        try:
            broken = list(history.step(name, choice))
            if name in ("undo", "redo") and history.has_modified_commit():
                break  # the files of two commits are mixed, and the laws compare with one
            broken += history.check()
        except FlowError as error:
            broken = [(f"exception ({type(error).__name__})", error.message)]

        if broken:
            where = f"step {position - 2} ({name})"
            outcome.violations = [Violation(law, f"{where}: {detail}") for law, detail in broken]
            break
    outcome.operations = history.ended_rollouts
    return outcome


@dataclass
class _Job:
    commit: int
    planned: Plan | None = None
    live_at_start: int = -1


_Broken = Iterator[tuple[str, str]]


class _History:
    def __init__(self, flow: ReleaseFlow, accounts: Accounts) -> None:
        self._accounts = accounts
        self._store = accounts.owner.store
        self._recipes = [_recipe(files, number) for number, files in enumerate(flow.commits)]
        self._pushed = 0
        self._jobs = [_Job(0)]

        self._stable_commits: set[int] = set()
        self._withdrawn_commits: set[int] = set()
        self._stable = 0
        self._canary: tuple[Rollout, int] | None = None
        self._canary_commits: set[int] = set()
        """The commits that the running canary has had; they all have the same files."""
        self._scaled: set[str] = set()
        """The processors whose concurrency an operator has ever set."""
        self._chosen: dict[str, Any] = {}
        """What operators have set during the running canary."""
        self._executors: dict[str, tuple[int, str]] = {}
        """The version and the code that each processor has loaded, by its ID."""
        self.ended_rollouts = 0

    @property
    def _user(self) -> Control:
        """A new command of the developer."""
        return self._accounts.developer.for_user("cli")

    # Steps

    def step(self, name: str, choice: int) -> _Broken:
        stores.beat(self._store, "h", slots=100, version=flowctl.__version__)
        if name in ("push", "revert"):
            self._pushed += 1
            self._jobs.append(_Job(self._pushed))
        elif name == "repeat":
            self._jobs.append(_Job(self._pushed - choice % min(3, self._pushed + 1)))
        elif name == "cancel" and self._jobs:
            self._jobs.pop(choice % len(self._jobs))
        elif name == "advance" and self._jobs:
            yield from self._advance(self._jobs[choice % len(self._jobs)], choice)
        elif name in ("promote", "withdraw", "abort") and self._canary:
            yield from self._decide(name, self._canary[0])
        elif name in ("undo", "redo"):
            with suppress(Conflict, NotFound, Refused):
                self._reverse(name)
        elif name == "restore":
            stable = [e for e in stable_versions.releases(self._user, NETWORK) if e.version]
            yield from self._restore(stable[choice % len(stable)].version)
        elif name in ("scale", "pause", "pause schedule"):
            self._operate(name, choice)

        if choice % 8 == 0:  # the runs of withdrawn canaries have ended
            scheduler = self._accounts.scheduler.store.rollouts
            for leftovers in scheduler.leftovers(NETWORK):
                scheduler.remove_leftovers(leftovers.rollout)

    def _restore(self, version: int) -> _Broken:
        later = rollbacks.changes_after(self._user, NETWORK, version)
        scaled = {
            change.name: change.after["cpus"]
            for entry in reversed([*takewhile(lambda entry: entry.action == "scale", later)])
            for change in entry.differences
        }
        before = {spec.name: spec for spec in self._store.flows.spec(NETWORK).processors}
        restoring.restore(self._user, f"{NETWORK}@{version}")

        if any(entry.action == "apply" for entry in later):
            for spec in self._store.flows.spec(NETWORK).processors:
                # One that was removed since returns as it was in that version.
                is_kept = spec.name in scaled and spec.name in before
                is_fixed = is_kept and not (spec.scale or before[spec.name].scale)
                if is_fixed and spec.concurrency != scaled[spec.name]:
                    yield "a rollback keeps the changes of operators", f"concurrency of {spec.name}"

    def _advance(self, job: _Job, choice: int) -> _Broken:
        """Let a job make its plan, or apply it; half of the jobs do both without a pause."""
        if job.planned is None:
            (job.planned,) = self._plans(job.commit)
            job.live_at_start = self._live_commit()
            if choice % 2:
                return
        self._jobs.remove(job)

        live = self._live_commit()
        again = applying.replanner(self._user, [self._recipes[job.commit]], [job.planned], _REQUEST)
        try:
            applying.carry_out(self._user, [job.planned], plan_again=again)
        except Refused as refusal:
            if job.live_at_start == live or not job.planned.refusals:
                yield from self._check_refusal(job, live, refusal)
            return

        if self._live_commit() != job.commit:
            yield "an accepted job is live", f"commit {job.commit}, but {self._live_commit()} is"
        is_rollback = job.commit in self._stable_commits and job.live_at_start == live
        if job.commit < live and not is_rollback:
            yield "the newer commit wins", f"commit {job.commit} has replaced {live}"
        if self._store.rollouts.active(NETWORK) and self._was_stable(job.commit):
            yield "stable files need no canary", f"commit {job.commit}"

    def _plans(self, commit: int) -> list[Plan]:
        plans = applying.plan(self._user, [self._recipes[commit]])
        return release_checks.review(self._user, plans, _REQUEST)

    def _check_refusal(self, job: _Job, live: int, refusal: Refused) -> _Broken:
        commit = job.commit
        was_overtaken = commit < live != job.live_at_start
        if not (was_overtaken or job.planned.refusals or self._plans(commit)[0].refusals):
            yield "plan names each refusal", refusal.message
        if commit >= live and self._was_stable(commit):
            yield "a revert gets through", f"commit {commit}: {refusal.message}"
        if commit >= live and "is older" in refusal.message:
            yield "the newer commit wins", refusal.message

    def _was_stable(self, commit: int) -> bool:
        files = self._recipes[commit].spec
        return any(self._recipes[other].spec == files for other in self._stable_commits)

    def _decide(self, verdict: str, rollout: Rollout) -> _Broken:
        scheduler = self._accounts.scheduler
        scheduler.store.rollouts.note(rollout, serving_at=scheduler.clock.now())
        if verdict == "abort":
            rollouts.end(self._user, NETWORK, RolloutState.WITHDRAWN)
        else:
            getattr(rollout_ends, verdict)(scheduler, rollout, "by the evidence")

        stored = {socket.name for socket in self._store.flows.sockets(NETWORK)}
        for name in sorted({*rollout.new_sockets} - stored):
            yield "the runs of a canary keep its tasks", name

        present = self._settings()
        for name, value in self._chosen.items():
            if present.get(name, value) != value:
                yield "changes of operators stay", f"{name} is {present[name]}, not {value}"

    def _reverse(self, verb: str) -> None:
        if verb == "redo":
            undo.redo(self._user)
        elif all(entry.version != 1 for entry in undo.due(self._user).entries):
            undo.undo(self._user)
        self._chosen.clear()

    def _operate(self, name: str, choice: int) -> None:
        settings = self._settings()
        keys = [key for key in settings if key.rpartition(" ")[0] == name]
        if not keys:
            return

        key = keys[choice % len(keys)]
        target = f"{NETWORK}/{key.rpartition(' ')[2]}"
        verb = "resume" if settings[key] is True else "pause"
        words = {
            "scale": ["scale", f"{target}={6 + choice % 3}"],
            "pause": [verb, target],
            "pause schedule": ["schedule", verb, target],
        }[name]
        code, output = run_command(self._user, words)
        assert code == 0, output

        if name == "scale":
            self._scaled.add(key.rpartition(" ")[2])
        if self._canary and self._settings()[key] != settings[key]:
            self._chosen[key] = self._settings()[key]

    def _settings(self) -> dict[str, Any]:
        """Return all that operators can set, by the name of the step and its object."""
        settings: dict[str, Any] = {}
        declared = {spec.name for spec in self._store.flows.spec(NETWORK).processors}
        for processor in self._store.flows.processors(NETWORK):
            if processor.name not in declared:
                continue
            settings[f"scale {processor.name}"] = processor.spec.concurrency
            settings[f"pause {processor.name}"] = processor.requested_status == "paused"
        for socket in self._store.flows.sockets(NETWORK):
            if socket.spec.schedule:
                settings[f"pause schedule {socket.name}"] = socket.spec.schedule.paused
        return settings

    # Laws

    def _live_commit(self) -> int:
        checkout = self._store.journal.live_checkout(NETWORK)
        return _number(checkout) if checkout else -1

    def has_modified_commit(self) -> bool:
        checkout = self._store.journal.live_checkout(NETWORK)
        return bool(checkout and checkout.is_dirty)

    def check(self) -> _Broken:
        if self._live_commit() < 0:
            return
        self._follow_rollout()

        running = self._canary[1] if self._canary else None
        for commit in {self._stable, running} & self._withdrawn_commits:
            yield "withdrawn code gets no runs", f"commit {commit} is back"
        for assignment in self._assignments():
            yield from self._check_calls(assignment)

        shown = _number(versions.list_versions(self._user, NETWORK, limit=1)[0].checkout)
        newest = self._store.flows.newest_spec(NETWORK)
        yield from self._check_files("the newest version has its files", newest, shown)
        if self._canary:
            stable = self._store.rollouts.stable_spec(self._canary[0])
            yield from self._check_files("the stable version has its files", stable, self._stable)
            yield from self._check_deferred()
        else:
            changes = applying.plan(self._user, [self._recipes[shown]])[0].changes.changes
            for change in filter(self._is_not_of_operator, changes):
                yield "the shown commit has nothing to change", f"commit {shown}: {_text(change)}"

    def _follow_rollout(self) -> None:
        """Note which commits are stable, in a canary, or withdrawn."""
        active = next(iter(self._store.rollouts.active(NETWORK)), None)
        live = self._live_commit()
        if self._canary and not (active and active.id == self._canary[0].id):
            ended, commit = self._canary
            self.ended_rollouts += 1
            self._chosen.clear()
            if self._store.rollouts.find(ended.id).state is RolloutState.PROMOTED:
                self._stable_commits |= self._canary_commits
            else:
                self._withdrawn_commits.add(commit)
            self._canary = None
            self._canary_commits.clear()

        if active:
            self._canary = active, live
            self._canary_commits.add(live)
        else:
            self._stable = live
            self._stable_commits.add(live)
        # The same files may have come back by another commit, and have proved good.
        self._withdrawn_commits -= set(filter(self._was_stable, self._withdrawn_commits))

    def _assignments(self) -> list[Assignment]:
        fleet = self._store.fleet
        placed = {deployment.processor for deployment in fleet.deployments(agent="h")}
        steps = [
            Create(
                network=NETWORK, processor=name, agent="h", deployment=f"{name}.d", concurrency=1
            )
            for name in (processor.name for processor in self._store.flows.processors(NETWORK))
            if name not in placed
        ]
        fleet.place(steps, term=None)
        return fleet.assignments("h")

    def _check_calls(self, assignment: Assignment) -> _Broken:
        """Compare the code that each side runs with the commits that may run."""
        processor = assignment.processor
        if self._executors.get(processor.id, (-1, ""))[0] != processor.version:
            self._executors[processor.id] = processor.version, processor.spec.source.code

        left = {key for one in self._store.rollouts.leftovers(NETWORK) for key in one.keys}
        if ("processor", processor.name) in left:
            return
        for socket in assignment.stable_sockets:
            if ("socket", socket.name) in left:
                yield "calls run the code of their version", f"the leftover {socket.name}"

        stable = self._code_of(self._stable).get(processor.name)
        new = self._code_of(self._canary[1]).get(processor.name) if self._canary else None
        if self._executors[processor.id][1] != (stable or new):
            yield "calls run the code of their version", f"the stable side of {processor.name}"
        side = assignment.canary
        if side and not processor.rollout:
            if {socket.name for socket in assignment.of_canary().sockets} != {*side.new_sockets}:
                yield "withdrawn code gets no runs", f"other tasks of {processor.name}"
        elif side and side.processor.spec.source.code != new:
            yield "calls run the code of their version", f"the canary of {processor.name}"

    def _code_of(self, commit: int) -> dict[str, str]:
        return {spec.name: spec.source.code for spec in self._recipes[commit].spec.processors}

    def _check_files(self, law: str, spec: NetworkSpec, commit: int) -> _Broken:
        for change in filter(self._is_not_of_operator, self._changes(commit, spec)):
            yield law, f"commit {commit}: {_text(change)}"

    def _changes(self, commit: int, spec: NetworkSpec) -> tuple[Change, ...]:
        files = self._recipes[commit].spec
        return diff(*(operating_state.comparable(side, files) for side in (files, spec))).changes

    def _is_not_of_operator(self, change: Change) -> bool:
        if change.kind != "processor" or change.action != "update":
            return True
        return bool({*change.fields} - {"sockets", "cpus" if change.name in self._scaled else ""})

    def _check_deferred(self) -> _Broken:
        """Check that calls of the stable side, senders and schedules notice nothing of a canary."""
        for change in self._changes(self._stable, self._store.flows.spec(NETWORK)):
            is_code = change.kind == "processor" and change.action == "update"
            settings = {*change.fields} - {"source", "env", "sockets", "cpus"}
            is_addition = change.action == "add" and not getattr(change.after, "schedule", None)
            if (settings if is_code else not is_addition) and self._is_not_of_operator(change):
                yield "settings wait for the promotion", _text(change)


def _text(change: Change) -> str:
    return f"{change.action} {change.kind} {change.name} {change.fields}"


def _recipe(files: dict[str, Any], number: int) -> Recipe:
    recipe = recipe_reading.parse_recipe(json.dumps(files), "n.yaml", Path("/"))
    # Pushed within one second, so only the ancestors give their order.
    checkout = Checkout(
        commit=f"{number:04}" * 10,
        at=datetime(2030, 1, 1, tzinfo=UTC),
        is_dirty=False,
        ancestors=tuple(f"{earlier:04}" * 3 for earlier in reversed(range(number))),
    )
    return replace(recipe, checkout=checkout)


def _number(checkout: Checkout) -> int:
    return int(checkout.commit[:4])
