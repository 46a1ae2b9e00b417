"""Writes plans to a file, and makes them again when that file is applied."""

from collections.abc import Iterable, Sequence

import msgspec

from flowctl.base import decoding
from flowctl.base.system import ssh_calls
from flowctl.errors import (
    Conflict,
    InvalidInput,
)
from flowctl.model.networks.flow import (
    NetworkSpec,
)
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.base.text import texts
lazy from flowctl.recipe.load.validate import validate
lazy from flowctl.services.networks import environment_plans, recipes
lazy from flowctl.services.sources import env_secrets


class SavedPlan(msgspec.Struct, frozen=True, kw_only=True):
    """A plan in a file, which is made again when it is applied."""

    version: int
    revision: int | None
    recipe: Recipe


def save(control: Control, plans: Sequence[Plan]) -> bytes:
    """Return plans as the content of a file.

    It names the snapshots of projects, without their files. Its secrets are encrypted.
    """
    saved = [
        SavedPlan(
            version=1,
            revision=planned.revision,
            recipe=msgspec.structs.replace(
                planned.recipe,
                blobs={},
                unset_variables=frozenset(),
                secrets=env_secrets.encrypted(control, planned.env_files),
            ),
        )
        for planned in plans
    ]
    return msgspec.json.format(msgspec.json.encode(saved), indent=1) + b"\n"


def name_sources(specs: Iterable[NetworkSpec]) -> None:
    """On an SSH client, let the host request the projects and variables of these networks."""
    if not ssh_calls.is_client():
        return
    for spec in specs:
        for processor in spec.processors:
            ssh_calls.named.add((processor.source.project, processor.source.exclude))
            ssh_calls.named.update((file.path, file.shell) for file in processor.env_file)


def read_saved(content: bytes, source: str) -> list[SavedPlan]:
    """Return the plans in the file `source`; raises `InvalidInput` if it has none."""
    try:
        return decoding.decode(texts.decode(content, source), list[SavedPlan])
    except msgspec.MsgspecError as error:
        raise InvalidInput(f"{source} is not a saved plan: {error}") from error


def reload(control: Control, content: bytes, source: str = "FILE") -> list[Plan]:
    """Read saved plans from the file `source` and make them again for the present networks.

    Raises:
        InvalidInput: the file is not a saved plan.
        RecipeError: a saved network is invalid.
        Conflict: a network changed since the plan was made.
    """
    plans = []
    for old in read_saved(content, source):
        spec = validate(old.recipe.spec, source=source)
        environment = environment_plans.of_saved(control, old.recipe, source)
        recipe = Recipe(spec=spec, source=old.recipe.source, resumed=old.recipe.resumed)
        recipe = msgspec.structs.replace(
            recipe,
            checkout=old.recipe.checkout,
            environment=environment,
            app_canaries=old.recipe.app_canaries,
            undefined_variables=old.recipe.undefined_variables,
            missing_variables=old.recipe.missing_variables,
            secrets=old.recipe.secrets,
        )
        fresh = recipes.plan(control, recipe, origin=Origin.VERSION)
        if fresh.revision != old.revision:
            raise Conflict(
                f"{fresh.subject} changed since the plan was made",
                remedy="make the plan again and review the changes",
            )
        plans.append(fresh)
    return plans
