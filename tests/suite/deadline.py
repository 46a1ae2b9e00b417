"""Lets a slow machine end in time: after the deadline, no further test starts.

The first test file depends on a seed, so the tests that remain differ from commit to commit.
`left_out.py` names them.
"""

from __future__ import annotations

import random
import time
from collections.abc import Generator

import pytest

from tests.suite.parts import LONGEST_PARTS, part_of

NO_TIME_LEFT = "no time was left for "


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--deadline", type=float, metavar="TIME", help="start no test after this Unix time"
    )
    parser.addoption(
        "--order-seed", metavar="TEXT", help="begin with a test file that this text selects"
    )


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> Generator[None]:
    """Move the files before a drawn one to the end. The files of the longest parts stay first."""
    yield
    seed = config.getoption("order_seed")
    longest = {item.path for item in items if part_of(item) in LONGEST_PARTS}
    files = list(dict.fromkeys(item.path for item in items if item.path not in longest))
    if seed and files:
        last_files = set(files[: random.Random(seed).randrange(len(files))])
        items.sort(key=lambda item: item.path in last_files)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    deadline = item.config.getoption("deadline")
    if deadline is not None and time.time() > deadline:
        pytest.skip(f"{NO_TIME_LEFT}{item.path.relative_to(item.config.rootpath)}")
