"""The steps of `flowctl apply`, for the command line, the cockpit and the client.

Recipes go through `plan` and `carry_out`. Drafts and edited texts are merged with concurrent
changes by their editors, and then go through the same `apply`. All checks are in
`release_checks.py`.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from graphlib import CycleError, TopologicalSorter

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.clock import within
from flowctl.base.system import platforms
from flowctl.errors import Conflict, Denied, Refused
from flowctl.model.addresses import has_network, network_in
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.model.networks.flow import PlugSpec, ProcessorSpec
from flowctl.recipe.changes.change_text import summary
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.planning import findings, rollout_reports
lazy from flowctl.services import change_log
lazy from flowctl.services.cluster import health
lazy from flowctl.services.networks import (
    canaries,
    comments,
    outdated_copies,
    recipes,
    release_checks,
    release_order,
    renamed_queues,
    renaming,
    rollouts,
    saved_plans,
    stable_versions,
)

_ATTEMPTS = 5


class Applied(Struct, frozen=True, kw_only=True):
    """The outcome of one plan."""

    plan: Plan
    is_changed: bool
    sentence: str
    notes: tuple[str, ...]
    """What the user may have to act on."""
    rollout: Rollout | None = None
    """The rollout that it began."""

    @property
    def summary(self) -> str:
        """The sentence and the notes in one line."""
        return "; ".join((self.sentence, *self.notes))


def plan(control: Control, read_recipes: Sequence[Recipe]) -> list[Plan]:
    """Return the plans of recipes that are applied together, with their warnings.

    Raises:
        RecipeError: a network that one uses as a processor does not exist, or lacks a socket.
        Refused: the code of a processor does not exist.
    """
    read_recipes = [recipes.as_copy(control, recipe) for recipe in read_recipes]
    release_checks.check_recipes(control, read_recipes)

    plans = [recipes.plan(control, recipe, origin=Origin.RECIPE) for recipe in read_recipes]
    return release_checks.review_networks(control, plans)


def reload(control: Control, content: bytes, source: str) -> list[Plan]:
    """Return the plans that the file `source` contains; see `saved_plans.reload`."""
    return release_checks.review_networks(control, saved_plans.reload(control, content, source))


def replanner(
    control: Control,
    parsed: Sequence[Recipe],
    plans: Sequence[Plan],
    request: release_checks.Request,
) -> Callable[[Plan], Plan]:
    """Return the function that makes one of the plans of these recipes again, for `carry_out`."""
    by_network = {one.changes.network: recipe for one, recipe in zip(plans, parsed, strict=True)}

    def plan_again(outdated: Plan) -> Plan:
        network = outdated.changes.network
        live = next((one.commit for one in control.store.journal.checkouts(network, 1)), "")
        second = replace(request, was_overtaken=live != outdated.live_commit)

        (planned,) = release_checks.review(control, plan(control, [by_network[network]]), second)
        planned.refuse()
        return planned

    return plan_again


def carry_out(
    control: Control,
    plans: Sequence[Plan],
    action: str = "apply",
    *,
    wait: bool = False,
    timeout: float = 0.0,
    plan_again: Callable[[Plan], Plan] | None = None,
    on_applied: Callable[[Applied], None] = lambda _applied: None,
    on_progress: Callable[[str], None] = lambda _sentence: None,
) -> bool:
    """Apply plans, each in one transaction, and return whether anything changed.

    `action` is their name in the change log. With `wait`, it returns when the networks are in their
    desired state, and their canaries are promoted. For errors, see `recipes.apply`,
    `rollouts.require_promotion`, `health.await_network` and `release_order.check_not_replaced`.

    `plan_again` replaces the plan of a commit if another change has come first. So the order of two
    commits decides between their jobs, and not that of their transactions.
    """
    if control.settings.broker.startswith("embedded:"):
        platforms.require_daemons()  # no other machine could run the networks

    is_changed = False
    begun = list[Rollout]()
    awaited = list[tuple[Plan, int]]()
    with within(timeout or None):
        since = health.before(control) if wait else health.NOTHING_BEFORE
        for first_plan in by_dependency(plans):
            applied, last = _apply_or_plan_again(control, first_plan, action, plan_again)
            on_applied(applied)
            is_changed |= applied.is_changed
            if wait:
                awaited.append((applied.plan, last))
                begun += filter(None, [applied.rollout or applied.plan.continues])

        def report(sentence: str) -> None:
            on_progress(f"waiting: {sentence}")

        verdicts = [rollouts.await_verdict(control, rollout, timeout, report) for rollout in begun]
        for rollout in verdicts:
            if rollout.state is RolloutState.PROMOTED:
                on_progress(rollout_reports.sentence(rollout))
        rollouts.require_promotion(verdicts)
        for planned, last in awaited:
            name = planned.changes.network
            with _advising_restore(control, planned):
                reached = health.await_network(
                    control, name, since=since, timeout=timeout, on_change=report
                )
            release_order.check_not_replaced(control, planned, last)
            on_progress(reached)
    return is_changed


def _apply_or_plan_again(
    control: Control, planned: Plan, action: str, plan_again: Callable[[Plan], Plan] | None
) -> tuple[Applied, int]:
    """Return the outcome of a plan, and the number of the version before it."""
    attempts = _ATTEMPTS if planned.recipe.checkout else 1
    while True:
        planned.refuse()
        last = stable_versions.last_version(control, planned.changes.network)
        try:
            return (apply if planned.has_effect else _refresh)(control, planned, action), last
        except Conflict:
            attempts -= 1
            if not (plan_again and attempts):
                raise
        planned = plan_again(planned)


@contextmanager
def _advising_restore(control: Control, planned: Plan) -> Iterator[None]:
    """Add the way back to the error of a release whose processor cannot start."""
    try:
        yield
    except Refused as error:
        name = planned.changes.network
        is_release = not (planned.changes.new or planned.changes.is_empty)
        has_failed = any(map(findings.in_error, health.with_live_status(control, name)))
        if is_release and has_failed and (version := stable_versions.last_that_ran(control, name)):
            way_back = f"to return to the last version that ran: flowctl restore {name}@{version}"
            error.remedy = "; ".join(filter(None, (error.remedy, way_back)))
        raise


def apply(control: Control, planned: Plan, action: str = "apply") -> Applied:
    """Apply one plan in one transaction. For errors, see `recipes.apply`."""
    changes = planned.changes
    if changes.names:
        _apply_with_new_names(control, planned)
    else:
        recipes.apply(control, planned, action)
    verb = "edited" if action == "edit" else "applied"
    sentence = f"{planned.subject} {verb}: {summary(changes, applied=True)}"
    if planned.replaces:
        ended = f"canary {planned.replaces.name} {'withdrawn' if changes.is_empty else 'replaced'}"
        sentence = f"{planned.subject}: {ended}" if changes.is_empty else f"{sentence}; {ended}"

    notes = release_checks.notes(control, planned)
    rollout = canaries.await_start(control, changes.network) if planned.canary else None
    if rollout:
        sentence += f"; {canaries.start_text(rollout)}"
    return Applied(plan=planned, is_changed=True, sentence=sentence, notes=notes, rollout=rollout)


def _apply_with_new_names(control: Control, planned: Plan) -> None:
    changes = planned.changes
    spec = planned.recipe.spec
    release_checks.enforce(control, planned)

    def act() -> None:
        # First, since new names change the revision.
        recipes.check_revision(control, planned)
        recipes.upload(control, planned)
        renaming.change_renamed(control, changes.names, spec)
        recipes.store_env_files(control, planned)
        comments.write(control, spec)

    change_log.on_renamed(control, "flowctl apply -", act, changes)
    renamed_queues.follow_changes(control, changes)


def _refresh(control: Control, planned: Plan, action: str) -> Applied:
    """Carry out a plan without changes: update comments, and copies of other networks."""
    name = planned.changes.network
    done = "nothing to change"
    release_order.record_commit(control, planned)
    with suppress(Denied):
        if recipes.apply_comments(control, planned, action):
            done = "comments changed"
    is_changed = outdated_copies.renew(control, name)
    sentence = f"{planned.subject}: {'copies of other networks updated' if is_changed else done}"
    notes = release_checks.notes(control, planned)
    return Applied(plan=planned, is_changed=is_changed, sentence=sentence, notes=notes)


def by_dependency(plans: Sequence[Plan]) -> list[Plan]:
    """Return plans in an order in which each network finds the sockets and networks that it needs.

    There is none if two networks need each other; these come last.
    """
    # A new plug needs the other network first; a network can only lose a socket after its plugs.
    before: dict[str, set[str]] = {plan.changes.network: set() for plan in plans}
    for plan in plans:
        name = plan.changes.network
        for change in (*plan.changes.of("plug"), *plan.changes.of("processor")):
            old, new = (_other_networks(spec) for spec in (change.before, change.after))
            before[name] |= (new - old) & before.keys()
            for other in (old - new) & before.keys():
                before[other].add(name)

    sorter = TopologicalSorter(before)
    order = list[str]()
    with suppress(CycleError):
        sorter.prepare()
    while ready := sorter.get_ready():
        order += ready
        sorter.done(*ready)

    positions = {name: position for position, name in enumerate(order)}
    return sorted(plans, key=lambda plan: positions.get(plan.changes.network, len(positions)))


def _other_networks(spec: object) -> set[str]:
    if isinstance(spec, ProcessorSpec):
        return {spec.network} - {""}
    ends = (spec.source, spec.target) if isinstance(spec, PlugSpec) else ()
    return {network_in(end) for end in ends if has_network(end)}
