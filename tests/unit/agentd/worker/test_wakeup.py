"""Both kinds of bells wake the core, and only the agent's is news."""

import selectors
from pathlib import Path

from agentd.worker.wakeup import Wakeup
from flowctl.process import wakeup
from tests.inbox import PATIENCE


def test_main_loop_wakes_for_its_threads_and_for_the_agent(tmp_path: Path) -> None:
    rung: list[str] = []
    with selectors.DefaultSelector() as selector:
        heard = Wakeup(selector, str(tmp_path / "w.bell"), lambda: rung.append("agent"))
        _wake(heard, selector, tmp_path, rung)
        heard.close()
        heard.ring()


def _wake(heard: Wakeup, selector: selectors.BaseSelector, tmp_path: Path, rung: list[str]) -> None:
    assert heard.is_connected
    assert selector.select(0) == []
    heard.ring()
    ((key, _),) = selector.select(PATIENCE)
    heard.handle_events(key.fd)
    assert rung == []
    for _ in range(3):
        wakeup.notify(tmp_path / "w.bell")
    ((key, _),) = selector.select(PATIENCE)
    heard.handle_events(key.fd)
    assert rung == ["agent"]
    assert selector.select(0) == []


def test_worker_does_not_rely_on_wakeups_without_a_pipe_folder(tmp_path: Path) -> None:
    for place in ("", str(tmp_path / "gone" / "w.bell")):
        with selectors.DefaultSelector() as selector:
            alone = Wakeup(selector, place, print)
            assert not alone.is_connected
            alone.close()
    wakeup.notify(tmp_path / "gone" / "w.bell")
