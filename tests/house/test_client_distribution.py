"""flowctl-client has the files of flowctl-cluster, and all packages that its parts import."""

import tomllib
from typing import Any

import pytest

import flowctl
from tests.house.used_imports import ROOT, find_imports, modules_in

FOLDERS = ("client", "celery", "portable/tasks", "portable/django", "state", "broker")
"""What the client offers; the store and the broker because their methods are not followed."""
MODULES = ("flowctl", "flowctl.django", "flowctl.kombu_plugin", "flowctl.pytest_plugin")
LOCAL_RUNS = "flowctl.client.local"
"""The modules with this prefix serve `LocalFlow` and `Flow.run_local`, which require flowctl-cluster."""
ENDS = (
    "flowctl.client.local_flow:LocalFlow",  # its constructor requires flowctl-cluster
    "flowctl.recipe.load.embedding:expand_networks",  # only for changes of recipes
    "flowctl.recipe.load.typed_contracts:first_violation",  # works without its library
    "flowctl.services.values.buckets:",  # the extra s3
    "flowctl.services.values.buckets:open_bucket",
    "flowctl.state.disk_space:DiskSpace",  # only for commands and the scheduler
)
INSTALLED = {"cronsim", "msgspec", "peewee", "pika", "psycopg2"}
OF_APPLICATION = {"annotationlib", "asgiref", "celery", "django", "kombu", "pytest"}
"""Packages that are imported only where the application has them; Python 3.14 has the first."""


def settings(folder: str) -> dict[str, Any]:
    return tomllib.loads((ROOT / folder / "pyproject.toml").read_text())


def test_the_client_is_built_like_the_whole_with_six_of_its_packages() -> None:
    whole, client = settings("."), settings(".ci/client")
    del whole["tool"]["setuptools"]["data-files"]
    assert client["tool"]["setuptools"] == whole["tool"]["setuptools"]
    assert client["build-system"]["requires"] == whole["build-system"]["requires"]
    whole, client = whole["project"], client["project"]
    for key in ("entry-points", "requires-python", "license"):
        assert client[key] == whole[key]
    assert client["scripts"].items() <= whole["scripts"].items()
    extras = whole["optional-dependencies"]
    required = {*client["dependencies"], *client["optional-dependencies"]["s3"]}
    assert required <= {*whole["dependencies"], *extras["postgres"], *extras["s3"]}
    assert len(client["dependencies"]) <= 6
    assert all(any(line.startswith(name) for line in client["dependencies"]) for name in INSTALLED)


@pytest.mark.parametrize("folder", [".", ".ci/client"])
def test_a_build_finds_the_version_without_parsing_code(folder: str) -> None:
    """Otherwise pip on an older Python reports a SyntaxError instead of the required Python."""
    assert settings(folder)["project"]["version"] == flowctl.__version__


def test_the_extras_of_the_client_add_the_packages_of_the_whole() -> None:
    whole, client = settings(".")["project"], settings(".ci/client")["project"]
    extras = client["optional-dependencies"]

    assert {*extras["cluster"]} == {*whole["dependencies"]} - {*client["dependencies"]}
    for name in extras.keys() - {"cluster", "s3"}:
        assert extras[name] == whole["optional-dependencies"][name]


def test_the_client_is_built_without_symbolic_links() -> None:
    assert not [file for file in (ROOT / ".ci/client").iterdir() if file.is_symlink()]


@pytest.mark.slow
def test_the_parts_of_the_client_import_only_its_packages() -> None:
    modules = modules_in(*(f"flowctl/{folder}" for folder in FOLDERS))
    offered = [*MODULES, *(name for name in modules if not name.startswith(LOCAL_RUNS))]
    paths = find_imports(offered, guard="require_cluster", ends=ENDS)
    assert paths.keys() >= INSTALLED
    missing = paths.keys() - INSTALLED - OF_APPLICATION
    assert not missing, "\n".join(f"{name}: {paths[name]}" for name in missing)


@pytest.mark.slow
def test_the_check_finds_the_packages_of_a_part_that_the_client_refuses() -> None:
    assert "yaml" in find_imports(["flowctl.client.local"], guard="require_cluster")
