"""The folders of a home."""

from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Misconfigured


def test_uncreatable_home_gives_a_clear_error(tmp_path: Path) -> None:
    taken = tmp_path / "taken"
    taken.write_text("a file")
    with pytest.raises(Misconfigured, match="cannot create the folder") as process:
        load({"FLOWCTL_HOME": str(taken)}).paths.make()
    assert "FLOWCTL_HOME" in process.value.remedy
