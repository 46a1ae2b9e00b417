"""The check of an earlier release runs its tests, and not those of today, against the new code."""

import fnmatch
import json
from pathlib import Path

import pytest

from tests.compatibility import differences, moved_modules, tree
from tests.compatibility.differences import Difference, Edit
from tests.released.table import RELEASES
from tests.support import previous_release
from tests.support.projects import write
from tests.surface.listing import released_names

PROJECT = '[project]\nversion = "{0}"\n[tool.pytest.ini_options]\nmarkers = ["{0}"]\n[tool.ruff]\n'
TEST = """\
from flowctl import Flow, clock
from flowctl.clock import now
from flowctl.clockwork import tick
"""


@pytest.fixture
def repository(tmp_path):
    """A release as its last commit, with later changes."""
    folder = tmp_path / "repository"
    released = {"tests/test_a.py": TEST, "docs/a.md": "old", "flowctl/clock.py": "now = 1\n"}
    released |= {"README.md": "old", "recipes/a.yaml": "old"}
    write(folder, released | {"flowctl/a.py": "old", "pyproject.toml": PROJECT.format("old")})
    tree.git(folder, "init", "--quiet")
    tree.git(folder, "add", ".")
    tree.git(folder, "-c", "user.name=Test", "-c", "user.email=t@example.org", "commit", "-m", "1")

    changed = dict.fromkeys(
        ["tests/test_b.py", "docs/a.md", "flowctl/a.py", "flowctl/base/b.py"], "new"
    )
    write(folder, changed | {"pyproject.toml": PROJECT.format("new")})
    tree.git(folder, "mv", "flowctl/clock.py", "flowctl/base/time.py")
    return folder


def test_the_tree_has_the_new_code_and_the_old_tests(repository, tmp_path):
    folder = tmp_path / "tree"
    tree.assemble(folder, repository, "HEAD")

    files = {name: (folder / name).read_text() for name in tree.git(folder, "ls-files").split()}
    assert files == {
        "README.md": "old",
        "docs/a.md": "old",
        "recipes/a.yaml": "old",
        "tests/test_a.py": TEST,
        "flowctl/a.py": "new",
        "flowctl/base/b.py": "new",
        "flowctl/base/time.py": "now = 1\n",
        "pyproject.toml": PROJECT.format("old").replace("old", "new", 1),
    }


def test_imports_follow_a_moved_module(repository):
    moved_modules.follow(repository / "tests", moved_modules.since(repository, "HEAD"))

    assert (repository / "tests/test_a.py").read_text().splitlines() == [
        "from flowctl import Flow as Flow",
        "from flowctl.base import time as clock",
        "from flowctl.base.time import now",
        "from flowctl.clockwork import tick",
    ]


def test_a_difference_must_find_its_text(tmp_path):
    write(tmp_path, {"a.py": "assert code == 1", "b.py": "assert code == 1"})
    listed = [Difference("corrected", "why", [Edit("a.py", "1", "2")], ["c.py", "d.py::test_x"])]

    assert differences.apply(tmp_path, listed) == ["--ignore=c.py", "--deselect=d.py::test_x"]
    assert (tmp_path / "a.py").read_text() == "assert code == 2"
    assert (tmp_path / "b.py").read_text() == "assert code == 1"

    with pytest.raises(AssertionError, match="lacks '1'"):
        differences.apply(tmp_path, listed)


def test_removed_names_leave_the_list_of_the_release(tmp_path):
    file = "tests/surface/released.json"
    write(tmp_path, {file: json.dumps({"options": ["ls --old", "ls --new"]})})
    listed = [Difference("internal", "why", removes=["* --old"])]

    differences.apply(tmp_path, listed)
    assert json.loads((tmp_path / file).read_text()) == {"options": ["ls --new"]}

    with pytest.raises(AssertionError, match="lacks"):
        differences.apply(tmp_path, listed)


CHANGELOG = """# Changelog
## 2.0.0
### What you must do
- Use `new` instead of `old`.
### New
- A feature.
## 1.0.0
### What you must do
- Migrate.
"""


@pytest.mark.parametrize("step", ["", "Use `other`", "A feature.", "Migrate."])
def test_a_break_needs_a_step_of_its_release_in_the_changelog(step):
    accepted = [Difference("break", "renamed", step="Use `new`"), Difference("display", "a word")]
    differences.check_steps(accepted, CHANGELOG, "2.0.0")

    with pytest.raises(ValueError, match="lacks the step for: removed"):
        differences.check_steps([Difference("break", "removed", step=step)], CHANGELOG, "2.0.0")


def test_each_listed_difference_has_a_reason_and_an_effect():
    for item in differences.of_previous_release():
        assert item.reason
        assert item.edits or item.omits or item.removes, item.reason


def test_only_the_differences_from_the_previous_release_are_listed():
    listed = {file.stem for file in Path(__file__).parent.glob("*.toml")}
    assert listed <= {RELEASES[-1].version}


@pytest.mark.slow("releases")
def test_each_name_that_has_left_the_list_is_an_accepted_difference():
    released = json.loads(previous_release.read("tests/surface/released.json"))
    present = released_names()
    removed = {name for part, names in released.items() for name in {*names} - {*present[part]}}

    patterns = [pattern for item in differences.of_previous_release() for pattern in item.removes]
    accepted = {name for pattern in patterns for name in fnmatch.filter(removed, pattern)}
    assert removed == accepted
