"""A home for each test: a network `shop` of three processors in a chain."""

import gc
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from textual.css.model import RuleSet
from textual.css.stylesheet import Stylesheet

from tests.support import screen


@pytest.fixture(scope="session", autouse=True)
def _styles_parsed_once() -> Iterator[None]:
    """Let all cockpits of this process share the rules of a style sheet: parsing takes a sixth of the tests' time."""
    known: dict[Any, list[RuleSet]] = {}
    parse = Stylesheet._parse_rules

    def parse_once(self: Stylesheet, css: str, *place: Any, **more: Any) -> list[RuleSet]:
        key = (css, place, *sorted(more.items()), *self._variables.items())
        if key not in known:
            known[key] = parse(self, css, *place, **more)
        return known[key]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Stylesheet, "_parse_rules", parse_once)
        yield


@pytest.fixture(autouse=True)
def _leaks_found() -> Iterator[None]:
    """Collect garbage after each test: a connection that it left open fails this test, not a later one."""
    gc.freeze()  # only what the test makes is looked at
    yield
    gc.collect()


@pytest.fixture
def home(tmp_path: Path) -> Iterator[screen.Home]:
    """A state and a broker with the network `shop`."""
    with screen.home(tmp_path / "home") as made:
        made.apply(screen.shop())
        yield made
