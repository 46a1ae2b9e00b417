"""Homes in which the command line is run, with and without daemons."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import Cluster
from tests.support.cluster_fixtures import start_cluster
from tests.support.command import Command


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    """A running cluster on the embedded back end; a module that needs options overrides it."""
    return start_cluster(request)


@pytest.fixture(scope="module")
def shop(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Command]:
    """A home with the `RECIPE` of the test's module applied; tests must leave it as it is."""
    command = Command(tmp_path_factory.mktemp("shop"))
    command.ok("apply", "-", stdin=request.module.RECIPE)
    yield command
    command.close()


@pytest.fixture
def fresh(tmp_path: Path) -> Iterator[Command]:
    """A home of the test's own."""
    command = Command(tmp_path / "home")
    yield command
    command.close()
