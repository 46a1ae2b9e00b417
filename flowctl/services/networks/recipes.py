"""Read, plan, apply and export recipes.

Reading needs no cluster. `plan` compares a recipe with the stored network, and notes the *revision*
of that network, a number that each change increases. `apply` stores the changes only if the
revision is still the same. Commands go through `applying.py`, which adds warnings and waiting.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

import msgspec

from flowctl.base import decoding
from flowctl.base.system import ssh_calls
from flowctl.base.text import texts
from flowctl.base.text.environments import environment_of, in_environment
from flowctl.errors import (
    Conflict,
    InvalidInput,
    NotFound,
    NotText,
    Problem,
    RecipeError,
    Refused,
    TooLarge,
)
from flowctl.model.addresses import QueueName, has_network, network_in
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.rollouts import PlannedRollout
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.flow import (
    Argument,
    Network,
    NetworkSpec,
    PlugSpec,
    ProcessorSpec,
    Source,
)
from flowctl.model.networks.words import Words, words_for
from flowctl.model.summaries import AffectedWork
from flowctl.portable.celery.support import WITHOUT_DJANGO_TASKS
from flowctl.recipe.changes.diff import Changes, diff, with_edited
from flowctl.recipe.load.tasks import text_of
from flowctl.recipe.syntax.document import Position, child
from flowctl.services import change_log
from flowctl.services.access import former_rights
from flowctl.services.cluster import extensions
from flowctl.services.control import Control
from flowctl.services.daemons.host_limits import usable_cores
from flowctl.services.networks import (
    affected,
    comments,
    environment_plans,
    operating_state,
    refused_processors,
    renamed_queues,
)
from flowctl.services.networks.pinned_containers import check_engines
from flowctl.services.queues import foreign_queues
from flowctl.services.sources import env_files
from flowctl.services.sources.env_files import EnvFiles
from flowctl.services.sources.planned_code import Origin, PlannedCode
from flowctl.services.sources.project_code import ProjectCode

if TYPE_CHECKING:
    from flowctl.recipe.load.applications import Discover
    from flowctl.recipe.load.layers import Layer
    from flowctl.recipe.load.variables import Outside
    from flowctl.recipe.pyfi.convert import Converted
    from flowctl.services.sources.applications import Discovery

LARGEST = 16 * 1024 * 1024
"""Bytes of the largest file that is read; the parser has a smaller limit."""

_ENDINGS = (".yaml", ".yml")


Present = tuple[NetworkSpec | None, int | None]
"""A network and the revision at which it was read."""
NOTHING: Present = (None, None)
FindApplied = Callable[[str], NetworkSpec | None]
"""Returns the network of a name.

The entries of Celery's beat keep the sockets that they have there.
"""


class Recipe(msgspec.Struct, frozen=True, kw_only=True):
    """A recipe and the file or program that it comes from."""

    spec: NetworkSpec
    source: str
    places: dict[str, Position] = {}
    """The position of each path, if it has files and uses other networks as processors."""
    plug_paths: dict[str, str] = {}
    """The path of each plug by its name, if it has `places`."""
    resumed: frozenset[str] = frozenset()
    """The sockets for which it has `paused: false`.

    A spec cannot distinguish that from a missing key.
    """
    has_pages: bool = False
    """Whether it has the key `pages`; without it, the network keeps its pages."""
    blobs: dict[str, bytes] = {}
    """The files of its projects, which a plan has read and `apply` stores."""
    warnings: tuple[str, ...] = ()
    """Its undefined variables, and what the import of its application has shown."""
    notes: tuple[str, ...] = ()
    """The same, as far as it is harmless."""
    unset_variables: frozenset[str] = frozenset()
    """Those that its application looks up, and that have no value."""
    parameters: dict[str, tuple[Argument, ...]] = {}
    """Those of the tasks of its `App`, with their schemas, by socket."""
    checkout: Checkout | None = None
    """The git commit of its files; see `checkouts.with_checkout`."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The changes that applying a recipe makes to a network at a given revision."""

    recipe: Recipe
    revision: int | None
    """The revision of the network that the plan was made from; None if there is no network."""
    changes: Changes
    waiting: dict[QueueName, int]
    """Number of messages in each queue that loses its consumer; they stay there."""
    affected: tuple[AffectedWork, ...] = ()
    """The work of changed processors, if `with_affected` counted it."""
    warnings: tuple[str, ...] = ()
    """What is valid, but may not be what the user expects."""
    informative: tuple[str, ...] = ()
    """Those of `warnings` that no change of the recipe avoids; `--strict` accepts them."""
    env_files: EnvFiles | None = None
    canary: PlannedRollout | None = None
    live_commit: str | None = None
    """The commit that `release_order.review` has found live; empty for none."""

    @property
    def words(self) -> Words:
        """The words of the user of the network, also if the plan removes all its tasks."""
        removals = (
            () if self.changes.of("processor", "add") else self.changes.of("processor", "remove")
        )
        removed = [change.before for change in removals if isinstance(change.before, ProcessorSpec)]
        return words_for([*self.recipe.spec.processors, *removed])

    @property
    def subject(self) -> str:
        """The network in the words of its user, such as `app shop`."""
        return f"{self.words.network} {self.changes.network}"


class Saved(msgspec.Struct, frozen=True, kw_only=True):
    """A plan in a file, which is made again when it is applied."""

    version: int
    revision: int | None
    recipe: Recipe


def read(
    place: str, *, stdin: bytes = b"", applied: FindApplied | None = None, warns: bool = True
) -> list[Recipe]:
    """Read the recipe in a file, all recipes in a folder, or for `-` the recipe in `stdin`.

    The applications that they name are imported in separate processes. For `warns`, see `plan`.

    Raises:
        RecipeError: a recipe is invalid.
        InvalidInput: the file cannot be read, the folder contains no recipe, or an import fails.
    """
    from flowctl.recipe.load.layers import by_network

    outside = outside_with({})
    networks = by_network([read_layers(place, stdin)], outside)
    return [complete(layers, outside, applied=applied, warns=warns) for layers in networks]


def outside_with(given: Mapping[str, str]) -> Outside:
    """Return the values for variables: the given ones, and those of this process."""
    from flowctl.recipe.load.variables import Outside

    return Outside(given, os.environ)


def read_layers(place: str, stdin: bytes = b"") -> list[Layer]:
    """Return the layer of a file or of `-`, or those of a folder in the order of their names."""
    from flowctl.recipe.load.parse import read_layer

    if place == "-":
        return [read_layer(_text(stdin, "stdin"), "stdin", str(Path.cwd()))]
    path = Path(place)
    files = sorted(_recipes_in(path)) if path.is_dir() else [path]
    if not files:
        raise InvalidInput(f"no recipe in {place}", remedy="names of recipes end in .yaml or .yml")
    return [read_layer(_load(file), str(file), str(file.absolute().parent)) for file in files]


def complete(
    layers: Sequence[Layer], outside: Outside, *, applied: FindApplied | None, warns: bool
) -> Recipe:
    """Return the recipe of layers, with the tasks of the applications that their files name."""
    if not any(re.search("celery|django", layer.text) for layer in layers):
        return from_layers(layers, outside)
    from flowctl.services.sources.applications import Discovery

    discovery = Discovery(usable_cores(), applied=applied, warns=warns)
    return with_findings(from_layers(layers, outside, discovery.find), discovery)


def places_in(source: str) -> list[str]:
    """Return the application or file of a recipe's source, and the files that refine it.

    >>> places_in("shop:app -f live.yaml"), places_in("--celery celery worker -f log")
    (['shop:app', 'live.yaml'], ['--celery celery worker -f log'])
    """
    first, *others = source.split(" -f ")
    is_merged = all(other.endswith((*_ENDINGS, ".json")) for other in others)
    return [first, *others] if is_merged else [source]


def with_findings(recipe: Recipe, discovery: Discovery) -> Recipe:
    """Return a recipe with what the import of its applications has shown."""
    of_tasks = discovery.task_warnings(recipe.spec) if discovery.warns else []
    warnings = list(dict.fromkeys([*discovery.network.warnings, *of_tasks, *discovery.warnings]))
    if any(processor.source.django for processor in recipe.spec.processors):
        warnings = [text for text in warnings if not text.startswith(WITHOUT_DJANGO_TASKS)]
    return msgspec.structs.replace(
        recipe,
        warnings=(*recipe.warnings, *warnings),
        notes=tuple(discovery.notes),
        unset_variables=frozenset(discovery.unset),
    )


def convert(place: str, *, stdin: bytes = b"") -> Converted:
    """Convert the network description for PYFI in a file, or for `-` in `stdin`, to a recipe.

    Raises:
        RecipeError: it is invalid.
        InvalidInput: the file cannot be read.
    """
    from flowctl.recipe.pyfi.convert import convert
    from flowctl.services.sources import git_code

    source = "stdin" if place == "-" else place
    text = _text(stdin, source) if place == "-" else _load(Path(place))
    return convert(text, source=source, read_code=git_code.read_module)


def _recipes_in(folder: Path) -> Iterator[Path]:
    return (file for file in folder.iterdir() if file.suffix in _ENDINGS and file.is_file())


def _load(file: Path) -> str:
    try:
        with file.open("rb") as stream:
            return _text(stream.read(LARGEST + 1), str(file))
    except OSError as error:
        raise InvalidInput(f"cannot read {file}: {error.strerror}") from error


def _text(content: bytes, source: str) -> str:
    if len(content) > LARGEST:
        raise TooLarge(f"{source} is larger than any recipe", remedy="split it into networks")
    try:
        return texts.decode(content, source)
    except NotText as error:
        problem = Problem(error.reason, error.line, error.column, remedy=error.remedy)
        raise RecipeError((problem,), source=source) from error


def parse_recipe(text: str, source: str, folder: Path) -> Recipe:
    """Return the recipe in a text with its comments; relative paths in it are relative to `folder`.

    Raises:
        RecipeError: it is invalid.
    """
    from flowctl.recipe.load.parse import read_layer

    return from_layers([read_layer(text, source, str(folder))], outside_with({}))


def from_layers(
    layers: Sequence[Layer], outside: Outside, discover: Discover | None = None
) -> Recipe:
    """Return the recipe of the merged layers of one network, with their comments.

    Raises:
        RecipeError: it is invalid.
    """
    from flowctl.recipe.load import parse

    parsed = parse.parse_layers(
        layers, outside, read=source_text, auto_concurrency=usable_cores(), discover=discover
    )
    spec = parsed.spec
    if commented := [layer.text for layer in layers if "#" in layer.text]:
        from flowctl.recipe.load.kept_comments import with_comments

        spec = with_comments(spec, *commented)
    files = {layer.source for layer in layers if layer.text}
    uses_networks = any(processor.network for processor in spec.processors)
    places = {
        path: place if place.source in files else Position(0, 0, place.source)
        for path, place in (parsed.places.items() if uses_networks else ())
    }
    return Recipe(
        spec=spec,
        source=parse.source_of(layers),
        places=places,
        plug_paths=dict(parsed.plug_paths) if places else {},
        resumed=parse.resumed_sockets(parsed.document),
        has_pages=child(parsed.document, "pages") is not None,
        warnings=parsed.warnings,
    )


def from_values(values: Mapping[str, Any], source: str) -> Recipe:
    """Return the recipe whose document has these values; its problems have no lines."""
    return from_layers([layer_of(values, source)], outside_with({}))


def layer_of(values: Mapping[str, Any], source: str, folder: Path | None = None) -> Layer:
    """Return the layer with these values; relative paths start in `folder`, or else here.

    Raises:
        InvalidInput: a value cannot be written in a recipe.
    """
    from flowctl.recipe.load import validate

    try:
        json.dumps(values, allow_nan=False)  # only a check: recipes hold what JSON can
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidInput(f"{source} contains a value that a recipe cannot: {error}") from error
    return validate.layer_of(values, source, str(folder or Path.cwd()))


def from_spec(spec: NetworkSpec, source: str = "program") -> Recipe:
    """Return the recipe of a network that a program built.

    Raises:
        RecipeError: the network is invalid; the problems have paths, but no lines.
    """
    from flowctl.recipe.load.validate import validate

    valid = validate(spec, source=source, folder=str(Path.cwd()), read=source_text)
    return Recipe(spec=valid, source=source)


def text(recipe: Recipe) -> str:
    """Return a recipe as text."""
    from flowctl.recipe.load.dump import dump

    return dump(recipe.spec)


def document(text: str) -> Any:
    """Return the text of a recipe as values."""
    from flowctl.recipe.load.dump import document

    return document(text)


def source_text(path: str) -> str | None:
    """Return the text of a Python module, or None if it cannot be read."""
    try:
        file = Path(path)
        return texts.read(file) if file.stat().st_size < LARGEST else None
    except (OSError, NotText):
        return None


def module_text(control: Control, network: str, source: Source) -> tuple[str, str] | None:
    """Return the code of the module of a source and its file; None if it cannot be read here."""
    if source.snapshot:
        return ProjectCode(control, NetworkSpec(name=network)).text(source)
    return text_of(source, source_text)


def plan(
    control: Control,
    recipe: Recipe,
    since: Present | None = None,
    names: Mapping[str, str] = MappingProxyType({}),
    *,
    origin: Origin = Origin.EDIT,
    warns: bool = True,
) -> Plan:
    """Compare a recipe with the network of its name, or with that network as it was in `since`.

    `names` are the new names of processors, which `since` has already. The recipe of the plan has
    the commits of its git sources and, unless it is an edit, the present state of operation.

    A caller that shows no warnings passes `warns=False`. That skips the checks that can only warn,
    some of which parse the whole project or start programs. The refusals are the same.

    Raises:
        Refused: the code of a processor does not exist.
    """
    recipe = as_copy(control, recipe)
    stored, revision = since or _present(control, recipe.spec.name)
    recipe = _with_new_applications(control, recipe, stored, origin, warns=warns)
    extensions.check_names(control, recipe.spec, stored, recipe.source)
    code = PlannedCode(control, origin, source_text, warns=warns)
    projects = ProjectCode(control, recipe.spec, recipe.blobs, warns=warns)
    spec = code.fix(recipe.spec, stored, projects)
    files = env_files.plan(
        control,
        spec,
        stored,
        is_file=bool(recipe.source),
        unset=recipe.unset_variables,
        warns=warns,
    )
    spec, kept = _with_kept_state(control, recipe, files.spec, stored, origin)
    spec, missing = _with_kept_pages(recipe, spec, stored, origin)
    notes = [*kept, *missing]
    changes = msgspec.structs.replace(diff(stored, spec), names=dict(names))
    edited = files.edited()
    for name, paths in projects.changed_files(changes):
        edited[name] = (*edited.get(name, ()), *paths)
    changes = with_edited(changes, spec, edited)
    recipe = msgspec.structs.replace(recipe, spec=spec, blobs=projects.blobs)
    if warns:
        notes += _notes_on_changes(control, changes, recipe, origin)
    return Plan(
        recipe=recipe,
        revision=revision,
        changes=changes,
        waiting=affected.count_left_behind(control, changes, spec),
        warnings=(*recipe.warnings, *code.warnings, *projects.warnings, *files.warnings, *notes),
        informative=tuple(kept),
        env_files=files,
    )


def as_copy(control: Control, recipe: Recipe) -> Recipe:
    """Return a recipe for the environment; see `environment_plans.as_copy`."""
    spec = environment_plans.as_copy(control, recipe.spec)
    if not environment_of(spec.name):
        return recipe
    notes = recipe.warnings
    if recipe.spec.agents and not spec.agents:
        notes += (f"`agents` is ignored in {spec.name}: these settings apply to all networks",)
    return msgspec.structs.replace(recipe, spec=spec, warnings=notes)


def _with_kept_state(
    control: Control, recipe: Recipe, spec: NetworkSpec, stored: NetworkSpec | None, origin: Origin
) -> tuple[NetworkSpec, list[str]]:
    """Return a network with the state of operation that it keeps, and notes."""
    if environment_of(spec.name) and (
        origin is Origin.RECIPE or (origin is Origin.EDIT and not stored)
    ):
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
        from flowctl.recipe.load.pages import without_missing

        return without_missing(spec)
    return spec, []


def _notes_on_changes(
    control: Control, changes: Changes, recipe: Recipe, origin: Origin
) -> list[str]:
    """Return what users should know about the effects of changes that lead to this recipe."""
    spec = recipe.spec
    notes: list[str] = []
    notes += affected.rule_warnings(control, changes)
    notes += affected.step_warnings(control, changes, spec)
    notes += affected.socket_pause_notes(control, changes, spec)
    notes += refused_processors.warnings(control, spec)
    notes += renamed_queues.move_notes(changes)
    notes += renamed_queues.renaming_notes(changes, spec)
    if changes.new and origin is not Origin.VERSION:
        notes += former_rights.warnings(control, spec.name)
        notes += renamed_queues.former_name_warnings(control, spec.name)
    if recipe.parameters:
        from flowctl.services.networks import changed_types

        notes += changed_types.warnings(control, changes, spec, recipe.parameters)
    return notes


def _with_new_applications(
    control: Control, recipe: Recipe, present: NetworkSpec | None, origin: Origin, *, warns: bool
) -> Recipe:
    """Find the tasks of the applications that a form, an edit or a program has named."""
    was = (
        {processor.name: processor.source.application for processor in present.processors}
        if present
        else {}
    )
    names = [
        processor.name
        for processor in recipe.spec.processors
        if processor.source.application and not was.get(processor.name)
        if not processor.sockets or (origin is Origin.EDIT and processor.name in was)
    ]
    if not names:
        return recipe
    if control.is_remote:
        remedy = "use flowctl apply"
        raise Refused("an application cannot be imported from this cockpit", remedy=remedy)
    from flowctl.services.sources.applications import Discovery

    discovery = Discovery(usable_cores(), applied=lambda _name: present, warns=warns)
    spec = discovery.complete(recipe.spec, names)
    return with_findings(msgspec.structs.replace(recipe, spec=spec), discovery)


def with_affected(control: Control, planned: Plan) -> Plan:
    """Add to a plan the running calls and waiting messages of processors it removes or restarts."""
    return msgspec.structs.replace(planned, affected=affected.work(control, planned.changes))


def warnings(spec: NetworkSpec) -> list[str]:
    """Return what is valid in a network, but probably a mistake."""
    from flowctl.recipe.load.ambiguous_queues import ambiguous_queue_warnings
    from flowctl.recipe.load.arguments import unfed_arguments, unfed_text
    from flowctl.recipe.load.unsafe_settings import setting_warnings

    unfed = unfed_arguments(spec, source_text)
    sentences = [unfed_text(socket, missing) for socket, missing in unfed.items()]
    sentences += setting_warnings(spec)
    sentences += ambiguous_queue_warnings(spec)
    return sentences + [
        f"{processor.name} runs one call at a time: "
        "`calls_per_executor` needs a higher `concurrency`"
        for processor in spec.processors
        if processor.calls_per_executor > 1
        and (processor.scale.max if processor.scale else processor.concurrency) == 1
    ]


def present(control: Control, name: str) -> tuple[NetworkSpec, int]:
    """Return a network and its revision.

    Raises:
        NotFound: there is none of this name.
    """
    # The revision first: if the network changes in between, the plan is refused.
    revision = control.store.flows.network(name).revision
    return control.store.flows.spec(name), revision


@ssh_calls.on_host
def find_applied(control: Control, name: str) -> NetworkSpec | None:
    """Return the network of a name, if there is one."""
    return _present(control, in_environment(name, control.environment))[0]


def _present(control: Control, name: str) -> Present:
    try:
        return present(control, name)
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
    check(control, planned)
    if planned.changes.new and action != "restore":  # a version continues its deleted network
        former_rights.end(control, planned.changes.network)
    if planned.changes.of("socket", "add") and renamed_queues.are_recent(control):
        renamed_queues.follow_soon(control)  # first: a new socket may take a former name

    def act() -> Network:
        check_live_commit(control, planned)
        upload(control, planned)
        store: Callable[..., Network] = control.store.flows.apply
        if action == "restore":
            store = partial(store, as_of=control.clock.now())
        if planned.canary:
            store = partial(control.store.rollouts.begin, planned=planned.canary, who=control.who)
        network = store(planned.changes, expect=planned.revision, recipe=planned.recipe.source)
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


def check(control: Control, planned: Plan) -> None:
    """Refuse a plan that may not or cannot be applied.

    The user may lack the rights for it, an agent may be unable to run one of its containers, or one
    of its queues may belong to another application.
    """
    control.may_write(Right.DEVELOP, planned.changes.network)
    environment_plans.check(control, planned.recipe.spec, planned.changes)
    check_links(control, planned.changes)
    check_engines(control, planned.recipe.spec)
    foreign_queues.check(control, planned.changes)


def check_links(control: Control, changes: Changes) -> None:
    """Check the rights in other networks: to send to their sockets, and to take their results."""
    for change in changes.of("plug"):
        if isinstance(change.after, PlugSpec) and change.after != change.before:
            ends = (Right.SEND, change.after.target), (Right.DEVELOP, change.after.source)
            for right, end in ends:
                if has_network(end):
                    control.may_write(right, network_in(end))


def save(plans: Sequence[Plan]) -> bytes:
    """Return plans as the content of a file.

    It names the snapshots of projects, without their files.
    """
    saved = [
        Saved(
            version=1,
            revision=planned.revision,
            recipe=msgspec.structs.replace(planned.recipe, blobs={}, unset_variables=frozenset()),
        )
        for planned in plans
    ]
    return msgspec.json.format(msgspec.json.encode(saved), indent=1) + b"\n"


def name_sources(specs: Iterable[NetworkSpec]) -> None:
    """On an SSH client, let the host request the projects and variables of these networks."""
    for spec in specs if ssh_calls.is_client() else ():
        for processor in spec.processors:
            ssh_calls.named.add((processor.source.project, processor.source.exclude))
            ssh_calls.named.update((file.path, file.shell) for file in processor.env_file)


def read_saved(content: bytes, source: str) -> list[Saved]:
    """Return the plans in the file `source`; raises `InvalidInput` if it has none."""
    try:
        return decoding.decode(texts.decode(content, source), list[Saved])
    except msgspec.MsgspecError as error:
        raise InvalidInput(f"{source} is not a saved plan: {error}") from error


def reload(control: Control, content: bytes, source: str = "FILE") -> list[Plan]:
    """Read saved plans from the file `source` and make them again for the present networks.

    Raises:
        InvalidInput: the file is not a saved plan.
        RecipeError: a saved network is invalid.
        Conflict: a network changed since the plan was made.
    """
    from flowctl.recipe.load.validate import validate

    plans = []
    for old in read_saved(content, source):
        spec = validate(old.recipe.spec, source=source)
        environment_plans.check_saved(control, spec, source)
        recipe = Recipe(spec=spec, source=old.recipe.source, resumed=old.recipe.resumed)
        recipe = msgspec.structs.replace(recipe, checkout=old.recipe.checkout)
        fresh = plan(control, recipe, origin=Origin.VERSION)
        if fresh.revision != old.revision:
            raise Conflict(
                f"{fresh.subject} changed since the plan was made",
                remedy="make the plan again and review the changes",
            )
        plans.append(fresh)
    return plans


def export(control: Control, network: str) -> str:
    """Return the recipe of a network as text."""
    from flowctl.recipe.load.dump import dump

    return dump(control.store.flows.spec(network))
