"""The project of docs/guides/django.md passes its tests, in a database whose connection can close."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.cluster import TIMEOUT
from tests.support.environments import added_packages
from tests.support.page_reader import save
from tests.support.pages import DOCS, FENCE
from tests.support.projects import write

PACKAGES = "django==5.1.5\nasgiref==3.8.1\nsqlparse==0.5.3\npytest-django==4.11.1"
SETTINGS = """
INSTALLED_APPS = ["orders"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "TEST": {"NAME": "test.db"}}}
"""


def test_documented_project_passes_its_test(tmp_path: Path) -> None:
    project = write(
        tmp_path / "project", {"config/settings.py": SETTINGS, "orders/__init__.py": ""}
    )
    for kind, text in FENCE.findall((DOCS / "guides" / "django.md").read_text()):
        if kind == "python":
            assert save(project, text), f"this block names no file:\n{text}"
    plugins = ("-p", "flowctl.pytest_plugin", "-p", "pytest_django.plugin")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, "--ds=config.settings", "--no-migrations"],
        cwd=project, timeout=TIMEOUT, text=True, capture_output=True,
        env=os.environ | added_packages(tmp_path / "packages", PACKAGES), check=False,
    )  # fmt: skip
    assert "4 passed" in done.stdout, done.stdout + done.stderr
