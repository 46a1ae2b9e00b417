"""Imports the modules of an `App` or a decorated class, so that `discovery.py` can watch that."""

from __future__ import annotations

import sys
from functools import partial
from importlib import import_module
from typing import Any

from flowctl.portable.django import loading as django
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.app import App


def describe(target: str) -> dict[str, Any]:
    """Import modules, given with commas between them; the first one has the app."""
    sending.install(sending.Refusing())
    first, *others = target.split(",")
    django.with_models(partial(import_module, first))

    for app in [value for value in vars(sys.modules[first]).values() if isinstance(value, App)]:
        app.hooks.prepare_import(lambda coroutine: import_module("asyncio").run(coroutine))
    django.set_up()

    for name in others:
        django.with_models(partial(import_module, name))
    return {}
