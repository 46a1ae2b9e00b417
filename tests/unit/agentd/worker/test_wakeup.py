"""Both kinds of bells wake the core, and only the agent's is news."""

import selectors
from pathlib import Path

from agentd.worker.inbox import Wakeup
from flowctl.base.daemons.workers import CANCELLATION_SIGN
from flowctl.base.system import wakeup
from tests.support.inbox import TIMEOUT


def test_main_loop_wakes_for_its_threads_and_for_the_agent(tmp_path: Path) -> None:
    rung: list[bool] = []
    with selectors.DefaultSelector() as selector:
        listener = Wakeup(selector, str(tmp_path / "w.bell"), rung.append)
        _wake(listener, selector, tmp_path, rung)
        listener.close()
        listener.ring()


def _wake(
    listener: Wakeup, selector: selectors.BaseSelector, tmp_path: Path, rung: list[bool]
) -> None:
    assert listener.is_connected
    assert selector.select(0) == []
    listener.ring()
    ((key, _),) = selector.select(TIMEOUT)
    listener.handle_events(key.fd)
    assert rung == []
    for signs in ([CANCELLATION_SIGN, b".", CANCELLATION_SIGN], [CANCELLATION_SIGN] * 2):
        for sign in signs:
            wakeup.notify(tmp_path / "w.bell", sign)
        ((key, _),) = selector.select(TIMEOUT)
        listener.handle_events(key.fd)
    assert rung == [True, False]
    assert selector.select(0) == []


def test_worker_does_not_rely_on_wakeups_without_a_pipe_folder(tmp_path: Path) -> None:
    for place in ("", str(tmp_path / "gone" / "w.bell")):
        with selectors.DefaultSelector() as selector:
            alone = Wakeup(selector, place, print)
            assert not alone.is_connected
            alone.close()
    wakeup.notify(tmp_path / "gone" / "w.bell")
