"""Edit, plan and apply drafts of networks, and find the code of their processors.

A `Draft` (`recipe/editing/draft.py`) has the edits that a user has made in the cockpit and not
applied yet. `rebase` merges a draft with what others have changed since the draft began.
"""

from collections import Counter
from contextlib import suppress

from flowctl.base.config.paths import expand
from flowctl.base.text.formatting import first_of
from flowctl.errors import Conflict, InvalidInput, Misconfigured
from flowctl.model.networks.flow import NetworkSpec, Source, SourceKind
from flowctl.recipe.changes.change_text import describe_change
from flowctl.recipe.changes.diff import diff, differences
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.recipe.load.build import default_module
from flowctl.recipe.load.tasks import text_of
from flowctl.recipe.syntax.scalars import is_identifier
from flowctl.services.control import Control
from flowctl.services.editing.draft_store import DraftStore
from flowctl.services.networks.network_edits import Edit
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe
lazy from flowctl.services.networks import (
    applying,
    network_edits,
    recipe_reading,
    recipes,
    release_checks,
)


def edit(draft: Draft, description: str, change: Edit) -> Draft:
    """Return a draft after an edit, which is described by `description`.

    Raises:
        RecipeError: the resulting network is invalid.
    """
    spec = network_edits.validate(draft.spec, change(draft.spec))
    return draft if spec == draft.spec else drafted.record_edit(draft, spec, description)


def follow(drafts: DraftStore, present: NetworkSpec, revision: int) -> Draft | None:
    """Return the draft of a network with the changes that other users made since it was begun.

    A draft whose changes are all in the network is discarded. One that conflicts with them is
    returned as it is: `plan` reports the conflict.
    """
    draft = drafts.of(present.name)
    if draft is None or revision <= draft.revision:
        return draft
    with suppress(Conflict, Misconfigured):
        after = drafted.rebase(draft, present, revision)
        if draft.steps and after.is_empty:
            drafts.discard(present.name)
        else:
            drafts.keep(after)
    return drafts.of(present.name)


def describe_merge(before: Draft | None, after: Draft | None) -> str:
    """Return the changes of the network that `follow` merged into a draft; empty if none."""
    if before is None or after is None or before.revision == after.revision:
        return ""
    return describe_change(differences(diff(before.base, after.base)))


def plan(control: Control, draft: Draft) -> Plan:
    """Return the plan that applies a draft to the present network.

    Raises:
        Conflict: another user changed an object that the draft changes differently.
        RecipeError: the draft is invalid together with the changes of other users.
        NotFound: another user deleted the network.
    """
    return release_checks.review_networks(control, [_merge(control, draft)])[0]


def _merge(control: Control, draft: Draft) -> Plan:
    if draft.names:
        present, revision = recipes.present(control, draft.network)
        merged = drafted.rebase(draft, present, revision)
        target = network_edits.validate(merged.start, merged.spec)
        since = merged.start, revision
        return recipes.plan(control, Recipe(spec=target, source=""), since, merged.names)
    return network_edits.edit(
        control,
        draft.network,
        lambda present: drafted.rebase(draft, present, 0).spec,
        may_create=not draft.revision,
    )


def apply(control: Control, planned: Plan) -> str:
    """Apply the plan of a draft as one change, and return a summary.

    Raises:
        Conflict: the network changed since the plan was made.
        Refused: a processor cannot be renamed now.
    """
    return applying.apply(control, planned).summary


def comment(draft: Draft) -> str:
    """Return what the edits of a draft did, as the comment of the version that it makes."""
    counts = Counter(step.summary for step in draft.steps)
    return first_of(
        [
            description if count == 1 else f"{description} ({count} times)"
            for description, count in counts.items()
        ]
    )


def typed_code(processor: str, code: str) -> Source:
    """Return the source of a processor whose code is part of its network."""
    return Source(kind=SourceKind.CODE, code=code, module=default_module(processor))


def file_code(path: str) -> Source:
    """Return the source of a processor whose code is a Python file.

    The packages around the file become part of the module's name.

    Raises:
        InvalidInput: there is no such file, or Python cannot import it.
    """
    file = expand(path.strip()).absolute()
    if file.suffix != ".py" or not file.is_file():
        raise InvalidInput(f"there is no Python file {file}", remedy="name a file that ends in .py")
    names = [] if file.stem == "__init__" else [file.stem]
    folder = file.parent
    while (folder / "__init__.py").is_file():
        names.insert(0, folder.name)
        folder = folder.parent
    if wrong := next((name for name in names if not is_identifier(name)), ""):
        raise InvalidInput(
            f'Python cannot import {file}: "{wrong}" is not a name', remedy="rename the file"
        )
    return Source(kind=SourceKind.PATH, path=str(folder), module=".".join(names))


def code_of(source: Source) -> str:
    """Return the code of a processor.

    Raises:
        InvalidInput: it is not on this host, or not Python.
    """
    if module_text := text_of(source, recipe_reading.source_text):
        return module_text[0]
    raise InvalidInput(
        f"the code of a {source.kind} source cannot be read here",
        remedy="write the sockets as text",
    )
