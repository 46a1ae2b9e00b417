"""Gives keys new calls after their work has failed or was cancelled: `restart_failed` of a send.

The new ID follows from the former one (`reused_keys.py`), so two senders who see the same failure
send the same call. `plan` only reads. After the checks of the send, one transaction settles the
failure, cancels the former work, renews the keys, and stores the new call. The former records stay,
but their dead letters go, and no retry can run them beside the new call.

The keys of failed calls within the run are renewed too. A call with a key that has succeeded does
not run again, so the failures of the calls that it has sent stay open.
"""

from collections.abc import Mapping, Sequence, Set
from typing import NamedTuple

from flowctl.errors import Refused
from flowctl.model.calls.tags import Tag
from flowctl.model.ids import CallId, RunId, alone
from flowctl.planning.tagged_calls import has_several_values
from flowctl.state.calls import call_ancestry, redone_failures
from flowctl.state.calls.call_rows import list_calls, lock_records
from flowctl.state.calls.canvas_closing import Closing
from flowctl.state.calls.canvas_rows import CANCELLED, CanvasRows, LockedCanvas
from flowctl.state.calls.dropped import drop
from flowctl.state.calls.failed_work import FailedWork, Work
from flowctl.state.calls.redone_failures import Redone
from flowctl.state.calls.reused_keys import ReusedKeys, next_id
from flowctl.state.calls.settlements import Repair, Settlement, Settlements
from flowctl.state.db.database import Repository, idempotent_writing, reading
from flowctl.state.db.rows import bump_revision
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.records.tags import Tags
lazy from flowctl.planning import passed_tags


class RestartPlan(NamedTuple):
    """What a send with `restart_failed` is going to do."""

    successors: Mapping[CallId, CallId] = {}
    """The IDs of the new calls, by the calls that they replace."""
    warnings: Sequence[str] = ()
    inherits_events: bool = False


class RestartedKeys(Repository):
    """Keys that start again."""

    @reading
    def plan(self, ids: Sequence[CallId]) -> RestartPlan:
        """Return which of these calls with keys are to start again."""
        failed = FailedWork(self.database)
        keyed = set(ids)
        successors: dict[CallId, CallId] = {}
        warnings: list[str] = []
        inherits_events = False
        for work in failed.unsuccessful(ids):
            obstacles = failed.examine(work).obstacles

            # Another sender may have restarted the work since the key was read. This is checked
            # last, because `examine` takes such a restart for a replay.
            if not failed.restarted(work.calls):
                if obstacles:
                    warnings += obstacles
                    continue
                warnings += failed.describe_used_up(work)
                inherits_events = inherits_events or failed.has_waited(work.run_id)
            successors |= {id_: next_id(id_) for id_ in work.calls if id_ in keyed}
        return RestartPlan(successors, warnings, inherits_events)

    @reading
    def failed_clean_ups(self, run_id: RunId) -> list[CallId]:
        """Return the failed handlers of a run, and failed steps that handlers have returned."""
        return FailedWork(self.database).failed_clean_ups(run_id)

    def replace_all(
        self, network: str, planned: RestartPlan, starts: Mapping[CallId, str], delay: float
    ) -> set[CallId]:
        """Do the same as `replace`, but raise `Refused` if another kind of repair came first."""
        own, overtaken = self.replace(network, planned, starts, delay)
        if overtaken:
            raise Refused(
                f"nothing was sent: the failure of call {min(overtaken)} was just repaired",
                remedy="send it again to get the present call of the key",
            )
        return own

    @idempotent_writing
    def replace(
        self, network: str, planned: RestartPlan, starts: Mapping[CallId, str], delay: float
    ) -> tuple[set[CallId], set[CallId]]:
        """Carry out a plan, in the transaction that stores the new calls.

        `starts` has the sockets of the new calls that start runs. Returns the new calls that no
        other sender has made, and the former calls for which another kind of repair came first.
        """
        database = self.database
        failed = FailedWork(database)
        former = list(planned.successors)
        rows = CanvasRows(database)
        canvases = self._lock(failed.outermost_calls(former), rows)

        # Meanwhile, another sender may have renewed a key, or a user may have repaired the work.
        keys = ReusedKeys(database)
        unsettled = set(former) - failed.restarted(former)
        holders = keys.holders(network, sorted(unsettled), unsettled)
        renewed: set[CallId] = set()
        replaced_by: dict[CallId, Work] = {}
        for own in failed.unsuccessful(list(holders.values())):
            finding = failed.examine(own)
            if finding.obstacles:
                continue
            renewed.update(with_key := unsettled.intersection(own.calls))
            successor = next_id(CallId(own.run_id) if own.is_whole_run else own.calls[0])
            sources = [id_ for work in finding.works for id_ in work.calls]
            redone = redone_failures.find(database, dict.fromkeys(sources, successor))

            repaired: list[CallId] = []
            for work in finding.works:
                replaced = failed.replaced_calls(work)
                self._cancel(replaced.outermost, rows, canvases)
                if inner := replaced.inner_keys:
                    keys.renew(network, keys.holders(network, inner, set(inner)), delay)
                repaired += [work.calls[0], *inner]

            self._record(_settlements(repaired, successor, with_key), redone)
            replaced_by[successor] = own

        self._inherit_tags(replaced_by, network, starts)
        if free := {first: last for first, last in holders.items() if last in renewed}:
            keys.renew(network, free, delay)
        return set(map(next_id, renewed)), set(holders.values()) - renewed

    def _lock(self, ids: Sequence[CallId], rows: CanvasRows) -> Mapping[CallId, LockedCanvas]:
        canvases = rows.lock(ids)
        bump_revision(self.database)  # after the canvases, as in a commit; senders take turns here
        lock_records(self.database, ids)  # a retry takes turns with this
        return canvases

    def _record(self, repairs: Sequence[Settlement], redone: Sequence[Redone]) -> None:
        Settlements(self.database).add(repairs)
        # The cancellations have ended all that could wait for these failures.
        ended = [one._replace(is_awaited=False) for one in redone]
        redone_failures.record(self.database, ended, Repair.RESTARTED)

    def _cancel(
        self, ids: Sequence[CallId], rows: CanvasRows, locked: Mapping[CallId, LockedCanvas]
    ) -> None:
        # Not the run as a whole: the account of an agent may not cancel one.
        drop(self.database, [alone(id_) for id_ in ids])
        for id_ in sorted(locked.keys() & ids):
            Closing(rows, CANCELLED).cancel(locked[id_])  # this frees its place in a limit

    def _inherit_tags(
        self, works: Mapping[CallId, Work], network: str, starts: Mapping[CallId, str]
    ) -> None:
        """Give new runs the tags of the former ones; those of several items return with them."""
        tags = Tags(self.database)
        new_runs = {run_id: work for run_id, work in works.items() if run_id in starts}
        by_run = tags.receivers_in({work.run_id for work in new_runs.values()})
        passed = {id_: self._passed_tags(id_, receivers) for id_, receivers in by_run.items()}
        ancestry = call_ancestry.read_ids(
            self.database, [id_ for work in new_runs.values() for id_ in work.calls]
        )

        for run_id, work in new_runs.items():
            receivers = by_run[work.run_id]
            takes_all = work.is_whole_run and not has_several_values(receivers)
            inherited = dict(receivers) if takes_all else {}

            own = {"", *(id_ for call_id in work.calls for id_ in ancestry.path(call_id))}
            with_steps = [*receivers, *passed[work.run_id]]
            inherited |= {tag: run_id for tag, call_id in with_steps if call_id in own}
            tags.copy({work.run_id: {run_id: inherited}}, network, starts[run_id])

    def _passed_tags(
        self, run_id: str, receivers: Sequence[tuple[Tag, str]]
    ) -> list[tuple[Tag, str]]:
        """Return the tags that the steps of a run get from earlier steps."""
        if all(call_id in ("", run_id) for _, call_id in receivers):
            return []

        run_calls = list_calls(self.database, CallRow.run_id == run_id)
        return passed_tags.certain(passed_tags.passed(run_calls, receivers))


def _settlements(
    repaired: Sequence[CallId], successor: CallId, with_key: Set[CallId]
) -> list[Settlement]:
    """Return the rows for restarted work; a call with a key is succeeded by the next of its key."""
    successors = dict.fromkeys(repaired, successor) | {id_: next_id(id_) for id_ in with_key}
    return [Settlement(old, Repair.RESTARTED, new) for old, new in successors.items()]
