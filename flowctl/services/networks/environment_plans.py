"""Plans for copies in environments: their names, and the checks that keep environments apart."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from flowctl.base.text import environments
from flowctl.base.text.environments import environment_of, title_of
from flowctl.base.text.formatting import first_of
from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.addresses import address_of
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.load import environment_copies
from flowctl.services.control import Control
from flowctl.services.networks import unfinished_removals

_LONGEST_NAME = 63
_FIRST_SCHEMA = 53
"""Networks that are older than this migration were not meant as copies, whatever their names."""


def as_copy(control: Control, given: NetworkSpec) -> NetworkSpec:
    """Return a network for the selected environment, or for the one in its name.

    Raises:
        InvalidInput: the name of the copy would be too long.
        Refused: its name is in another environment than the selected one.
    """
    name = environments.in_environment(given.name, control.environment)
    if not (environment := environment_of(name)):
        return given
    if control.environment not in ("", environment):
        raise Refused(
            f"environment {control.environment} is selected, but the name {name} is in "
            f"environment {environment}",
            remedy=f"write the name {environments.original_of(name)} into the app or recipe",
        )
    if len(name) > _LONGEST_NAME:
        raise InvalidInput(
            f"the name {name} has more than {_LONGEST_NAME} characters",
            remedy="choose a shorter name for the environment",
        )
    spec = environment_copies.as_copy(given, environment, _named_before(control, name))
    return replace(spec, agents=()) if control.environment else spec


def _named_before(control: Control, network: str) -> set[str]:
    """Return the networks that an applied one names.

    One that had `--` in its name before there were environments keeps its links to production.
    """
    try:
        return environment_copies.named_networks(control.store.flows.spec(network))
    except NotFound:
        return set()


def check_needed(control: Control, specs: Sequence[NetworkSpec]) -> None:
    """Check that the copies exist which the copies among some recipes name.

    Raises:
        NotFound: one is neither applied nor among the recipes.
    """
    copies = [spec for spec in specs if environment_of(spec.name)]
    if not copies:
        return
    known = {network.name for network in control.store.flows.networks()}
    known |= {spec.name for spec in copies}
    for spec in copies:
        for name in sorted(environment_copies.named_networks(spec) - known):
            if environment_of(name) == environment_of(spec.name):
                error = environments.no_copy(name)
                message = f"{error.message}, but {environments.original_of(spec.name)} needs it"
                raise NotFound("network", name, message=message, remedy=error.remedy)


def check_saved(control: Control, spec: NetworkSpec, file: str) -> None:
    """Raise `Refused` for a saved plan that was not made in the selected environment."""
    environment = environment_of(spec.name)
    if control.environment not in ("", environment):
        raise Refused(
            f"{file} is a plan for {title_of(environment)}, not for {control.environment}",
            remedy=f"make the plan with --environment {control.environment}",
        )


def check(control: Control, spec: NetworkSpec, changes: Changes) -> None:
    """Raise `Refused` for a plan that links two environments, or a copy that cannot be new."""
    environment = environment_of(spec.name)
    named = environment_copies.named_networks(spec)
    if others := {name for name in named if environment_of(name) != environment}:
        for other in sorted(others - _named_before(control, spec.name)):
            raise Refused(
                f"{spec.name} cannot be connected with {other}, "
                f"which is in {title_of(environment_of(other))}",
                remedy=f"name {environments.original_of(other)} without an environment",
            )
    if environment and changes.new and unfinished_removals.find(control, spec.name):
        raise Refused(
            f"environment {environment} is being deleted",
            remedy="wait for that command; if it was interrupted: "
            + unfinished_removals.command_for(spec.name),
        )


def check_upgrade(control: Control) -> None:
    """Raise `Refused` if the pending migration would make a network a copy because of its name."""
    is_pending = 0 < control.store.schema()[0] < _FIRST_SCHEMA
    older = control.store.older_networks(_FIRST_SCHEMA) if is_pending else []
    if names := list(filter(environment_of, older)):
        new = f"{environments.original_of(names[0])}_{environment_of(names[0])}"
        raise Refused(
            f"not migrated: the name would make {first_of(names)} a copy in an environment, "
            "whose tasks cannot send to production",
            remedy=f"run `flowctl rename network {names[0]} {new}` with the earlier release, "
            "or right after `flowctl db migrate -y`",
        )


def check_renaming(control: Control, old: str, new: str) -> None:
    """Raise `Refused` if a new name would move a network, with its messages, to a copy or back.

    A network that had `--` in its name before there were environments may return to production.
    """
    if environment_of(old) != environment_of(new) and (
        environment_of(new) or old not in control.store.older_networks(_FIRST_SCHEMA)
    ):
        raise Refused(
            f"a new name cannot move {old} to {title_of(environment_of(new))}",
            remedy=f"copy it instead: flowctl copy network {old} {new}",
        )


def notes(changes: Changes) -> Iterator[str]:
    """Yield which new schedules of a copy are paused."""
    network = changes.network
    if not environment_of(network):
        return
    for change in changes.of("socket"):
        is_new = not (isinstance(change.before, SocketSpec) and change.before.schedule)
        schedule = change.after.schedule if isinstance(change.after, SocketSpec) else None
        if is_new and schedule and schedule.paused:
            address = address_of(network, change.name)
            yield f"the schedule of {change.name} is paused: flowctl schedule resume {address}"
