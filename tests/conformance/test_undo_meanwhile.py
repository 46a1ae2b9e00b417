"""An undo keeps changes that are made between its check and its transaction, on both databases."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Conflict
from flowctl.model.states import Desired
from flowctl.services.cluster import processors
from flowctl.services.control import Control, open_control
from flowctl.services.networks import plan_rights, undo
from flowctl.state.store import Store
from tests.support import stores


@pytest.fixture
def control(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    """A control of a network whose processor `parse` was scaled from 1 to 2."""
    stores.apply(store, stores.shop())
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        person = opened.for_user("cli", "flowctl scale parse=2")
        processors.scale(person, "parse", "2")
        yield person


def test_another_object_is_not_reverted(control: Control, monkeypatch: pytest.MonkeyPatch) -> None:
    # `check_links` runs after the plan, and before the transaction.
    monkeypatch.setattr(
        plan_rights, "check_links", lambda *_: processors.request(control, "store", Desired.PAUSED)
    )
    undo.undo(control)
    assert processors.find(control, "parse").spec.concurrency == 1
    assert processors.find(control, "store").requested_status is Desired.PAUSED


def test_the_same_object_is_a_conflict(control: Control, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        plan_rights, "check_links", lambda *_: processors.scale(control, "parse", "5")
    )
    with pytest.raises(Conflict, match="processor parse changed since then"):
        undo.undo(control)
    assert processors.find(control, "parse").spec.concurrency == 5
