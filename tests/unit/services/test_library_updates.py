"""Processors made from an older version of a library entry are named in the overviews."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.features.monitoring.services import overview, status
from flowctl.services.cluster import processors
from flowctl.services.editing import library
from flowctl.services.networks import recipes
from tests.support.screen import Home, Screen, shop
from tests.support.screen import home as home_in


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    """A network with a copy of its first processor, inserted from the library."""
    with home_in(tmp_path / "home") as made:
        made.control = made.control.for_user("test")
        made.apply(shop(("parse", "store")))
        library.add(made.control, "parser", ["parse"])
        recipes.apply(made.control, library.plan_insert(made.control, "parser", "shop", "mine"))
        yield made


@pytest.mark.slow
def test_a_newer_version_is_announced_until_the_update(home: Home) -> None:
    control = home.control
    notice = "shop/mine was made from parser@1, version 2 exists; flowctl library update shop/mine"
    assert status.read(control).notes == ()
    processors.scale(control, "shop/parse", "5")
    library.add(control, "parser", ["parse"])
    assert status.read(control).notes == (notice,)
    (finding,) = (item for item in overview.read(control).findings if item.sentence == notice)
    assert (finding.kind, finding.name, finding.network, finding.is_failure) == (
        "processor", "mine", "shop", False,
    )  # fmt: skip

    async def play(screen: Screen) -> None:
        await screen.until_shows("shop/mine was made from parser@1, version 2 exists")

    home.play(play, size=(120, 40))
    recipes.apply(control, library.plan_update(control, "shop/mine"))
    assert status.read(control).notes == ()
