"""What to do after a rollout, which depends on the failed calls that its canary has left."""

from contextlib import suppress

from flowctl.errors import Denied, NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.services.control import Control
from flowctl.services.records.call_selectors import selecting
lazy from flowctl.planning import rollout_reports
lazy from flowctl.services.repairs import failed_calls, retry_checks

_EXAMINED = 200
"""The newest failures of a canary among which one that can be retried is sought."""


def remedy(control: Control, rollout: Rollout) -> str:
    """Return what a person can do next; empty if there is nothing."""
    return rollout_reports.remedy(rollout, can_retry=has_calls_to_retry(control, rollout))


def has_calls_to_retry(control: Control, rollout: Rollout) -> bool:
    """Return whether a canary was withdrawn, and `errors retry --ran-by` would run calls of it."""
    if rollout.state is RolloutState.WITHDRAWN:
        with suppress(Denied, NotFound):
            newest = CallFilter(network=rollout.network, limit=_EXAMINED)
            which = failed_calls.Choice(filter=selecting(control, newest, ran_by=rollout.name))
            failed = failed_calls.failures(control, which)
            return bool(retry_checks.retriable(control, failed, needs_input=False)[0])
    return False
