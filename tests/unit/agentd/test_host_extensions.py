from pathlib import Path

import pytest

from agentd.host import host_extensions
from agentd.host.host_extensions import HostExtensions, with_facts, with_result
from flowctl.extensions.kinds import CHECK, FACTS
from flowctl.model.cluster.extensions import HostExtension
from tests.support.cluster import until
from tests.support.extension_packages import install

CODE = """
import pathlib

def facts():
    return {"zone": pathlib.Path(__file__).with_name("zone").read_text(), "ssd": True}

def check():
    raise OSError("no sensor")
"""


@pytest.mark.parametrize(
    ("results", "verdicts"),
    [(".xx.xx.x", "........"), (".xxx.", "...xx"), ("x.....x......", "xxxxxxxxxxxx.")],
)
def test_a_verdict_changes_only_after_several_results_in_a_row(results: str, verdicts: str) -> None:
    state, streak, seen = HostExtension(kind="check", name="c", is_pending=True), 0, ""
    for result in results:
        state, streak = with_result(state, result.strip("."), streak)
        seen += state.reason or "."
    assert seen == verdicts


@pytest.mark.slow
def test_facts_outlast_faults_and_restarts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    points = {FACTS.group: {"site": "local:facts"}, CHECK.group: {"heat": "local:check"}}
    install(tmp_path, "local", CODE, points)
    (tmp_path / "zone").write_text("east")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(host_extensions, "INTERVALS", {"check": 0.05, "facts": 0.05})
    extensions = HostExtensions(tmp_path / "state.json")
    assert extensions.current()[0].is_pending
    extensions.start()
    try:
        until(lambda: extensions.current()[1].facts, "the facts are read")
        (tmp_path / "zone").unlink()
        until(lambda: all("raised" in item.fault for item in extensions.current()), "both fail")
    finally:
        extensions.stop()
    check = HostExtension(kind="check", name="heat", fault="raised OSError: no sensor")
    assert extensions.current()[0] == check
    for state in (extensions, HostExtensions(tmp_path / "state.json")):
        assert with_facts({"ssd": "no"}, state.current()) == {"zone": "east", "ssd": "no"}
    assert with_facts({}, extensions.current())["ssd"] == "true"
