"""An empty listing of what does not exist is no answer."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base.config.settings import LINE
from flowctl.errors import NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.output.presenters import empty_listing
from flowctl.output.presenters.selection import Selection
from flowctl.services.control import Control
from flowctl.services.object_names import refuse_unknown
from tests.support import screen


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with screen.home(tmp_path / "home") as made:
        made.apply(screen.shop())
        yield made.control


def test_existing_object_may_have_an_empty_listing(control: Control) -> None:
    empty_listing.check(control, "worker", Selection(processor="parse"))


@pytest.mark.parametrize(
    "which",
    [
        Selection(processor="none"),
        Selection(agent="none"),
        Selection(calls=CallFilter(socket="parse.none")),
        Selection(calls=CallFilter(run_id="none")),
    ],
)
def test_missing_object_is_reported(control: Control, which: Selection) -> None:
    with pytest.raises(NotFound, match="none"):
        empty_listing.check(control, "call", which)


@pytest.mark.parametrize(("place", "is_reported"), [(LINE, True), ("context lab", False)])
def test_network_existence_check_depends_on_where_it_was_selected(
    control: Control, place: str, is_reported: bool
) -> None:
    settings = replace(control.settings, network="none", origin={"network": place})
    elsewhere = replace(control, settings=settings)
    if is_reported:
        with pytest.raises(NotFound, match="none"):
            refuse_unknown(elsewhere)
    else:
        refuse_unknown(elsewhere)
