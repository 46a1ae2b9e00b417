"""Decides which code of a recipe this process imports itself.

A test and its flow then share modules.
"""

import sys
from importlib.util import find_spec
from pathlib import Path

from msgspec.structs import replace

from flowctl.model.networks.flow import ProcessorSpec, Source, SourceKind
from flowctl.services.networks.recipe_reading import Recipe


def is_imported(source: Source) -> bool:
    """Return whether an import in this process finds the module of a source in its folder."""
    if source.kind not in (SourceKind.PATH, SourceKind.PROJECT) or source.snapshot:
        return False
    name = source.module.partition(":")[0]
    if file := getattr(sys.modules.get(name), "__file__", None):
        paths = [file]
    elif locations := _find(name.partition(".")[0]):
        paths = locations
    else:
        return False
    folder = Path(source.project, source.path).resolve()
    return any(Path(path).resolve().is_relative_to(folder) for path in paths)


def _find(package: str) -> list[str]:
    """Return the folders or the file from which a package would be imported."""
    try:
        spec = find_spec(package)
    except ValueError:  # a module without a file
        return []
    return [*(spec.submodule_search_locations or filter(None, [spec.origin]))] if spec else []


def in_place(recipe: Recipe) -> Recipe:
    """Return a recipe whose imported projects run in their directories.

    They use the packages of this process.
    """
    processors = tuple(map(_in_place, recipe.spec.processors))
    return replace(recipe, spec=replace(recipe.spec, processors=processors))


def _in_place(spec: ProcessorSpec) -> ProcessorSpec:
    source = spec.source
    if source.kind is not SourceKind.PROJECT or not is_imported(source):
        return spec
    folder = str(Path(source.project, source.path))
    source = Source(kind=SourceKind.PATH, module=source.module, path=folder)
    return replace(
        spec, source=source, requirements=(), python="", container=type(spec.container)()
    )
