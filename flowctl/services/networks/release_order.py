"""Keeps the older of two pipelines from replacing the release of the newer one unnoticed.

`older_commits` compares the commit of a plan with the live one, `recipes.check_live_commit` checks
in the transaction that the live one is still the same, and `check_not_replaced` ends a wait.
"""

from contextlib import suppress

from msgspec.structs import replace

from flowctl.errors import Conflict, Denied
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import RELEASING, SAME_FILES
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipes import check_live_commit, check_revision
lazy from flowctl.services import change_log


def record_commit(control: Control, planned: Plan) -> None:
    """Record the commit of a plan without changes, so that no older commit follows it.

    Raises:
        Conflict: another commit was applied meanwhile.
    """
    checkout, network = planned.recipe.checkout, planned.changes.network
    if checkout is None or control.author is None:
        return
    journal = control.store.journal

    def work() -> None:
        check_live_commit(control, planned)
        if planned.continues:  # after a withdrawal, its commit must not count as live
            check_revision(control, planned)
        live = journal.live_checkout(network)
        if not live or (live.commit, live.is_dirty) != (checkout.commit, checkout.is_dirty):
            entry = change_log.entry_of(control, SAME_FILES, "flowctl apply", network)
            result = f"commit {checkout.short_id} changes nothing"
            journal.add(replace(entry, result=result, checkout=checkout))

    with suppress(Denied):  # such an apply needs no right to write
        control.may_write(Right.DEVELOP, network)
        journal.run_locked(work)


def check_not_replaced(control: Control, planned: Plan, before: int) -> None:
    """Raise `Conflict` if another release has followed a plan, applied after version `before`.

    Changes of operators, such as the pause of a schedule, replace no release.
    """
    network = planned.changes.network
    journal = control.store.journal
    has_changes = planned.changes.new or not planned.changes.is_empty
    own = before + int(has_changes) + int(planned.replaces is not None)

    for entry in journal.entries(network=network, versions=True):
        if entry.version <= own:
            return
        if (journal.entry(entry.undoes) if entry.undoes else entry).action in RELEASING:
            commit = f" (commit {entry.checkout.short_id})" if entry.checkout else ""
            raise Conflict(
                f"{planned.subject} was changed during the wait: {entry.who} made version "
                f"{network}@{entry.version}{commit}",
                remedy=f"flowctl versions {network}",
            )
