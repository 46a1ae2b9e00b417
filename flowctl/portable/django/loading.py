"""Sets Django up, once in a process, for code that names its settings in DJANGO_SETTINGS_MODULE."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from importlib import import_module
from typing import TypeVar

SETTINGS = "DJANGO_SETTINGS_MODULE"
T = TypeVar("T")


def is_set_up() -> bool:
    """Return whether Django has loaded its applications, or is loading them."""
    apps = getattr(sys.modules.get("django.apps"), "apps", None)
    return apps is not None and bool(apps.ready or apps.loading)


def set_up() -> None:
    """Set Django up if the variable is set and its packages exist.

    The variable may also be meant for other code, which has the packages.
    """
    package = os.environ.get(SETTINGS, "").partition(".")[0]
    if package and not is_set_up() and _exists("django") and _exists(package):
        import_module("django").setup()


def load(settings: str) -> None:
    """Set a project with `django.tasks` up, with this settings module.

    Raises:
        LookupError: its Django has no tasks.
    """
    os.environ[SETTINGS] = settings
    django = import_module("django")
    if django.VERSION < (6,) and not _exists("django_tasks"):
        raise LookupError(
            f"Django {django.__version__} has no django.tasks: use Django 6, "
            "or the package django-tasks"
        )
    if not is_set_up():
        django.setup()


def _exists(package: str) -> bool:
    from importlib.util import find_spec

    return package in sys.modules or find_spec(package) is not None


def with_models(load: Callable[[], T]) -> T:
    """Run an import; if it needs models, set Django up and repeat it.

    Django is not set up first, since the module may choose the settings, or call `django.setup`
    itself.
    """
    try:
        return load()
    except Exception as error:
        if type(error).__name__ != "AppRegistryNotReady" or is_set_up():
            raise
    import_module("django").setup()
    return load()
