"""What tests need of the machine: skipped where it is missing; in CI that is a failure."""

from __future__ import annotations

import os

import pytest

WITH_DJANGO_TASKS = (
    "flowctl.django",
    "django.api",
    "django.backend",
    "django.results",
    "django_tasks.project",
)
"""The ends of the modules that cannot be imported here: they need Django 6, or the backport of its tasks."""


def need(present: bool, what: str) -> None:
    """Skip where a program is missing; in CI that is a failure."""
    if not present and os.environ.get("CI"):
        pytest.fail(f"{what} is not installed, and CI must run these tests")
    if not present:
        pytest.skip(f"{what} is not installed")
