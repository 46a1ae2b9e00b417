"""Plans for copies in environments: their names, and the checks that keep environments apart."""

from collections.abc import Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from flowctl.base.text.environments import environment_in_name, title_of
from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.addresses import address_of
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.load import environment_copies
from flowctl.services.control import Control
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.state.db.environments import FIRST_SCHEMA
lazy from flowctl.base.text import environments
lazy from flowctl.services.networks import unfinished_removals

_LONGEST_NAME = 63


def of_name(control: Control, name: str) -> str:
    """Return the environment of a network that is applied while no environment is selected.

    A copy stays one, also if it returns after a deletion. A new network is in production, unless
    the user is limited: then only a right in copies can permit its name.
    """
    environment = control.store.environments.of(name)
    is_copy = environment and (control.limits() or name in control.store.erasure.known_networks())
    return environment if is_copy else ""


def as_copy(control: Control, given: NetworkSpec, environment: str) -> NetworkSpec:
    """Return a network as a copy in an environment.

    Raises:
        InvalidInput: the name of the copy would be too long.
        Refused: the name ends with another environment, or production uses it.
    """
    name = environments.in_environment(given.name, environment)
    if (other := environment_in_name(name)) != environment:
        raise Refused(
            f"environment {environment} is selected, but the name {name} already ends with "
            f"--{other}",
            remedy="write a name without two hyphens into the app or recipe",
        )

    control.store.environments.check_free(name)
    if len(name) > _LONGEST_NAME:
        raise InvalidInput(
            f"the name {name} has more than {_LONGEST_NAME} characters",
            remedy="choose a shorter name for the environment",
        )

    spec = environment_copies.as_copy(given, environment, _named_before(control, name))
    return replace(spec, agents=()) if control.environment else spec


def _named_before(control: Control, network: str) -> set[str]:
    """Return the networks that an applied one names.

    One that the migration to 0.8.0 has made a copy keeps its links to production.
    """
    try:
        return environment_copies.named_networks(control.store.flows.spec(network))
    except NotFound:
        return set()


def check_needed(control: Control, recipes: Sequence[Recipe]) -> None:
    """Check that the copies exist which the copies among some recipes name.

    Raises:
        NotFound: one is neither applied nor among the recipes.
    """
    copies = [recipe.spec for recipe in recipes if recipe.environment]
    if not copies:
        return
    known = {network.name for network in control.store.flows.networks()}
    known |= {spec.name for spec in copies}
    for spec in copies:
        for name in sorted(environment_copies.named_networks(spec) - known):
            if environment_in_name(name) == environment_in_name(spec.name):
                control.store.environments.check_free(name)
                error = environments.no_copy(name)
                message = f"{error.message}, but {environments.original_of(spec.name)} needs it"
                raise NotFound("network", name, message=message, remedy=error.remedy)


def of_saved(control: Control, recipe: Recipe, file: str) -> str:
    """Return the environment of a saved plan; raises `Refused` if another one is selected."""
    environment = recipe.environment
    if environment is None:  # saved by an earlier release
        environment = control.store.environments.of(recipe.spec.name)
    if control.environment not in ("", environment):
        raise Refused(
            f"{file} is a plan for {title_of(environment)}, not for {control.environment}",
            remedy=f"make the plan with --environment {control.environment}",
        )
    return environment


def check(control: Control, recipe: Recipe, changes: Changes) -> None:
    """Raise `Refused` for a plan that links two environments, or a copy that cannot be new."""
    spec, environment = recipe.spec, recipe.environment or ""

    # A network that does not exist yet may be applied together with this one.
    place_of = control.store.environments.of if environment else partial(of_name, control)
    named = environment_copies.named_networks(spec) - {spec.name}
    if others := {name for name in named if place_of(name) != environment}:
        for other in sorted(others - _named_before(control, spec.name)):
            raise Refused(
                f"{spec.name} cannot be connected with {other}, "
                f"which is in {title_of(place_of(other))}",
                remedy=f"name an app in {title_of(environment)}",
            )

    if environment and changes.new and unfinished_removals.find(control, spec.name):
        raise Refused(
            f"environment {environment} is being deleted",
            remedy="wait for that command; if it was interrupted: "
            + unfinished_removals.command_for(spec.name),
        )


def check_renaming(control: Control, old: str, new: str) -> None:
    """Raise `Refused` if a new name would move a copy, with its messages, out of its environment.

    A network that the migration to 0.8.0 has made a copy may return to production.
    """
    if control.store.environments.of(old) not in ("", environment_in_name(new)) and (
        environment_in_name(new) or old not in control.store.older_networks(FIRST_SCHEMA)
    ):
        raise Refused(
            f"a new name cannot move {old} to {title_of(environment_in_name(new))}",
            remedy=f"copy it instead: flowctl copy network {old} {new}",
        )


def notes(control: Control, recipe: Recipe, changes: Changes) -> Iterator[str]:
    """Yield which new schedules of a copy are paused, and an environment that may surprise."""
    network = changes.network
    if not recipe.environment:
        if changes.new and environment_in_name(network):
            yield f"{network} is in production; a copy needs --environment"
        return

    if not control.environment:
        yield f"{network} is a copy in environment {recipe.environment}, and not in production"

    for change in changes.of("socket"):
        is_new = not (isinstance(change.before, SocketSpec) and change.before.schedule)
        schedule = change.after.schedule if isinstance(change.after, SocketSpec) else None
        if is_new and schedule and schedule.paused:
            address = address_of(network, change.name)
            yield f"the schedule of {change.name} is paused: flowctl schedule resume {address}"
