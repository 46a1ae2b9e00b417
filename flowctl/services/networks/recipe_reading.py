"""Reads recipes from files, texts and values, and converts them back. No cluster is needed."""

import json
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from flowctl.errors import (
    InvalidInput,
    NotText,
    Problem,
    RecipeError,
    TooLarge,
)
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.flow import (
    Argument,
    NetworkSpec,
)
from flowctl.model.networks.secret import Secret
from flowctl.portable.celery.support import WITHOUT_DJANGO_TASKS
from flowctl.recipe.syntax.document import Position, child
from flowctl.services.daemons.host_limits import usable_cores
from flowctl.services.sources.missing_variables import MissingVariable
lazy from flowctl.base.text import texts
lazy from flowctl.recipe.load import dump, parse, validate
lazy from flowctl.recipe.load.arguments import unfed_arguments, unfed_text
lazy from flowctl.recipe.load.kept_comments import with_comments
lazy from flowctl.recipe.load.layers import by_network
lazy from flowctl.recipe.load.parse import read_layer
lazy from flowctl.recipe.load.variables import Outside
lazy from flowctl.recipe.pyfi import convert as from_pyfi
lazy from flowctl.services.sources import git_code
lazy from flowctl.services.sources.applications import Discovery

if TYPE_CHECKING:
    from flowctl.recipe.load.applications import Discover
    from flowctl.recipe.load.layers import Layer
    from flowctl.recipe.pyfi.convert import Converted

MAX_FILE_SIZE = 16 * 1024 * 1024
"""Bytes of the largest file that is read; the parser has a smaller limit."""
_ENDINGS = (".yaml", ".yml")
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
    app_canaries: frozenset[str] = frozenset()
    """The processors whose `canary` comes from an `App`, and from no file."""
    has_pages: bool = False
    """Whether it has the key `pages`; without it, the network keeps its pages."""
    blobs: dict[str, bytes] = {}
    """The files of its projects, which a plan has read and `apply` stores."""
    warnings: tuple[str, ...] = ()
    """About the types of an `App`, or about what the import of an application has shown."""
    undefined_variables: dict[str, str] = {}
    """A sentence for each `${NAME}` that has stayed as text."""
    notes: tuple[str, ...] = ()
    """Harmless findings of the import of the application."""
    result_seconds: float = 0.0
    """How long its Celery applications expect results to be kept; 0 for the default."""
    unset_variables: frozenset[str] = frozenset()
    """The variables that the application looks up, and that have no value."""
    missing_variables: tuple[MissingVariable, ...] = ()
    """What its code reads at import and has here, but its tasks would lack."""
    parameters: dict[str, tuple[Argument, ...]] = {}
    """The parameters of the tasks of an `App`, with their schemas, by socket."""
    checkout: Checkout | None = None
    """The git commit of its files; see `checkouts.with_checkout`."""
    environment: str | None = None
    """Empty for production; None until `recipes.as_copy` has decided it."""
    secrets: tuple[Secret, ...] = ()
    """In a saved plan: the new values of its secret variables."""
    is_private: bool = False
    """Whether it is for a private instance, which lacks the networks that it names."""
    keeps_variables: bool = False
    """Whether secrets may stay in `env`, as in a private instance, which nobody else reads."""


def read(
    location: str, *, stdin: bytes = b"", applied: FindApplied | None = None, warns: bool = True
) -> list[Recipe]:
    """Read the recipe in a file, all recipes in a folder, or for `-` the recipe in `stdin`.

    The applications that they name are imported in separate processes. For `warns`, see
    `recipes.plan`.

    Raises:
        RecipeError: a recipe is invalid.
        InvalidInput: the file cannot be read, the folder contains no recipe, or an import fails.
    """
    outside = outside_with({})
    networks = by_network([read_layers(location, stdin)], outside)
    return [complete(layers, outside, applied=applied, warns=warns) for layers in networks]


def outside_with(given: Mapping[str, str]) -> Outside:
    """Return the values for variables: the given ones, and those of this process."""
    return Outside(given, os.environ)


def read_layers(location: str, stdin: bytes = b"") -> list[Layer]:
    """Return the layer of a file or of `-`, or those of a folder in the order of their names."""
    if location == "-":
        return [read_layer(_decode(stdin, "stdin"), "stdin", str(Path.cwd()))]
    path = Path(location)
    files = sorted(_recipes_in(path)) if path.is_dir() else [path]
    if not files:
        raise InvalidInput(
            f"no recipe in {location}", remedy="names of recipes end in .yaml or .yml"
        )
    return [read_layer(_read_file(file), str(file), str(file.absolute().parent)) for file in files]


def complete(
    layers: Sequence[Layer], outside: Outside, *, applied: FindApplied | None, warns: bool
) -> Recipe:
    """Return the recipe of layers, with the tasks of the applications that their files name."""
    if not any(re.search("celery|django", layer.text) for layer in layers):
        return from_layers(layers, outside)

    discovery = Discovery(usable_cores(), applied=applied, warns=warns)
    return with_findings(from_layers(layers, outside, discovery.find), discovery)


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
        result_seconds=discovery.result_seconds,
        missing_variables=tuple(discovery.missing),
    )


def convert(location: str, *, stdin: bytes = b"") -> Converted:
    """Convert the network description for PYFI in a file, or for `-` in `stdin`, to a recipe.

    Raises:
        RecipeError: it is invalid.
        InvalidInput: the file cannot be read.
    """

    source = "stdin" if location == "-" else location
    text = _decode(stdin, source) if location == "-" else _read_file(Path(location))
    return from_pyfi.convert(text, source=source, read_code=git_code.read_module)


def _recipes_in(folder: Path) -> Iterator[Path]:
    return (file for file in folder.iterdir() if file.suffix in _ENDINGS and file.is_file())


def _read_file(file: Path) -> str:
    try:
        with file.open("rb") as stream:
            return _decode(stream.read(MAX_FILE_SIZE + 1), str(file))
    except OSError as error:
        raise InvalidInput(f"cannot read {file}: {error.strerror}") from error


def _decode(content: bytes, source: str) -> str:
    if len(content) > MAX_FILE_SIZE:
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
    return from_layers([read_layer(text, source, str(folder))], outside_with({}))


def from_layers(
    layers: Sequence[Layer], outside: Outside, discover: Discover | None = None
) -> Recipe:
    """Return the recipe of the merged layers of one network, with their comments.

    Raises:
        RecipeError: it is invalid.
    """
    parsed = parse.parse_layers(
        layers, outside, read=source_text, auto_concurrency=usable_cores(), discover=discover
    )
    spec = parsed.spec
    if commented := [layer.text for layer in layers if "#" in layer.text]:
        spec = with_comments(spec, *commented)
    files = {layer.source for layer in layers if layer.text}
    uses_networks = any(processor.network for processor in spec.processors)
    positions = {
        path: position if position.source in files else Position(0, 0, position.source)
        for path, position in (parsed.places.items() if uses_networks else ())
    }
    return Recipe(
        spec=spec,
        source=parse.source_of(layers),
        places=positions,
        plug_paths=dict(parsed.plug_paths) if positions else {},
        resumed=parse.resumed_sockets(parsed.document),
        app_canaries=_app_canaries(layers, spec),
        has_pages=child(parsed.document, "pages") is not None,
        undefined_variables=dict(parsed.undefined),
    )


def _app_canaries(layers: Sequence[Layer], spec: NetworkSpec) -> frozenset[str]:
    files = [layer.document for layer in layers if layer.text]
    if len(files) == len(layers) or any(child(file, "canary") for file in files):
        return frozenset()

    def is_in_file(name: str) -> bool:
        return any(child(child(child(file, "processors"), name), "canary") for file in files)

    return frozenset(one.name for one in spec.processors if one.canary and not is_in_file(one.name))


def from_values(values: Mapping[str, Any], source: str) -> Recipe:
    """Return the recipe whose document has these values; its problems have no lines."""
    return from_layers([layer_of(values, source)], outside_with({}))


def layer_of(values: Mapping[str, Any], source: str, folder: Path | None = None) -> Layer:
    """Return the layer with these values; relative paths start in `folder`, or else here.

    Raises:
        InvalidInput: a value cannot be written in a recipe.
    """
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
    valid = validate.validate(spec, source=source, folder=str(Path.cwd()), read=source_text)
    return Recipe(spec=valid, source=source)


def text(recipe: Recipe) -> str:
    """Return a recipe as text."""
    return dump.dump(recipe.spec)


def document(text: str) -> Any:
    """Return the text of a recipe as values."""
    return dump.document(text)


def source_text(path: str) -> str | None:
    """Return the text of a Python module, or None if it cannot be read."""
    try:
        file = Path(path)
        return texts.read(file) if file.stat().st_size < MAX_FILE_SIZE else None
    except OSError, NotText:
        return None


def warnings(spec: NetworkSpec) -> list[str]:
    """Return what is valid in a network, but probably a mistake."""
    unfed = unfed_arguments(spec, source_text)
    sentences = [unfed_text(socket, missing) for socket, missing in unfed.items()]
    return sentences + [
        f"{processor.name} runs one call at a time: "
        "`calls_per_executor` needs a higher `concurrency`"
        for processor in spec.processors
        if processor.calls_per_executor > 1
        and (processor.scale.max if processor.scale else processor.concurrency) == 1
    ]
