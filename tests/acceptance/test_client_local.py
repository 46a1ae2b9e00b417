"""A recipe run without daemons from Python: what comes out, what fails, from any thread."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from flowctl import CallFailed, Flow
from flowctl.errors import InvalidInput, NotFound, Refused, TimedOut

RECIPE = """
version: 1
network: sums
processors:
  sums:
    source:
      code: |
        import time
        def share(n): return 12 / n
        def show(n): return n
        def pair(left, right): return [left, right]
        def sleep(n): time.sleep(n)
    sockets: {share: share, show: show, pair: pair, sleep: sleep}
plugs:
  - sums.share -> sums.show
"""


@pytest.fixture(scope="module")
def recipe(tmp_path_factory: pytest.TempPathFactory) -> Path:
    file = tmp_path_factory.mktemp("local") / "sums.yaml"
    file.write_text(RECIPE)
    return file


@pytest.mark.slow
def test_failure_is_reported_with_its_traceback(recipe: Path) -> None:
    found = Flow.run_local(recipe, {"sums.share": [3, 0, 4]}, timeout=120)
    assert found.results == {"sums.show": [4.0, 3.0]}
    assert [call.socket for call in found.failures] == ["sums.share"]
    with pytest.raises(CallFailed, match="ZeroDivisionError") as caught:
        found.check()
    assert "12 / n" in caught.value.traceback
    assert "--pdb" in caught.value.remedy


@pytest.mark.slow
def test_local_run_works_in_any_thread(recipe: Path) -> None:
    with ThreadPoolExecutor(2) as pool:
        made = [pool.submit(Flow.run_local, recipe, {"sums.share": [n]}) for n in (1, 2)]
        assert [item.result().results["sums.show"] for item in made] == [[12.0], [6.0]]


@pytest.mark.slow
def test_unrunnable_flow_is_reported(recipe: Path, tmp_path: Path) -> None:
    with pytest.raises(NotFound):
        Flow.run_local(recipe, {"sums.none": [1]})
    with pytest.raises(InvalidInput, match="cannot be sent"):
        Flow.run_local(recipe, {"sums.share": [float("nan")]})
    with pytest.raises(TimedOut):
        Flow.run_local(recipe, {"sums.sleep": [3600]}, timeout=2)
    for name in ("a", "b"):
        text = RECIPE.replace("network: sums", f"network: {name}")
        (tmp_path / f"{name}.yaml").write_text(text)
    with pytest.raises(InvalidInput, match="contains 2 recipes"):
        Flow.run_local(tmp_path)
    broken = tmp_path / "broken.yaml"
    broken.write_text(RECIPE.replace("import time", "import nothing_of_the_kind"))
    with pytest.raises(Refused, match="nothing_of_the_kind"):
        Flow.run_local(broken, {"sums.share": [1]})
