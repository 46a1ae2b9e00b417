"""Clusters that pytest stops at the end of the fixture or test that requested them.

These are functions of `request`, because a fixture has only one scope, and a module's fixture must
stop the cluster of one back end before it starts that of the next.
"""

from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import Cluster

BACKENDS = ("embedded", "servers")
"""SQLite with the embedded broker, and Postgres with RabbitMQ."""


def start_cluster(
    request: pytest.FixtureRequest, backend: str = "embedded", **options: Any
) -> Cluster:
    """Return a running cluster; the options are those of `prepare_cluster`."""
    return prepare_cluster(request, backend, is_migrated=True, **options).start()


def prepare_cluster(
    request: pytest.FixtureRequest,
    backend: str = "embedded",
    *,
    home: Path | None = None,
    kind: type[Cluster] = Cluster,
    is_migrated: bool = False,
    **options: Any,
) -> Cluster:
    """Return a cluster whose daemons have not started; further options are those of `Cluster`.

    With `is_migrated`, a Postgres database of a single test already has the tables of flowctl.
    The cluster stops after the code that follows a fixture's `yield`, and also if the fixture fails.
    """
    assert backend in BACKENDS, f"unknown back end {backend!r}"
    urls = _server_urls(request, is_migrated) if backend == "servers" else {}
    home = home or request.getfixturevalue("tmp_path_factory").mktemp("home")
    cluster = kind(home, **urls, **options)
    request.addfinalizer(cluster.stop)
    return cluster


def _server_urls(request: pytest.FixtureRequest, is_migrated: bool) -> dict[str, str]:
    """Return a database for the scope of the request, and the current virtual host."""
    database = "postgres_module_url"
    if request.scope == "function":
        database = "postgres_migrated_url" if is_migrated else "postgres_empty_url"
    return {
        "state": request.getfixturevalue(database),
        "broker": request.getfixturevalue("shared_rabbit").url,
    }
