"""The caches of uv and pip: where builds keep them, and that they hide no new version."""

import os
from datetime import timedelta
from pathlib import Path

import pytest

from agentd.environments import prune
from flowctl.services.control import Control
from tests.support.projects import write
from tests.unit.agentd.test_environments import Later
from tests.unit.package_index import Indexes
from tests.unit.services.test_service_project_tools import indexes, origins, project, pyproject
from tests.unit.services.test_service_projects import apply, built

__all__ = ["indexes", "project"]
pytestmark = pytest.mark.slow


@pytest.mark.parametrize("settings", ["", "[tool.uv]\npackage = false"], ids=["pip", "lock"])
def test_a_version_that_was_just_published_is_found(
    control: Control, project: Path, indexes: Indexes, settings: str
) -> None:
    os.utime(indexes.folder / "public/base/index.html", (0, 0))  # uv trusts an old page for long
    apply(control, write(project, {"pyproject.toml": pyproject("base==2.0", more=settings)}))
    assert origins(control) == {"base": "2.0 public"}

    indexes.add("public", "base", "2.1")
    apply(control, write(project, {"pyproject.toml": pyproject("base==2.1", more=settings)}))
    assert origins(control) == {"base": "2.1 public"}


@pytest.mark.parametrize("choice", ["none", "variable", "file"])
@pytest.mark.usefixtures("indexes")
def test_only_the_cache_of_flowctl_is_removed_and_environments_outlive_it(
    control: Control, project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, choice: str
) -> None:
    chosen = tmp_path / "chosen"
    monkeypatch.setenv("UV_LINK_MODE", "symlink")
    if choice == "variable":
        monkeypatch.setenv("UV_CACHE_DIR", str(chosen))
    elif choice == "file":
        write(tmp_path / "config", {"uv/uv.toml": f'cache-dir = "{chosen}"'})
    apply(control, write(project, {"pyproject.toml": pyproject("base==2.0")}))
    key = built(control).key
    downloads = control.settings.paths.cache / "downloads"
    assert any(downloads.rglob("base.py")) == (choice == "none")

    prune({key}, settings=control.settings, clock=Later(timedelta(days=8)))
    assert not any(downloads.rglob("base.py"))
    assert any(chosen.rglob("base.py")) == (choice != "none")
    assert not any((tmp_path / "tool-cache").rglob("base.py"))
    assert origins(control) == {"base": "2.0 public"}
