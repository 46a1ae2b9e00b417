"""Names are looked up again when something changed, and only then."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from flowctl.base.config.settings import load
from flowctl.client import session
from flowctl.client.session import ClientSession
from flowctl.errors import NotFound
from flowctl.model.networks.flow import Socket, Task
from flowctl.services.control import Control, open_control
from flowctl.services.networks import sockets
from flowctl.state.store import open_store
from tests.support.scheduler_fixtures import HandClock
from tests.support.stores import apply, processor, shop


@pytest.mark.slow
def test_a_socket_is_looked_up_again_only_after_a_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_NETWORK": "shop"})
    settings.paths.make()
    store = open_store(settings.state)
    store.migrate()
    apply(store, shop())
    monkeypatch.setattr(session, "FRESH", 0.0)
    looked: list[str] = []
    find = sockets.find

    def record_lookup(control: Control, name: str) -> Socket:
        looked.append(name)
        return find(control, name)

    monkeypatch.setattr(sockets, "find", record_lookup)
    opened = ClientSession(settings)
    opened.open()
    try:
        assert opened.socket("parse.rows").task is None
        store.flows.save_tasks("shop", "parse", [Task(name="rows", processor="parse", module="m")])
        found = [opened.socket("parse.rows") for _ in range(3)]
        assert found[0].task is not None
        assert looked == ["shop/parse.rows"] * 2
        apply(store, shop(processors=(processor("store", "save"),), plugs=()))
        with pytest.raises(NotFound):
            opened.socket("parse.rows")
        assert {socket.queue for socket in found} == {"shop.parse.rows"}
    finally:
        opened.close()
        store.close()


def test_one_check_of_the_revision_renews_all_sockets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_NETWORK": "shop"})
    settings.paths.make()
    clock = HandClock()
    checks = Mock(wraps=session.current_revision)
    monkeypatch.setattr(session, "current_revision", checks)

    with open_control(settings, clock=clock) as control:
        store = control.store
        store.migrate()
        apply(store, shop())
        store.flows.save_tasks("shop", "parse", [Task(name="rows", processor="parse", module="m")])
        opened = ClientSession(settings, control)
        opened.socket("parse.rows")
        opened.socket("store.save")
        assert checks.call_count == 1

        clock.pass_(session.FRESH)
        opened.socket("store.save")
        clock.pass_(session.FRESH / 2)
        opened.socket("parse.rows")
        assert checks.call_count == 2

        apply(store, shop(processors=(processor("store", "save"),), plugs=()))
        clock.pass_(session.FRESH / 2)
        with pytest.raises(NotFound):
            opened.socket("parse.rows")

        opened.socket("store.save")  # at the new revision, which confirms no older entry
        with pytest.raises(NotFound):
            opened.socket("parse.rows")
