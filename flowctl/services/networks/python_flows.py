"""Reads the recipes that a user names, and merges those of one network.

They are files, an `App`, decorated classes, or a Celery or Django application.
"""

import os
import re
import sys
import traceback
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from os import PathLike
from pathlib import Path
from types import ModuleType
from typing import Any

from msgspec.structs import replace

from flowctl.authoring import recipe_of
from flowctl.authoring.apps import home_of, import_name_of_app, recipe_of_app
from flowctl.authoring.parameters import parameters_of
from flowctl.authoring.positions import with_position
from flowctl.authoring.type_checks import check_paths, type_warnings
from flowctl.authoring.values import import_location
from flowctl.base.text.environments import original_of
from flowctl.errors import InvalidInput, RecipeError
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import nearest
from flowctl.portable.django import loading as django
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.app import App
from flowctl.recipe.load.layers import Layer, by_network
from flowctl.recipe.load.variables import Outside
from flowctl.recipe.syntax.document import child
from flowctl.services.control import Control
from flowctl.services.daemons.host_limits import usable_cores
from flowctl.services.networks.recipe_reading import FindApplied, Recipe
from flowctl.services.sources.workspaces import upload_workspace
lazy from flowctl.model.networks.default_rules import with_default_rules
lazy from flowctl.recipe.load.dump import recipe_values
lazy from flowctl.services.networks import recipe_reading, recipes
lazy from flowctl.services.sources import application_hosts, application_networks, missing_variables
lazy from flowctl.services.sources.applications import Discovery

_PROJECT_MARKS = ("pyproject.toml", "requirements.txt", ".git")
_APPLICATION = re.compile(r"--(celery|django) (.*)", re.DOTALL)

RecipeLocation = str | PathLike[str] | NetworkSpec | App | type
"""`module:app`, `--celery APP`, a recipe file or folder, or an object that declares a network."""


@dataclass(frozen=True)
class _AppLayer(Layer):
    """The layer of an `App` or a decorated class."""

    module: str = ""
    """The name of the loaded module that declares it."""
    app: App | None = None
    plugs: int = 0
    """The number of its plugs."""


def source_argument(location: str, *, celery: str | Sequence[str] = "", django: str = "") -> str:
    """Return what `read` takes for a location, or for one or both applications; empty for none.

    >>> source_argument("", celery="proj.celery:app")
    '--celery proj.celery:app'

    Raises:
        InvalidInput: a location and an application are given.
    """
    celery = celery if isinstance(celery, str) else "\n".join(celery)
    options = filter(None, (celery and f"--celery {celery}", django and f"--django {django}"))
    given = [*filter(None, (location, " ".join(options)))]
    if given[1:]:
        raise InvalidInput(f"which recipe: {' or '.join(given)}?", remedy="name one")
    return "".join(given)


def read(
    locations: RecipeLocation | Sequence[RecipeLocation],
    *,
    variables: Mapping[str, str] = frozendict(),
    stdin: bytes = b"",
    is_private: bool = False,
    control: Control | None = None,
    applied: FindApplied | None = None,
    warns: bool = True,
) -> list[Recipe]:
    """Return a recipe for each network of some places, with the values of `variables`.

    The hosts of `control` decide whether an application is uploaded; without it, it runs in its
    directory. `applied` is for callers that have no `control`. For `warns`, see `recipes.plan`.

    Raises:
        RecipeError: a recipe is invalid.
        InvalidInput: a place cannot be read, or no recipe has one of `variables`.
    """
    if control:
        applied = partial(recipes.find_applied, control)

    given = (
        [locations]
        if isinstance(locations, str) or not isinstance(locations, Sequence)
        else locations
    )
    if not given:
        raise InvalidInput("no app or recipe given")

    outside = recipe_reading.outside_with(variables)
    if isinstance(given[0], str) and (named := _APPLICATION.fullmatch(given[0])):
        files = [layer for location in given[1:] for layer in _layers(location, stdin)]
        discovery = _discovery(control, applied, is_private=is_private, warns=warns)
        found = [_application(named[1], named[2], discovery, files, outside)]
    else:
        environ = dict(os.environ)  # the import of an app may set variables
        networks = by_network((_layers(location, stdin) for location in given), outside)
        found = [_complete(layers, outside, applied, warns=warns) for layers in networks]
        if warns and not is_private:
            found = [
                _with_missing_variables(parsed, layers, environ)
                for parsed, layers in zip(found, networks, strict=True)
            ]

    for name in sorted(variables.keys() - outside.known):
        by_lower_case = {known.lower(): known for known in outside.known}
        near = by_lower_case.get(nearest(name.lower(), by_lower_case))
        remedy = f'did you mean "{near}"?' if near else f"write ${{{name}}} in a recipe, or omit it"
        raise InvalidInput(f'no recipe declares or uses the variable "{name}"', remedy=remedy)

    return found


def _layers(location: RecipeLocation, stdin: bytes) -> list[Layer]:
    if isinstance(location, NetworkSpec):
        return [recipe_reading.layer_of(recipe_values(with_default_rules(location)), "program")]
    if isinstance(location, App | type):
        return [_declared_layer(location)]
    location = str(location)
    module = location.removesuffix(".py")
    if Path(f"{module}.py").is_file() and (module != location or not Path(location).exists()):
        remedy = f"add the name of its App, as in {'.'.join(Path(module).parts)}:app"
        raise InvalidInput(f"{location} is a Python module", remedy=remedy)
    if re.fullmatch(r"[\w./]+:\w+", location) and not Path(location).exists():
        return [_imported_layer(location)]
    return recipe_reading.read_layers(location, stdin)


def _complete(
    layers: Sequence[Layer], outside: Outside, applied: FindApplied | None, *, warns: bool
) -> Recipe:
    """Return the recipe of the layers of one network, with what the code of its `App` tells."""
    declared = next((layer for layer in layers if isinstance(layer, _AppLayer)), None)
    if not (declared and (app := declared.app)):
        return recipe_reading.complete(layers, outside, applied=applied, warns=warns)

    try:
        loaded = recipe_reading.complete(layers, outside, applied=applied, warns=warns)
    except RecipeError as error:
        # Files that have plugs change the numbers of plugs.
        is_renumbered = sum(child(layer.document, "plugs") is not None for layer in layers) > 1
        problems = tuple(
            problem
            if problem.line or (is_renumbered and problem.path.startswith("plugs"))
            else with_position(app, problem, declared.plugs)
            for problem in error.problems
        )
        raise RecipeError(problems, source=error.source) from None

    if not warns:
        return loaded

    with _importing_from(Path.cwd(), Path.cwd() / "src"):  # annotations may import
        check_paths(app)
        warnings = (*loaded.warnings, *type_warnings(app))
        return replace(loaded, warnings=warnings, parameters=parameters_of(app))


def _with_missing_variables(
    recipe: Recipe, layers: Sequence[Layer], environ: Mapping[str, str]
) -> Recipe:
    """Return a recipe with the variables that its `App` or class reads, and that tasks lack."""
    declared = next((layer for layer in layers if isinstance(layer, _AppLayer)), None)
    if not (declared and getattr(sys.modules.get(declared.module), "__file__", None)):
        return recipe

    home, module = import_location(declared.module, declared.source)
    modules = [module]
    if app := declared.app:
        modules += [*app.include, *(task.__module__ for task in app.tasks.values())]

    folder = Path(home).absolute()
    importable = [name for name in dict.fromkeys(modules) if name != "__main__"]
    imported = missing_variables.Modules(importable, folder, project_around(folder), environ)
    missing = missing_variables.of_modules(recipe.spec, imported)
    return replace(recipe, missing_variables=(*recipe.missing_variables, *missing))


def _discovery(
    control: Control | None, applied: FindApplied | None, *, is_private: bool, warns: bool
) -> Discovery:
    def hosts_of(network: str) -> application_hosts.Hosts:
        return application_hosts.read(control, network) if control else application_hosts.Hosts()

    return Discovery(
        usable_cores(),
        hosts_of=hosts_of,
        network_of=partial(application_networks.choose, control) if control else None,
        is_private=is_private,
        applied=applied,
        warns=warns,
    )


def _application(
    framework: str, target: str, discovery: Discovery, files: Sequence[Layer], outside: Outside
) -> Recipe:
    """Return the recipe of a Celery or Django application, which `files` refine."""
    project = project_around(Path.cwd())
    inner = Path.cwd().relative_to(project).as_posix()
    source = {
        "project": str(project),
        **({} if inner == "." else {"path": inner}),
        framework: target,
    }
    values = {"network": framework, "source": source}
    upload_workspace(values, project)

    base = recipe_reading.layer_of(_with_both(values), f"--{framework} {target}", project)
    discovered = recipe_reading.from_layers([base, *files], outside, discovery.find)

    network = original_of(discovery.network.name)
    for file in files:
        if (name := file.name(outside)) not in ("", network, discovery.network.name):
            raise InvalidInput(
                f"{file.source} is for network {name}, but the application uses {network}",
                remedy="remove `network` from the file",
            )

    named = replace(discovered, spec=replace(discovered.spec, name=discovery.network.name))
    return recipe_reading.with_findings(named, discovery)


def load(location: str, *, warns: bool = True) -> Recipe:
    """Return the recipe of `module:app` or `module:Class`.

    The module is searched in the current directory first.

    Raises:
        InvalidInput: there is no such object, its module cannot be imported, or it has no
            decorators.
        RecipeError: its declarations are invalid.
    """
    return _complete(
        [_imported_layer(location)], recipe_reading.outside_with({}), None, warns=warns
    )


def _imported_layer(location: str) -> Layer:
    module_name, colon, name = location.partition(":")
    if not (module_name and colon and name):
        remedy = "write module:app or module:Class"
        raise InvalidInput(f'"{location}" does not name a class or an App', remedy=remedy)

    with _importing_from(Path.cwd(), Path.cwd() / "src"), sending.installed(sending.Refusing()):
        module = _import_module(module_name.removesuffix(".py").replace("/", "."))
        declared = getattr(module, name, None)
        if isinstance(declared, App | type):
            return _declared_layer(declared)

    if any(kind.__module__ == "celery.app.base" for kind in type(declared).__mro__):
        raise InvalidInput(
            f"{location} is a Celery application",
            remedy=f"write --celery {location}; `run` and `try` need a recipe with "
            f'`source: {{project: ., celery: "{location}"}}`',
        )

    apps = [key for key, value in vars(module).items() if isinstance(value, App)]
    classes = [key for key, value in vars(module).items() if isinstance(value, type)]
    near = nearest(name, apps + classes) or next(iter(apps), "")
    hint = f' (did you mean "{near}"?)' if near else ""
    raise InvalidInput(f'module {module_name} has no App or class "{name}"{hint}')


def recipe(declared: App | type, *, warns: bool = True) -> Recipe:
    """Return the recipe of an app or a decorated class.

    Raises:
        InvalidInput: the class has no decorators, or a module of the app cannot be imported.
        RecipeError: its declarations are invalid.
    """
    return read(declared, warns=warns)[0]


def _declared_layer(declared: App | type) -> Layer:
    if not isinstance(declared, App):
        source = f"{declared.__module__}:{declared.__qualname__}"
        layer = recipe_reading.layer_of(recipe_of(declared), source)
        return _AppLayer(**vars(layer), module=declared.__module__)
    _prepare_import(declared)
    for name in declared.include:
        _import_module(name)
    project = project_of(declared)
    values = recipe_of_app(declared, str(project))
    for processor in values["processors"].values():
        upload_workspace(processor, project)
    layer = recipe_reading.layer_of(values, import_name_of_app(declared), project)
    return _AppLayer(
        **vars(layer), module=declared.module, app=declared, plugs=len(values["plugs"])
    )


def project_of(app: App) -> Path:
    """Return the root of an app's project.

    That is the nearest folder with a mark such as pyproject.toml, else the import root.
    """
    return project_around(Path(home_of(app)[0]).absolute())


def project_around(root: Path) -> Path:
    """Return the nearest folder with the mark of a project, from `root` upwards; else `root`."""
    # A repository of dotfiles must not make the home directory a project.
    above = (folder for folder in root.parents if not Path.home().is_relative_to(folder))
    marked = (f for f in (root, *above) if any((f / mark).exists() for mark in _PROJECT_MARKS))
    return next(marked, root)


@contextmanager
def _importing_from(*folders: Path) -> Iterator[None]:
    sys.path[:0] = added = [str(folder) for folder in folders]
    try:
        yield
    finally:
        for folder in added:
            if folder in sys.path:
                sys.path.remove(folder)


def _prepare_import(app: App) -> None:
    try:
        app.hooks.prepare_import(lambda coroutine: import_module("asyncio").run(coroutine))
    except (Exception, SystemExit) as error:
        message = (
            f"a before_import hook of {import_name_of_app(app)} failed: {_format_error(error)}"
        )
        raise InvalidInput(message) from error
    try:
        django.set_up()
    except (Exception, SystemExit) as error:
        raise InvalidInput(f"cannot set Django up: {_format_error(error)}") from error


def _import_module(name: str) -> ModuleType:
    try:
        return django.with_models(lambda: import_module(name))
    except (Exception, SystemExit) as error:
        raise InvalidInput(
            f"cannot import {name}: {_format_error(error)}", remedy=_remedy(name, error)
        ) from error


def _format_error(error: BaseException) -> str:
    """Return an exception with the last line of the user's code that led to it."""
    frames = traceback.extract_tb(error.__traceback__)
    files = [(Path(frame.filename), frame.lineno) for frame in frames]
    if isinstance(error, SyntaxError):
        files.append((Path(error.filename or ""), error.lineno))
    locations = [
        f" ({file.relative_to(Path.cwd())}:{line})"
        for file, line in files
        if file.is_relative_to(Path.cwd()) and "site-packages" not in file.parts
    ]
    return traceback.format_exception_only(error)[-1].strip() + "".join(locations[-1:])


def _remedy(name: str, error: BaseException) -> str:
    if not isinstance(error, ModuleNotFoundError):
        return ""
    if f"{name}.".startswith(f"{error.name}."):
        return f"run this where `python -c 'import {name}'` finds it"
    return "install flowctl in the environment of the project, and run it from there"


def _with_both(values: dict[str, Any]) -> dict[str, Any]:
    """Return a recipe with two applications if its source is `--celery APP --django SETTINGS`."""
    folder = dict(values["source"])
    celery, _, settings = folder.pop("celery", "").partition(" --django ")
    if not settings:
        return values
    processors = {
        "django": {"source": {**folder, "django": settings}},
        "celery": {"source": {**folder, "celery": celery}},  # the last one names the network
    }
    return {"network": values["network"], "processors": processors}
