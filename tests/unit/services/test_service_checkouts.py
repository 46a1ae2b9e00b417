"""The commit of a recipe's files, in the checkouts that people and CI jobs have."""

import json
import shutil
from pathlib import Path

import pytest

from flowctl.model.networks.commit import Checkout
from flowctl.services.networks import recipe_reading
from flowctl.services.networks.checkouts import with_checkout
from tests.support.command import Command
from tests.support.repositories import Repository

RECIPE = """network: shop
processors:
  price:
    source: {project: ., module: tasks, exclude: [notes.txt, "!built.py"]}
    sockets: {do: do}
"""


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    """A repository with the project in its folder `app`."""
    project = tmp_path / "repository" / "app"
    project.mkdir(parents=True)
    (project / "shop.yaml").write_text(RECIPE)
    (project / "tasks.py").write_text("def do(x): return x\n")
    (project / ".gitignore").write_text("*.log\nbuilt.py\n")
    (project.parent / "README.md").write_text("shop\n")
    return Repository(project.parent)


def read(root: Path) -> recipe_reading.Recipe:
    return with_checkout(recipe_reading.read(str(root / "app" / "shop.yaml"))[0])


def checkout_of(root: Path) -> Checkout:
    checkout = read(root).checkout
    assert checkout
    return checkout


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "is_dirty"),
    [
        ("app/tasks.py", True),
        ("app/new.py", True),
        ("app/built.py", True),
        ("app/run.log", False),
        ("app/notes.txt", False),
        ("app/__pycache__/tasks.pyc", False),
        ("README.md", False),
    ],
)
def test_only_files_of_the_app_count(repository: Repository, file: str, is_dirty: bool) -> None:
    (repository.folder / file).parent.mkdir(exist_ok=True)
    (repository.folder / file).write_text("def do(x): return 0\n")
    checkout = checkout_of(repository.folder)
    assert (checkout.commit, checkout.is_dirty) == (repository.first, is_dirty)


def test_a_shallow_detached_clone_knows_its_parent(repository: Repository, tmp_path: Path) -> None:
    older = checkout_of(repository.folder)
    commit = repository.commit()
    repository.git("clone", "-q", "--depth=1", repository.url, str(tmp_path / "clone"))
    repository.git("-C", str(tmp_path / "clone"), "checkout", "-q", "--detach")
    newer = checkout_of(tmp_path / "clone")
    assert (newer.commit, newer.is_dirty, newer.ancestors) == (commit, False, (older.short_id,))
    assert (older.is_older_than(newer), newer.is_older_than(older)) == (True, False)


def test_branches_diverge(repository: Repository) -> None:
    first = checkout_of(repository.folder)
    repository.commit(one="")
    one = checkout_of(repository.folder)
    repository.git("checkout", "-q", repository.first)
    repository.commit(other="")
    assert one.diverges_from(checkout_of(repository.folder))
    assert not one.diverges_from(first)


def test_a_folder_without_commits_has_none_and_no_warning(repository: Repository) -> None:
    repository.git("update-ref", "-d", "HEAD")
    assert (read(repository.folder).checkout, read(repository.folder).warnings) == (None, ())
    shutil.rmtree(repository.folder / ".git")
    assert (read(repository.folder).checkout, read(repository.folder).warnings) == (None, ())


@pytest.mark.parametrize(
    ("variable", "reason"),
    [("PATH", "git is not installed"), ("GIT_TEST_ASSUME_DIFFERENT_OWNER", "safe.directory")],
)
def test_without_git_the_ci_job_names_the_commit(
    repository: Repository, monkeypatch: pytest.MonkeyPatch, variable: str, reason: str
) -> None:
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    monkeypatch.setenv(variable, "1")
    recipe = read(repository.folder)
    assert (recipe.checkout, reason in recipe.warnings[0]) == (None, True)
    monkeypatch.setenv("GITHUB_WORKSPACE", str(repository.folder))
    monkeypatch.setenv("GITHUB_SHA", "a" * 40)
    assert checkout_of(repository.folder) == Checkout(commit="a" * 40)
    monkeypatch.setenv("CI_PROJECT_DIR", str(repository.folder))
    monkeypatch.setenv("CI_COMMIT_SHA", "b" * 40)
    monkeypatch.setenv("CI_COMMIT_TIMESTAMP", "2030-01-31T16:47:55+01:00")
    assert str(checkout_of(repository.folder).at) == "2030-01-31 15:47:55+00:00"
    assert read(repository.folder).warnings == ()


@pytest.mark.slow
def test_commits_pass_through_apply_saved_plans_and_backups(
    repository: Repository, tmp_path: Path
) -> None:
    flowctl, recovered = Command(tmp_path / "home"), Command(tmp_path / "recovered")
    recipe, saved = str(repository.folder / "app" / "shop.yaml"), str(tmp_path / "shop.plan")
    newer = repository.commit(**{"app/tasks": "def do(x): return 2\n"})
    flowctl.ok("plan", recipe, "--out", saved)
    flowctl.ok("apply", "--plan", saved)
    repository.git("checkout", "-q", repository.first)
    assert flowctl("plan", recipe, "--strict").code == 15
    flowctl.ok("plan", recipe, "--strict", "--allow-older")
    refused = flowctl("apply", recipe, "-y")
    assert (refused.code, "--allow-older" in refused.err) == (5, True)
    flowctl.ok("apply", recipe, "--allow-older")
    flowctl.ok("backup", str(tmp_path / "shop.backup"))
    recovered.ok("recover", str(tmp_path / "shop.backup"), "-y")
    items = json.loads(recovered.ok("versions", "shop", "-o", "json").out)["items"]
    expected = [(repository.first, False), (newer, False)]
    assert [(item["commit"], item["dirty"]) for item in items] == expected
