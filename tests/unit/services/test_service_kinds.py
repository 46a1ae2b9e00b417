"""Listings show what there is, whatever is newest."""

from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.ids import RunId
from flowctl.output.presenters import kinds
from flowctl.output.render.basics.kinds import KINDS
from flowctl.services.control import Control, open_control
from flowctl.services.runs import run_list
from tests.support.stores import NOON, apply, finished_commit, migrate, shop


def test_a_run_of_many_calls_does_not_hide_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_list, "SEARCHED_CALLS", 2000)
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    early = NOON - timedelta(hours=1)
    with open_control(settings, name="test") as control:
        migrate(control.store)
        apply(control.store, shop())
        control.store.traffic.recorder.commit(
            [
                finished_commit(name, run_id=RunId(name), received_at=early)
                for name in ("one", "two")
            ]
        )
        many = (finished_commit(f"c{number}", run_id=RunId("large")) for number in range(300))
        control.store.traffic.recorder.commit(list(many))
        found = kinds.page(control, "run").names
    assert (found[0], sorted(found[1:])) == ("large", ["one", "two"])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["no/such", "no/such/one", "/", "a/"])
@pytest.mark.parametrize("kind", KINDS)
def test_unknown_name_gives_a_user_facing_error(control: Control, kind: str, name: str) -> None:
    apply(control.store, shop())
    with pytest.raises((NotFound, InvalidInput)) as caught:
        kinds.sheet(control, kind, name)
    assert name.strip("/").rpartition("/")[2] in str(caught.value)
