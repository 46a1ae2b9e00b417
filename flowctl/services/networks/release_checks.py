"""The one list of checks for every change of a network: `CHECKS`.

The class of an entry says when it runs:

- `Precondition`: before recipes are planned. It raises.
- `Warns`: for each plan, whether of a recipe, an edit or a restored version.
- `OfNetworks`: for plans whose user has seen the whole network, in a recipe or in an editor.
- `OfRelease`: for the plans of `apply`, with its options.
- `Refuses`: before each transaction, also that of an undo. It raises; `review` collects the
  refusals, so that `plan` prints them all beside the changes.
- `Notes`: after a plan was applied.

Entries of one class run in the order of the list.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from flowctl.errors import Conflict, Denied, FlowError, InvalidInput, NotFound, Refused
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import PlugSpec
from flowctl.model.networks.naming import links_networks
from flowctl.model.networks.words import OF_APPS
from flowctl.recipe.changes.diff import differences
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.recipe.load.dump import dump
lazy from flowctl.services import change_log
lazy from flowctl.services.access import former_rights, secret_values
lazy from flowctl.services.cluster import connections
lazy from flowctl.services.networks import (
    affected,
    affected_schedules,
    applied_notes,
    canaries,
    canary_choice,
    capacity_notices,
    changed_events,
    changed_types,
    edited_files,
    embedded_recipes,
    environment_plans,
    kept_results,
    linked_joins,
    linked_periods,
    old_pythons,
    older_commits,
    pinned_containers,
    plan_rights,
    recipe_reading,
    renamed_queues,
    reserved_names,
    risky_changes,
    waiting_work,
    webhook_addresses,
    withdrawn_code,
)
lazy from flowctl.services.queues import foreign_queues
lazy from flowctl.services.sources import missing_variables


class Request(Struct, frozen=True, kw_only=True):
    """The options of a release."""

    canary: str | None = None
    """A share such as `10%`, or `0`; None for that of the recipe."""
    within: float = 0.0
    allow_older: bool = False
    force: bool = False
    """Whether it may do what `waiting_work.py` and `risky_changes.py` refuse."""
    was_overtaken: bool = False
    """Whether another commit has come between an earlier plan and its transaction."""


class Precondition(Struct, frozen=True):
    """Raises if recipes cannot be planned together."""

    run: Callable[[Control, Sequence[Recipe]], None]


class Warns(Struct, frozen=True):
    """Returns what is valid in a plan, but may not be what the user expects."""

    run: Callable[[Control, Plan], Iterable[str]]
    when: Callable[[Plan], object] = lambda _plan: True


class OfNetworks(Struct, frozen=True):
    """Returns plans that are applied together, with findings also about their unchanged parts."""

    run: Callable[[Control, Sequence[Plan]], Sequence[Plan]]


class OfRelease(Struct, frozen=True):
    """Returns plans that are applied together, with canaries, warnings or refusals."""

    run: Callable[[Control, Sequence[Plan], Request], Sequence[Plan]]


class Refuses(Struct, frozen=True):
    """Raises if a plan may not or cannot be applied."""

    run: Callable[[Control, Plan], None]
    spares_undo: bool = False
    """Whether an undo or a redo is exempt, because it returns to a state that was accepted."""


class Notes(Struct, frozen=True):
    """Returns what the user may have to act on after a plan was applied."""

    run: Callable[[Control, Plan], Iterable[str]]


def _is_new_network(plan: Plan) -> bool:
    return plan.changes.new and plan.origin is not Origin.VERSION


def _uses_networks(recipes: Sequence[Recipe]) -> bool:
    return any(processor.network for recipe in recipes for processor in recipe.spec.processors)


# Each entry is a lambda, so that a command imports only the modules of the checks that it makes.
CHECKS: tuple[Precondition | Warns | OfNetworks | OfRelease | Refuses | Notes, ...] = (
    Precondition(lambda control, recipes: environment_plans.check_needed(control, recipes)),
    Precondition(
        lambda control, recipes: (
            embedded_recipes.check(control, recipes) if _uses_networks(recipes) else None
        )
    ),
    # What becomes of waiting work.
    Warns(
        lambda control, plan: affected.socket_pause_notes(control, plan.changes, plan.recipe.spec)
    ),
    Warns(lambda _control, plan: renamed_queues.move_notes(plan.changes)),
    # What a new network finds under its name.
    Warns(
        lambda control, plan: former_rights.warnings(control, plan.changes.network),
        when=_is_new_network,
    ),
    Warns(
        lambda control, plan: affected_schedules.deletion_warnings(control, plan.changes.network),
        when=_is_new_network,
    ),
    # Whether stored values fit the new code.
    Warns(
        lambda control, plan: changed_events.warnings(control, plan.changes),
        when=lambda plan: plan.changes.of("socket"),
    ),
    Warns(
        lambda control, plan: changed_types.warnings(
            control, plan.changes, plan.recipe.spec, plan.recipe.parameters
        ),
        when=lambda plan: plan.recipe.parameters,
    ),
    # Probable mistakes in the settings.
    OfNetworks(lambda control, plans: [edited_files.review(control, plan) for plan in plans]),
    OfNetworks(
        lambda _control, plans: [
            plan.with_warnings(recipe_reading.warnings(plan.recipe.spec)) for plan in plans
        ]
    ),
    OfNetworks(lambda control, plans: _with_connection_warnings(control, plans)),
    OfNetworks(lambda control, plans: linked_joins.review(control, plans)),
    OfNetworks(lambda control, plans: linked_periods.review(control, plans)),
    OfNetworks(lambda _control, plans: [_with_missing_variables(plan) for plan in plans]),
    OfNetworks(lambda _control, plans: [_with_undefined_variables(plan) for plan in plans]),
    # Commits, canaries and capacity.
    OfRelease(
        lambda control, plans, request: [
            older_commits.review(
                control, plan, allow_older=request.allow_older, was_overtaken=request.was_overtaken
            )
            for plan in plans
        ]
    ),
    OfRelease(
        lambda control, plans, request: canary_choice.with_canaries(
            control, plans, request.canary, request.within
        )
    ),
    OfRelease(
        lambda control, plans, request: [
            withdrawn_code.review(control, plan, is_requested=request.canary is not None)
            for plan in plans
        ]
    ),
    OfRelease(lambda _control, plans, _request: [_without_users(plan, plans) for plan in plans]),
    OfRelease(lambda control, plans, _request: capacity_notices.review(control, plans)),
    OfRelease(
        lambda control, plans, request: [
            waiting_work.forced(control, plan) if request.force else plan for plan in plans
        ]
    ),
    # What the transaction does not check itself.
    Refuses(
        lambda control, plan: control.may_write(Right.DEVELOP, plan.changes.network),
        spares_undo=True,
    ),
    Refuses(
        lambda control, plan: environment_plans.check(control, plan.recipe, plan.changes),
        spares_undo=True,
    ),
    Refuses(lambda control, plan: plan_rights.check_links(control, plan.changes)),
    Refuses(lambda control, plan: pinned_containers.check_engines(control, plan.recipe.spec)),
    Refuses(lambda control, plan: linked_joins.check_edit(control, plan)),
    Refuses(lambda _control, plan: old_pythons.check(plan.changes)),
    Refuses(
        lambda control, plan: (
            kept_results.check(control, seconds)
            if (seconds := plan.recipe.result_seconds)
            else None
        )
    ),
    Refuses(lambda _control, plan: reserved_names.check(plan), spares_undo=True),
    Refuses(lambda control, plan: foreign_queues.check(control, plan.changes)),
    Refuses(lambda control, plan: affected.check_queue_limits(control, plan.changes)),
    Refuses(lambda control, plan: affected_schedules.check_periods(control, plan.changes)),
    Refuses(lambda control, plan: waiting_work.check(control, plan)),
    Refuses(lambda control, plan: risky_changes.check(control, plan)),
    # What is left to do.
    Notes(lambda _control, plan: applied_notes.of_waiting_messages(plan)),
    Notes(lambda control, plan: environment_plans.notes(control, plan.recipe, plan.changes)),
    Notes(lambda control, plan: applied_notes.of_secrets(control, plan)),
    Notes(lambda control, plan: canaries.notes(control, plan)),
    Notes(lambda control, plan: webhook_addresses.notes(control, plan.recipe.spec, plan.changes)),
    Notes(lambda _control, plan: applied_notes.of_edited_files(plan)),
)


def _checks[T](kind: type[T]) -> list[T]:
    return [check for check in CHECKS if isinstance(check, kind)]


def check_recipes(control: Control, recipes: Sequence[Recipe]) -> None:
    """Raise if recipes cannot be planned together."""
    for check in _checks(Precondition):
        check.run(control, recipes)


def with_warnings(control: Control, planned: Plan) -> Plan:
    """Return a plan with the warnings about the effects of its changes."""
    checks = [check for check in _checks(Warns) if check.when(planned)]
    return planned.with_warnings(text for check in checks for text in check.run(control, planned))


def review_networks(control: Control, plans: Sequence[Plan]) -> list[Plan]:
    """Return plans that are applied together, with the probable mistakes in their networks."""
    for check in _checks(OfNetworks):
        plans = check.run(control, plans)
    return list(plans)


def review(control: Control, plans: Sequence[Plan], request: Request) -> list[Plan]:
    """Return plans that are applied together, with their canaries, warnings and refusals.

    Raises:
        InvalidInput: the share or the time of the canary is invalid.
    """
    for check in _checks(OfRelease):
        plans = check.run(control, plans, request)

    changing = {planned.changes.network for planned in plans if _changes_links_now(planned)}
    return [_with_refusals(control, planned, changing) for planned in plans]


def enforce(control: Control, planned: Plan) -> None:
    """Refuse a plan that may not or cannot be applied."""
    planned.refuse()
    if not planned.is_checked:
        for check in _checks(Refuses):
            if not (planned.is_reversal and check.spares_undo):
                check.run(control, planned)


def notes(control: Control, planned: Plan) -> tuple[str, ...]:
    """Return what the user may have to act on after a plan was applied."""
    return tuple(text for check in _checks(Notes) for text in check.run(control, planned))


def _with_refusals(control: Control, planned: Plan, together: Collection[str]) -> Plan:
    """Return a plan with the refusals of `enforce`, and those that its transaction would have.

    `together` are the networks that change with it.
    """
    if not planned.has_effect:
        return planned

    steps: list[Callable[[], object]] = [
        partial(check.run, control, planned) for check in _checks(Refuses)
    ]
    for step in (*steps, *_steps_of_transaction(control, planned, together)):
        try:
            step()
        except (Conflict, Denied, InvalidInput, NotFound, Refused) as refusal:
            planned = planned.with_refusal(refusal)
    return replace(planned, is_checked=True)


def _steps_of_transaction(
    control: Control, planned: Plan, together: Collection[str]
) -> Iterator[Callable[[], object]]:
    """Yield the checks that the transaction of a plan will make, in a form that writes nothing."""
    changes = planned.changes
    others = {*together} - {changes.network}
    yield partial(control.store.flows.check, changes, planned.recipe.spec, others)

    changed = (*differences(changes), *(planned.replaces.tried if planned.replaces else ()))
    entry = change_log.entry_of(control, "apply", "", changes.network, changed)
    yield partial(control.store.journal.check_locks, entry)

    if planned.env_files and planned.env_files.changed:
        yield partial(secret_values.require_key, control)


def _with_missing_variables(planned: Plan) -> Plan:
    if not (missing := planned.recipe.missing_variables):
        return planned
    return planned.with_refusal(missing_variables.refusal(missing, is_app=planned.words is OF_APPS))


def _with_undefined_variables(planned: Plan) -> Plan:
    """Refuse a `${NAME}` that stays as text; an export has those that the network has already."""
    undefined = planned.recipe.undefined_variables
    stored = dump(planned.stable) if undefined and planned.stable else ""
    for reference, sentence in undefined.items():
        if reference not in stored:
            message, _, remedy = sentence.partition("; ")
            planned = planned.with_refusal(InvalidInput(message, remedy=remedy))
    return planned


def _with_connection_warnings(control: Control, plans: Sequence[Plan]) -> list[Plan]:
    """Give the last plan the warning about the connections that all of them need together."""
    if not plans:
        return []

    warnings = connections.warnings(control, [planned.recipe.spec for planned in plans])
    return [*plans[:-1], plans[-1].with_warnings(warnings)]


def _without_users(planned: Plan, together: Sequence[Plan]) -> Plan:
    """Refuse a canary if one of the other plans uses its network as a processor."""
    used = {spec.network for other in together for spec in other.recipe.spec.processors}
    if planned.canary and planned.changes.network in used:
        return canaries.refused(planned, [canaries.USED.format(planned.changes.network)])
    return planned


def _changes_links_now(planned: Plan) -> bool:
    """Return whether other plans can rely on a plan; a canary keeps its removed plugs for now."""
    removed = (change.before for change in planned.changes.of("plug", "remove"))
    keeps_links = any(isinstance(plug, PlugSpec) and links_networks(plug) for plug in removed)
    return planned.has_effect and not (planned.canary and keeps_links)


def refuse(plans: Sequence[Plan]) -> None:
    """Raise the first refusal of any of these plans, so that none of them is applied."""
    for planned in plans:
        planned.refuse()


def as_warnings(control: Control, plans: Sequence[Plan]) -> list[Plan]:
    """Return plans whose refusals are warnings."""
    account = control.store.accounts.cached
    # Such an account plans for another one.
    only_plans = control.settings.readonly or bool(account and Right.DEVELOP not in account.rights)

    def text_of(refusal: FlowError) -> str:
        return "; ".join(
            filter(None, (f"apply would be refused: {refusal.message}", refusal.remedy))
        )

    def reported(planned: Plan) -> Plan:
        for refusal in planned.refusals:
            if not isinstance(refusal, Denied):
                planned = planned.with_warning(text_of(refusal))
            elif not only_plans:
                planned = planned.with_notice(text_of(refusal))
        return replace(planned, refusals=())

    return [*map(reported, plans)]
