"""Plans, applies and exports recipes; `recipe_reading.py` reads them.

`plan` compares a recipe with the stored network, and notes the revision of that network, which each
change increases. `apply` stores the changes only if the revision is still the same. Both make the
checks of `release_checks.py`. Commands go through `applying.py`, which adds waiting.
"""

from collections.abc import Mapping, Sequence

import msgspec

from flowctl.base.system import ssh_calls
from flowctl.base.text.environments import in_environment
from flowctl.errors import (
    Conflict,
    NotFound,
    Refused,
)
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.rollouts import Rollout
from flowctl.model.networks.flow import (
    Network,
    NetworkSpec,
    Source,
)
from flowctl.recipe.changes.diff import Changes, diff, with_edited
from flowctl.recipe.load.tasks import text_of
from flowctl.services.control import Control
from flowctl.services.daemons.host_limits import usable_cores
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.planned_code import Origin, PlannedCode
from flowctl.services.sources.project_code import ProjectCode
lazy from flowctl.model.networks.hidden_variables import shown_network
lazy from flowctl.recipe.load.dump import dump
lazy from flowctl.recipe.load.pages import without_missing
lazy from flowctl.services import change_log
lazy from flowctl.services.access import former_rights
lazy from flowctl.services.cluster import extensions
lazy from flowctl.services.networks import (
    affected,
    comments,
    environment_plans,
    operating_state,
    recipe_reading,
    release_checks,
    renamed_queues,
    reused_names,
    rollout_ends,
    waiting_work,
)
lazy from flowctl.services.sources import env_files, env_secrets
lazy from flowctl.services.sources.applications import Discovery

Present = tuple[NetworkSpec | None, int | None]
"""A network and the revision at which it was read."""
NOTHING: Present = (None, None)


def module_text(control: Control, network: str, source: Source) -> tuple[str, str] | None:
    """Return the code of the module of a source and its file; None if it cannot be read here."""
    if source.snapshot:
        return ProjectCode(control, NetworkSpec(name=network)).text(source)
    return text_of(source, recipe_reading.source_text)


def plan(
    control: Control,
    recipe: Recipe,
    since: Present | None = None,
    names: Mapping[str, str] = frozendict(),
    *,
    origin: Origin = Origin.EDIT,
    warns: bool = True,
) -> Plan:
    """Compare a recipe with the network of its name, or with that network as it was in `since`.

    `names` are the new names of processors, which `since` has already. The recipe of the plan has
    the commits of its git sources and, unless it is an edit, the present state of operation. Such a
    plan also replaces a running canary, and so begins with the stable version.

    A caller that shows no warnings passes `warns=False`. That skips the checks that can only warn,
    some of which parse the whole project or start programs. The refusals are the same.

    Raises:
        Refused: the code of a processor does not exist.
    """
    recipe = as_copy(control, recipe)
    stored, revision = since or _present_or_nothing(control, recipe.spec.name, origin)
    recipe = _with_new_applications(control, recipe, stored, origin, warns=warns)
    extensions.check_names(control, recipe.spec, stored, recipe.source)
    code = PlannedCode(control, origin, recipe_reading.source_text, warns=warns)
    projects = ProjectCode(control, recipe.spec, recipe.blobs, warns=warns)
    spec = code.pin(recipe.spec, stored, projects)
    pinned = msgspec.structs.replace(recipe, spec=spec)
    files = _plan_variables(control, pinned, stored, origin, warns=warns)
    spec, state_notes = _with_kept_state(control, recipe, files.spec, stored, origin)
    if stored is None and origin is not Origin.VERSION:
        state_notes = [*state_notes, *reused_names.warnings(control, spec)]

    spec, page_notes = _with_kept_pages(recipe, spec, stored, origin)
    notes = [*state_notes, *page_notes]
    changes = msgspec.structs.replace(diff(stored, spec), names=dict(names))
    edited = files.edited()
    for name, paths in projects.changed_files(changes):
        edited[name] = (*edited.get(name, ()), *paths)
    changes = with_edited(changes, spec, edited)
    recipe = msgspec.structs.replace(recipe, spec=spec, blobs=projects.blobs)
    planned = Plan(
        recipe=recipe,
        revision=revision,
        changes=changes,
        waiting=affected.count_left_behind(control, changes, spec),
        warnings=(*recipe.warnings, *code.warnings, *projects.warnings, *files.warnings, *notes),
        informative=tuple(state_notes),
        env_files=files,
        stable=stored,
        origin=origin,
    )
    if warns:
        planned = release_checks.with_warnings(control, planned)
    running = _replaced_rollout(control, spec.name, origin) if stored else None
    return _replacing(control, planned, running) if running else planned


def _plan_variables(
    control: Control, recipe: Recipe, stored: NetworkSpec | None, origin: Origin, *, warns: bool
) -> env_files.EnvFiles:
    """Return the values of a recipe that are stored as secrets, with the spec that names them."""
    files = env_files.plan(
        control,
        recipe.spec,
        stored,
        is_file=bool(recipe.source),
        environment=recipe.environment or "",
        unset=recipe.unset_variables,
        warns=warns,
    )
    if not recipe.keeps_variables:
        env_secrets.plan(control, files, stored, origin)
    env_secrets.add_encrypted(control, files, recipe.secrets)
    return files


def _replacing(control: Control, planned: Plan, running: Rollout) -> Plan:
    """Return a plan that ends a canary, with the work that needs what only that canary has."""
    if running.serving_at:  # its tasks stay for that work
        return msgspec.structs.replace(planned, replaces=running)

    spec = planned.recipe.spec
    known = {(change.kind, change.name) for change in planned.changes.changes}
    removed = tuple(
        change
        for change in diff(control.store.flows.spec(spec.name), spec).changes
        if change.action == "remove" and (change.kind, change.name) not in known
    )

    removals = Changes(network=spec.name, new=False, changes=removed)
    return msgspec.structs.replace(
        planned,
        replaces=running,
        waiting=planned.waiting | affected.count_left_behind(control, removals, spec),
        warnings=(*planned.warnings, *waiting_work.warnings(control, planned, removals)),
    )


def _replaced_rollout(control: Control, network: str, origin: Origin) -> Rollout | None:
    """Return the running canary, unless this is an edit, which changes both of its versions."""
    if origin is Origin.EDIT:
        return None
    return next(iter(control.store.rollouts.active(network)), None)


def as_copy(control: Control, recipe: Recipe) -> Recipe:
    """Return a recipe for the environment; see `environment_plans.as_copy`."""
    environment = control.environment or recipe.environment
    if environment is None:
        environment = environment_plans.of_name(control, recipe.spec.name)
    recipe = msgspec.structs.replace(recipe, environment=environment)
    if not environment:
        return recipe

    spec = environment_plans.as_copy(control, recipe.spec, environment)
    notes = recipe.warnings
    if recipe.spec.agents and not spec.agents:
        notes += (f"`agents` is ignored in {spec.name}: these settings apply to all networks",)
    return msgspec.structs.replace(recipe, spec=spec, warnings=notes)


def _with_kept_state(
    control: Control, recipe: Recipe, spec: NetworkSpec, stored: NetworkSpec | None, origin: Origin
) -> tuple[NetworkSpec, list[str]]:
    """Return a network with the state of operation that it keeps, and notes."""
    if recipe.environment and (origin is Origin.RECIPE or (origin is Origin.EDIT and not stored)):
        return operating_state.of_copy(spec, stored, recipe.resumed), []
    if stored and origin is not Origin.EDIT:
        return operating_state.keep(control, spec, stored, recipe.resumed)
    return spec, []


def _with_kept_pages(
    recipe: Recipe, spec: NetworkSpec, stored: NetworkSpec | None, origin: Origin
) -> tuple[NetworkSpec, Sequence[str]]:
    """Return a network with the pages that it keeps, and notes."""
    if stored and origin is Origin.RECIPE and not (recipe.has_pages or spec.pages):
        spec = msgspec.structs.replace(spec, pages=stored.pages)
    if spec.pages:
        return without_missing(spec)
    return spec, []


def _with_new_applications(
    control: Control, recipe: Recipe, present: NetworkSpec | None, origin: Origin, *, warns: bool
) -> Recipe:
    """Find the tasks of the applications that a form, an edit or a program has named."""
    former_applications = (
        {processor.name: processor.source.application for processor in present.processors}
        if present
        else {}
    )
    names = [
        processor.name
        for processor in recipe.spec.processors
        if processor.source.application and not former_applications.get(processor.name)
        if not processor.sockets
        or (origin is Origin.EDIT and processor.name in former_applications)
    ]
    if not names:
        return recipe
    if control.is_remote:
        remedy = "use flowctl apply"
        raise Refused("an application cannot be imported from this cockpit", remedy=remedy)

    discovery = Discovery(usable_cores(), applied=lambda _name: present, warns=warns)
    spec = discovery.complete(recipe.spec, names)
    return recipe_reading.with_findings(msgspec.structs.replace(recipe, spec=spec), discovery)


def with_affected(control: Control, planned: Plan) -> Plan:
    """Add to a plan the running calls and waiting messages of processors it removes or restarts."""
    return msgspec.structs.replace(planned, affected=affected.work(control, planned.changes))


def present(control: Control, name: str, origin: Origin = Origin.EDIT) -> tuple[NetworkSpec, int]:
    """Return a network as a plan of this origin begins with it, and its revision.

    Raises:
        NotFound: there is none of this name.
    """
    # The revision first: if the network changes in between, the plan is refused.
    revision = control.store.flows.network(name).revision
    if rollout := _replaced_rollout(control, name, origin):
        return control.store.rollouts.stable_spec(rollout), revision
    return control.store.flows.spec(name), revision


@ssh_calls.on_host
def find_applied(control: Control, name: str) -> NetworkSpec | None:
    """Return the network of a name, if there is one."""
    return _present_or_nothing(control, in_environment(name, control.environment))[0]


def _present_or_nothing(control: Control, name: str, origin: Origin = Origin.EDIT) -> Present:
    try:
        return present(control, name, origin)
    except NotFound:
        return NOTHING


def apply(control: Control, planned: Plan, action: str = "apply") -> Network:
    """Carry out a plan in one transaction; `action` is its name in the change log.

    Raises:
        Conflict: the network changed since the plan was made.
        Refused: a container is pinned to an agent that cannot run it, or another network needs a
            socket.
        NotFound: a plug leads to a socket of another network that does not exist.
    """
    release_checks.enforce(control, planned)
    if planned.changes.new and action != "restore":  # a version continues its deleted network
        former_rights.end(control, planned.changes.network)
        reused_names.clear(control, planned.recipe.spec)
    if planned.changes.of("socket", "add") and renamed_queues.are_recent(control):
        renamed_queues.follow_soon(control)  # first: a new socket may take a former name

    def act() -> Network:
        check_live_commit(control, planned)
        if planned.changes.new and planned.recipe.environment is not None:
            control.store.renaming.assign_environment(
                planned.changes.network, planned.recipe.environment
            )
        upload(control, planned)
        network = _store(control, planned, action)
        store_env_files(control, planned)
        if planned.changes.is_empty and not planned.changes.new:
            apply_comments(control, planned, action)
        else:
            comments.write(control, planned.recipe.spec)
        return network

    applied = change_log.record_network_change(
        control.with_checkout(planned.recipe.checkout),
        planned.changes.network,
        action,
        _command(planned),
        act,
        changes=planned.changes,
        restarted=next((change.name for change in planned.changes.changes if change.edited), ""),
    )
    renamed_queues.follow_changes(control, planned.changes)
    return applied


def _store(control: Control, planned: Plan, action: str) -> Network:
    """End a running canary, and store the changes or the trial of a plan; in a transaction."""
    flows, recipe, changes = control.store.flows, planned.recipe, planned.changes
    revision = planned.revision
    if planned.replaces or planned.canary:
        check_revision(control, planned)
        revision = None

    if planned.replaces:
        successor = None if changes.is_empty else recipe.spec
        rollout_ends.make_way(control, planned.replaces, action, successor, recipe.checkout)
        edited = {change.name: change.edited for change in changes.changes if change.edited}
        changes = with_edited(diff(flows.spec(changes.network), recipe.spec), recipe.spec, edited)

    if planned.canary and planned.stable:
        return control.store.rollouts.begin(
            planned.stable, recipe.spec, planned.canary, recipe=recipe.source, who=control.who
        )
    as_of = control.clock.now() if action == "restore" else None
    return flows.apply(changes, expect=revision, recipe=recipe.source, as_of=as_of)


def check_revision(control: Control, planned: Plan) -> None:
    """Raise `Conflict` if the network has changed since the plan; call it in the transaction."""
    nothing = Changes(network=planned.changes.network, new=False)
    control.store.flows.apply(nothing, expect=planned.revision)


def check_live_commit(control: Control, planned: Plan) -> None:
    """Raise `Conflict` if another commit was applied since the plan; call it in the transaction."""
    checkout = planned.recipe.checkout
    if checkout is None or planned.live_commit is None:
        return
    for live in control.store.journal.checkouts(planned.changes.network, limit=1):
        if live.commit not in (planned.live_commit, checkout.commit):
            raise Conflict(
                f"commit {live.short_id} was applied to {planned.subject} since the plan was made",
                remedy="apply again if this commit is the newer one",
            )


def upload(control: Control, planned: Plan) -> None:
    """Store the files of the projects of a plan, in the transaction that carries it out."""
    if planned.recipe.blobs and planned.changes.of("processor"):
        control.store.project_files.add(planned.changes.network, planned.recipe.blobs)


def store_env_files(control: Control, planned: Plan) -> None:
    """Store the changed values of the files of a plan as secrets, once its network exists."""
    if planned.env_files:
        planned.env_files.store(control)


def apply_comments(control: Control, planned: Plan, action: str) -> bool:
    """Carry out a plan that has no changes, and return whether it replaced comments."""
    control.may_write(Right.DEVELOP, planned.changes.network)
    return comments.update(control, planned.recipe.spec, action, _command(planned))


def _command(planned: Plan) -> str:
    return f"flowctl apply {planned.recipe.source or '-'}"


def export(control: Control, network: str) -> str:
    """Return the recipe of a network as text."""
    return dump(shown_network(control.store.flows.newest_spec(network)))
