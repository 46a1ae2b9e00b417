"""`pytest --flowctl-orders` finds a test that depends on the order of delivery."""

import subprocess
import sys

import pytest

RECIPE = """
network: n
processors:
  p:
    source: {code: "def same(x): return x"}
    sockets: {take: same}
  q:
    source: {code: "def last(x): return x\\ndef one(x): return 1\\ndef two(x): return 2"}
    sockets: {last: last, one: one, two: two}
plugs: [p.take -> q.one, p.take -> q.two, q.one -> q.last, q.two -> q.last]
"""
TESTS = """
def test_order(local_flow):
    local_flow.load("n.yaml")
    local_flow.send("p.take", 0)
    assert local_flow.results("q.last") == [1, 2]

def test_values(local_flow):
    local_flow.load("n.yaml")
    local_flow.send("p.take", 0)
    assert sorted(local_flow.results("q.last")) == [1, 2]
"""


LOADERS = """
import sys

def test_loaders(local_flow):
    modules = [sys.modules[name] for name in ("flowctl.client.local_flow", __name__)]
    loaders = [type(module.__loader__).__name__ for module in modules]
    assert loaders == ["SourceFileLoader", "AssertionRewritingHook"]
"""


@pytest.mark.slow
def test_pytest_rewrites_the_tests_but_not_flowctl(tmp_path):
    (tmp_path / "test_loaders.py").write_text(LOADERS)
    ended = subprocess.run(
        [sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stdout


@pytest.mark.slow
def test_only_a_test_that_assumes_an_order_fails(tmp_path):
    (tmp_path / "n.yaml").write_text(RECIPE)
    (tmp_path / "test_flow.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "--tb=no", "--flowctl-orders", "8"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    failed = [line for line in ended.stdout.splitlines() if line.startswith("FAILED")]
    assert failed, ended.stdout
    assert all("test_order[order" in line for line in failed), ended.stdout
