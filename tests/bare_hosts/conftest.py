"""Each file of these tests has hosts of its own."""

from __future__ import annotations

import faulthandler
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.bare_hosts.administrator import Administrator
from tests.bare_hosts.machines import Site

TEST_LIMIT = 2700
"""Seconds after which a test counts as hanging.

On two slow cores, three members take 8 minutes to install, and a test that replaces one takes 15 more.
"""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.path.parent == Path(__file__).parent:
            item.add_marker(pytest.mark.timeout(TEST_LIMIT), append=False)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    """Keep `faulthandler_timeout` of pyproject.toml from ending a test before its limit."""
    faulthandler.cancel_dump_traceback_later()


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with closing(Site()) as made:
        yield made


@pytest.fixture(scope="module")
def admin(site: Site) -> Administrator:
    return Administrator(site)
