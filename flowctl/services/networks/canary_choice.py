"""Chooses whether a plan gets a canary, and its share: by options, recipe and earlier versions."""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.cluster.rollouts import Rollout
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.limits import DECIDE_WITHIN
from flowctl.portable.tasks.durations import LONGEST_DELAY
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.syntax.units import parse_share
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
lazy from flowctl.recipe.syntax import scalars
lazy from flowctl.services.networks import canaries, known_files, versions


def with_canaries(
    control: Control, plans: Sequence[Plan], share: str | None = None, within: float = 0.0
) -> list[Plan]:
    """Return plans with a canary of a share such as `10%`, or with the refusal of one.

    `0` means no canary. Without a share, the plans get the canaries of their recipes. A plan that
    repeats the running canary has no changes.

    Raises:
        InvalidInput: the share or the time is invalid, or `within` is given for no canary.
    """
    percent = None if share is None else _parse_percent(share)
    if not 0 <= within <= LONGEST_DELAY:
        raise InvalidInput(f"invalid time to decide: {within:g} s", remedy="write 15m or 2h")
    has_default = any(spec.canary for plan in plans for spec in plan.recipe.spec.processors)
    if within and not (has_default if percent is None else percent):
        raise InvalidInput("a time to decide requires a canary", remedy="add --canary 10%")
    return [_with_canary(control, planned, percent, within) for planned in plans]


class _Settings(NamedTuple):
    share: float
    within: float
    deciding: Collection[str] | None
    """See `canaries.with_canary`."""


def _with_canary(control: Control, planned: Plan, percent: float | None, within: float) -> Plan:
    spec, running = planned.recipe.spec, planned.replaces
    newest = _files_of(control, running) if running else None
    has_same_code = (
        running and newest and {*running.previous} <= known_files.same_code(newest, spec)
    )

    # Otherwise a change of settings would give untested code all runs.
    is_by_option = has_same_code and newest and not any(one.canary for one in newest.processors)
    settings = _settings(planned, percent, within, running if is_by_option else None)
    is_unchanged = has_same_code and newest and _is_unchanged(planned, newest)
    if running and is_unchanged and settings[:2] == (running.share, running.within):
        return _continuing(planned, running)

    if settings.share and (
        version := _stable_version(control, planned, is_requested=bool(percent))
    ):
        return planned.with_notice(f"no canary: these files were stable as {spec.name}@{version}")
    return canaries.with_canary(control, planned, *settings)


def _files_of(control: Control, running: Rollout) -> NetworkSpec | None:
    """Return the version of a canary as it was applied, without the changes of operators."""
    try:
        return versions.spec(control, versions.VersionAddress(running.network, "", running.version))
    except NotFound:  # it has expired
        return control.store.flows.newest_spec(running.network)


def _settings(
    planned: Plan, percent: float | None, within: float, inherited: Rollout | None
) -> _Settings:
    """Return the settings of a canary: from the options, else the recipe, else a running one.

    Processors with different defaults get the smallest share and the longest time.
    """
    defaults = canaries.defaults(planned)
    if defaults:
        share = min(canary.share for canary in defaults.values())
        limit = max(canary.within for canary in defaults.values())
    else:
        share, limit = (inherited.share, inherited.within) if inherited else (0.0, DECIDE_WITHIN)

    if percent is None:
        return _Settings(share, within or limit, defaults or None)
    return _Settings(percent, within or limit, None)


def _is_unchanged(planned: Plan, version: NetworkSpec) -> bool:
    """Return whether a plan has the files of a version, and the same variables and host files."""
    # No version records those two.
    has_new_variables = planned.env_files and planned.env_files.changed
    has_edited_files = any(
        change.edited and change.after.source.is_in_place
        for change in planned.changes.of("processor")
        if isinstance(change.after, ProcessorSpec)
    )
    if has_new_variables or has_edited_files:
        return False
    return known_files.changes_between(version, planned.recipe.spec).is_empty


def _continuing(planned: Plan, running: Rollout) -> Plan:
    """Return the plan of a repeated job, which only waits for the verdict again."""
    nothing = Changes(network=running.network, new=False)
    return replace(planned, changes=nothing, waiting={}, replaces=None, continues=running)


def _stable_version(control: Control, planned: Plan, *, is_requested: bool) -> int:
    """Return the earlier stable version to which a plan returns; 0 for none."""
    spec, stable = planned.recipe.spec, planned.stable
    if stable is None or planned.changes.is_empty or planned.has_code_in_place:
        return 0
    # Then only the values of variables change, which a requested canary cannot try.
    is_present = known_files.changes_between(stable, spec).is_empty
    if is_present and is_requested and not planned.replaces:
        return 0

    names = [change.name for change in planned.changes.of("processor", "update")]
    return next((entry.version for entry in known_files.stable_entries(control, spec, names)), 0)


def _parse_percent(share: str) -> float:
    try:
        return parse_share(share)
    except ValueError:
        expected = f"expected {scalars.SHARE.expects}"
        raise InvalidInput(f'invalid share "{share}"', remedy=expected) from None
