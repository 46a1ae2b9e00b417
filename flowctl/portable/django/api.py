"""The names of `django.tasks`, or of its backport `django_tasks` if the project uses that."""

from __future__ import annotations

import sys
from importlib import import_module
from typing import Any

import django

_PACKAGE = (
    "django_tasks" if "django_tasks" in sys.modules or django.VERSION < (6,) else "django.tasks"
)

backends: Any = import_module(_PACKAGE).task_backends
base: Any = import_module(f"{_PACKAGE}.base")
signals: Any = import_module(f"{_PACKAGE}.signals")
exceptions: Any = import_module(f"{_PACKAGE}.exceptions")
BaseTaskBackend: Any = import_module(f"{_PACKAGE}.backends.base").BaseTaskBackend
normalize_json: Any = base.normalize_json
