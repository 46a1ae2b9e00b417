"""Settings that name a place outside of a project by its way from there."""

from __future__ import annotations

import sys
from pathlib import Path
from types import ModuleType

import pytest

from flowctl.portable.applications.path_settings import path_settings, relative_settings
from flowctl.services.sources.copy_differences import CopyDifferences
from flowctl.services.sources.probes import Description, Report
from tests.projects import write

HEAD = "import os, sys\nfrom pathlib import Path\nBASE = Path(__file__).resolve().parent\n"


@pytest.mark.parametrize(
    ("value", "is_relative"),
    [
        ('BASE.parent / "media"', True),
        ("BASE.parent", True),
        ('os.path.join(BASE.parent.parent, "var", "media")', True),
        ('f"{BASE.parent}/media"', True),
        ('str(BASE.parent) + "/media"', True),
        ('(BASE / "../media").resolve()', True),
        ('"../media"', True),
        ('"ABOVE/media"', False),
        ('Path("ABOVE") / "media"', False),
        ('"/media"', False),
        ('Path.home() / "media"', False),
        ("os.path.dirname(os.__file__)", False),
    ],
)
def test_a_path_beside_the_project_moves_unless_it_is_written_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, value: str, is_relative: bool
) -> None:
    code = f"{HEAD}OUTPUT_ROOT = {value.replace('ABOVE', str(tmp_path))}\n"
    monkeypatch.chdir(write(tmp_path / "project", {"shop_settings.py": code}))
    monkeypatch.setenv("HOME", str(tmp_path))
    module = ModuleType("shop_settings")
    module.__file__ = str(Path.cwd() / "shop_settings.py")
    exec(code, vars(module))
    monkeypatch.setitem(sys.modules, "shop_settings", module)
    assert ("OUTPUT_ROOT" in relative_settings(path_settings(()), ())) == is_relative


def test_the_plan_names_it_by_its_way_from_the_project() -> None:
    report = Report(
        description=Description(network="shop", default="celery", processors={}),
        path_settings={"MEDIA_ROOT": "/srv/media", "LOG_DIR": "/srv/logs"},
        relative_settings=["MEDIA_ROOT"],
    )
    assert CopyDifferences(Path("/srv/shop"), report, ()).path_settings() == [
        "MEDIA_ROOT (../media)"
    ]
