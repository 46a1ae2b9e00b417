"""Edit objects as text: the recipe of one processor or of a whole network.

The edited text is planned against the current network. The edit is refused if another user changed
the object in the meantime.
"""

import shlex
from dataclasses import dataclass, field, replace
from pathlib import Path

from msgspec import structs

from flowctl.errors import Conflict, InvalidInput, Problem, RecipeError, Refused
from flowctl.model.networks.comments import Comment
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.dump import dump
from flowctl.services.control import Control
from flowctl.services.editing.editor import save_rejected
from flowctl.services.networks.plans import Plan
lazy from flowctl.model.networks.hidden_variables import shown_network
lazy from flowctl.services.cluster import fleet, processors
lazy from flowctl.services.networks import (
    applying,
    network_edits,
    plugs,
    recipe_reading,
    recipes,
    release_checks,
    sockets,
)

_MARK = "#: "
"""The prefix of lines with instructions and problems, which are not part of the text."""
KINDS = ("network", "processor", "socket", "plug", "schedule", "task", "deployment", "worker")
"""The kinds of objects that can be edited: those in a recipe, and those created from one."""


@dataclass(frozen=True)
class TextDraft:
    """The text of an object while it is edited."""

    network: str
    processor: str
    """Empty if the text is the whole network."""
    live: NetworkSpec
    """The object when the edit began: its network, or one with only its processor."""
    text: str
    problems: tuple[Problem, ...] = field(default=())
    """The problems of the text."""

    @property
    def name(self) -> str:
        """The edited object."""
        return f"processor {self.processor}" if self.processor else f"network {self.network}"

    @property
    def page(self) -> str:
        """The content of the editor: instructions and problems, then the text."""
        return "".join(f"{_MARK}{line}\n" for line in self._head()) + self.text

    def _head(self) -> list[str]:
        first = f"{self.name}: save and close to see the plan, or close without changes to cancel"
        return [first, *self.complaints]

    @property
    def complaints(self) -> list[str]:
        """The problems, with line numbers of the page."""
        shift = len(self.problems) + 1
        moved = (replace(p, line=p.line + shift if p.line else 0) for p in self.problems)
        return [str(problem) for problem in moved]

    def with_page(self, page: str) -> TextDraft:
        """Return the draft with the text of an edited page."""
        lines = page.splitlines(keepends=True)
        text = "".join(line for line in lines if not line.startswith(_MARK.strip()))
        return replace(self, text=text, problems=())


def draft(control: Control, kind: str, address: str) -> TextDraft:
    """Return the text of the processor that an object belongs to, or else of its network.

    Raises:
        NotFound: there is no such object.
        InvalidInput: objects of this kind cannot be edited.
    """
    network, processor = network_and_processor_of(control, kind, address)

    live = _live(control, network, processor)
    if processor and not _is_valid(live):
        # It refers to others, so only the whole network is a valid recipe.
        processor = ""
        live = _live(control, network)
    return TextDraft(network, processor, live, dump(shown_network(live)))


def network_and_processor_of(control: Control, kind: str, address: str) -> tuple[str, str]:
    """Return the network and the processor of an object; the processor is empty if it has none."""
    if kind == "network":
        return control.store.flows.spec(address).name, ""
    if kind == "plug":
        return plugs.find(control, address).network, ""
    if kind == "processor":
        processor = processors.find(control, address)
        return processor.network, processor.name
    if kind == "schedule" and ":" in address:  # TASK:KEY
        remedy = f"flowctl schedule set {shlex.quote(address)}"
        raise InvalidInput("this schedule has no recipe to edit", remedy=remedy)
    if kind in ("socket", "schedule"):
        socket = sockets.find(control, address)
        return socket.network, socket.processor
    if kind == "task":
        task, users = sockets.task(control, address)
        return users[0].network, task.processor
    if kind in ("worker", "deployment"):
        find = fleet.worker if kind == "worker" else fleet.deployment
        served = find(control, address)
        return served.network, served.processor

    raise InvalidInput(f"cannot edit a {kind}", remedy="choose one of " + ", ".join(KINDS))


def _live(control: Control, network: str, processor: str = "") -> NetworkSpec:
    """Return a network, or one that contains only this processor."""
    spec = control.store.flows.spec(network)
    if not processor:
        return spec
    selected = tuple(candidate for candidate in spec.processors if candidate.name == processor)
    comments = tuple(comment for comment in spec.comments if _explains(comment, processor))
    return NetworkSpec(name=network, processors=selected, comments=comments)


def _explains(comment: Comment, processor: str) -> bool:
    """Return whether a comment belongs to a processor."""
    return comment.path.split(".")[:2] == ["processors", processor]


def _is_valid(spec: NetworkSpec) -> bool:
    try:
        recipe_reading.from_spec(spec)
    except RecipeError:
        return False
    return True


def plan_edit(control: Control, changed: TextDraft) -> Plan:
    """Return the plan of an edited text.

    Raises:
        RecipeError: the text is invalid, or describes other objects too.
        Conflict: another user changed the object in the meantime.
        Refused: nothing would change.
    """
    spec = recipe_reading.parse_recipe(changed.text, changed.name, Path.cwd()).spec
    if spec.name != changed.network:
        raise RecipeError(
            (
                Problem(
                    f'cannot rename network "{changed.network}"',
                    path="network",
                    remedy="apply a recipe with the new name",
                ),
            ),
            source=changed.name,
        )

    if changed.processor:
        planned = _with_processor(control, changed, spec)
    else:
        planned = recipes.plan(control, recipe_reading.Recipe(spec=spec, source=""))

    # After the plan was made: `apply` refuses it if the network changes later.
    if _live(control, changed.network, changed.processor) != changed.live:
        raise Conflict(
            f"another user changed {changed.name} in the meantime",
            remedy=f"edit again; your text is in {save_rejected(changed.text, '.yaml')}",
        )
    if planned.changes.is_empty and spec.comments == changed.live.comments:
        raise Refused("the text describes the current state: nothing was changed")

    return release_checks.review_networks(control, [planned])[0]


def _with_processor(control: Control, changed: TextDraft, spec: NetworkSpec) -> Plan:
    names = [processor.name for processor in spec.processors]
    if names != [changed.processor] or spec.plugs or spec.deployments or spec.agents:
        what = f"this text can only contain processor {changed.processor}"
        raise RecipeError(
            (Problem(what, remedy=f"flowctl edit network/{changed.network}"),), source=changed.name
        )
    return network_edits.edit(
        control, changed.network, lambda network: _replace_processor(network, spec)
    )


def _replace_processor(network: NetworkSpec, edited: NetworkSpec) -> NetworkSpec:
    """Return a network with its processor replaced by the edited one."""
    replacements = {processor.name: processor for processor in edited.processors}
    every = tuple(replacements.get(processor.name, processor) for processor in network.processors)
    names = set(replacements)
    comments = [
        comment
        for comment in network.comments
        if not any(_explains(comment, name) for name in names)
    ]
    comments += [
        comment for comment in edited.comments if any(_explains(comment, name) for name in names)
    ]
    return structs.replace(network, processors=every, comments=tuple(comments))


def apply(control: Control, planned: Plan) -> str:
    """Apply an edit and return a summary.

    Raises:
        Conflict: the network changed since the plan was made.
    """
    try:
        return applying.apply(control, planned, "edit").summary
    except Conflict as error:
        saved_file = save_rejected(recipe_reading.text(planned.recipe), ".yaml")
        error.remedy = f"edit again; the edited network is in {saved_file}"
        raise
