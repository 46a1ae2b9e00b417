"""`run --timeout` bounds every wait for the broker and the database while the recipe runs."""

from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from flowctl.base import clock
from flowctl.cli import app as shell
from flowctl.errors import TimedOut
from flowctl.services.local import local, private_instances, run_recipe

RECIPE = """
version: 1
network: n
processors:
  a:
    source: {code: "def do(x): return x"}
    sockets: {do: do}
"""


@pytest.mark.parametrize("flags", [[], ["--local"]])
def test_a_hung_server_is_not_waited_for_longer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flags: list[str]
) -> None:
    left: list[float] = []

    def execute(*_args: Any, **_named: Any) -> None:
        left.append(clock.time_left(3600.0))
        raise TimedOut("the end of this test")

    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(
        private_instances, "running_daemons", lambda *_args, **_named: nullcontext()
    )
    monkeypatch.setattr(run_recipe, "execute", execute)
    monkeypatch.setattr(local, "execute", execute)
    recipe = tmp_path / "n.yaml"
    recipe.write_text(RECIPE)
    with pytest.raises(SystemExit):
        shell.run(["run", str(recipe), "--timeout", "300s", *flags])
    assert len(left) == 1
    assert left[0] <= 300.0
