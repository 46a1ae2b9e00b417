"""Each file of these tests has hosts of its own."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.bare_hosts.administrator import Administrator
from tests.bare_hosts.machines import Site


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with closing(Site()) as made:
        yield made


@pytest.fixture(scope="module")
def admin(site: Site) -> Administrator:
    return Administrator(site)
