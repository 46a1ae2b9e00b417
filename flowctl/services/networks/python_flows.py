"""Reads recipes from Python: an `App`, decorated classes, or a Celery or Django application."""

from __future__ import annotations

import re
import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from flowctl.authoring import recipe_of
from flowctl.authoring.apps import home_of, place_of_app, recipe_of_app
from flowctl.authoring.parameters import parameters_of
from flowctl.authoring.positions import with_position
from flowctl.authoring.type_checks import type_warnings
from flowctl.errors import InvalidInput, RecipeError
from flowctl.model.networks.naming import nearest
from flowctl.portable.django import loading as django
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.app import App
from flowctl.services.control import Control
from flowctl.services.daemons.host_limits import usable_cores
from flowctl.services.networks import recipes
from flowctl.services.networks.recipes import FindApplied, Recipe
from flowctl.services.sources.workspaces import upload_workspace

if TYPE_CHECKING:
    from flowctl.services.sources.applications import Discovery

_PROJECT_MARKS = ("pyproject.toml", "requirements.txt", ".git")


def place_of(place: str, *, celery: str | Sequence[str] = "", django: str = "") -> str:
    """Return what `read` takes for a place, or for one or both applications; empty for none.

    >>> place_of("", celery="proj.celery:app")
    '--celery proj.celery:app'

    Raises:
        InvalidInput: a place and an application are given.
    """
    celery = celery if isinstance(celery, str) else "\n".join(celery)
    options = filter(None, (celery and f"--celery {celery}", django and f"--django {django}"))
    given = [*filter(None, (place, " ".join(options)))]
    if given[1:]:
        raise InvalidInput(f"which recipe: {' or '.join(given)}?", remedy="name one")
    return "".join(given)


def read(
    place: str,
    *,
    stdin: bytes = b"",
    is_private: bool = False,
    control: Control | None = None,
    applied: FindApplied | None = None,
    warns: bool = True,
) -> list[Recipe]:
    """Return the recipes that a user names.

    `place` is `module:app`, `--celery APP`, or what `recipes.read` takes.

    The hosts of `control` decide whether an application is uploaded; without it, it runs in its
    directory. `applied` is for callers that have no `control`. For `warns`, see `recipes.plan`.
    """
    if control:
        applied = partial(recipes.find_applied, control)
    if named := re.fullmatch(r"--(celery|django) (.*)", place, re.DOTALL):
        discovery = _discovery(control, applied, is_private=is_private, warns=warns)
        return [_application(named[1], named[2], discovery)]
    module = place.removesuffix(".py")
    if Path(f"{module}.py").is_file() and (module != place or not Path(place).exists()):
        remedy = f"add the name of its App, as in {module.replace('/', '.')}:app"
        raise InvalidInput(f"{place} is a Python module", remedy=remedy)
    if re.fullmatch(r"[\w./]+:\w+", place) and not Path(place).exists():
        return [load(place, warns=warns)]
    return recipes.read(place, stdin=stdin, applied=applied, warns=warns)


def _discovery(
    control: Control | None, applied: FindApplied | None, *, is_private: bool, warns: bool
) -> Discovery:
    from flowctl.services.sources import application_hosts, application_networks
    from flowctl.services.sources.applications import Discovery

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


def _application(framework: str, target: str, discovery: Discovery) -> Recipe:
    project = project_around(Path.cwd())
    inner = str(Path.cwd().relative_to(project))
    source = {
        "project": str(project),
        **({} if inner == "." else {"path": inner}),
        framework: target,
    }
    values = {"network": framework, "source": source}
    upload_workspace(values, project)
    discovered = recipes.from_values(
        _with_both(values), f"--{framework} {target}", project, discovery.find
    )
    named = replace(discovered, spec=replace(discovered.spec, name=discovery.network.name))
    return recipes.with_findings(named, discovery)


def load(place: str, *, warns: bool = True) -> Recipe:
    """Return the recipe of `module:app` or `module:Class`.

    The module is searched in the current directory first.

    Raises:
        InvalidInput: there is no such object, its module cannot be imported, or it has no
            decorators.
        RecipeError: its declarations are invalid.
    """
    module_name, colon, name = place.partition(":")
    if not (module_name and colon and name):
        remedy = "write module:app or module:Class"
        raise InvalidInput(f'"{place}" does not name a class or an App', remedy=remedy)
    with _importing_from(Path.cwd(), Path.cwd() / "src"), sending.installed(sending.Refusing()):
        module = _import_module(module_name.removesuffix(".py").replace("/", "."))
        declared = getattr(module, name, None)
        if isinstance(declared, App | type):
            return recipe(declared, warns=warns)
    if any(kind.__module__ == "celery.app.base" for kind in type(declared).__mro__):
        raise InvalidInput(f"{place} is a Celery application", remedy=f"write --celery {place}")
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
    if not isinstance(declared, App):
        source = f"{declared.__module__}:{declared.__qualname__}"
        return recipes.from_values(recipe_of(declared), source)
    _prepare_import(declared)
    for name in declared.include:
        _import_module(name)
    project = project_of(declared)
    values = recipe_of_app(declared, str(project))
    for processor in values["processors"].values():
        upload_workspace(processor, project)
    try:
        loaded = recipes.from_values(values, place_of_app(declared), project)
    except RecipeError as error:
        plugs = len(values["plugs"])
        problems = tuple(with_position(declared, problem, plugs) for problem in error.problems)
        raise RecipeError(problems, source=error.source) from None
    if not warns:
        return loaded
    warnings = (*loaded.warnings, *type_warnings(declared))
    return replace(loaded, warnings=warnings, parameters=parameters_of(declared))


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
        message = f"a before_import hook of {place_of_app(app)} failed: {_format_error(error)}"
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
    places = [
        f" ({file.relative_to(Path.cwd())}:{line})"
        for file, line in files
        if file.is_relative_to(Path.cwd()) and "site-packages" not in file.parts
    ]
    return traceback.format_exception_only(error)[-1].strip() + "".join(places[-1:])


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
