"""Settings that are lists: words in a variable, a list or words in the configuration file."""

from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Misconfigured

SOURCES = ("https://git.example.org/shop/*", "pypi:*")


def test_lists_in_variables_and_files(tmp_path: Path) -> None:
    environ = {"FLOWCTL_HOME": str(tmp_path)}
    assert load(environ).allowed_sources == ()
    (tmp_path / "config.toml").write_text(
        f'allowed_sources = ["{SOURCES[0]}", "{SOURCES[1]}"]\napp_users = "shop=ann till=bo"\n'
    )
    found = load(environ)
    assert found.allowed_sources == SOURCES
    assert found.app_users == ("shop=ann", "till=bo")
    assert load(found.environment()).allowed_sources == SOURCES
    assert load(environ | {"FLOWCTL_ALLOWED_SOURCES": "code"}).allowed_sources == ("code",)


@pytest.mark.parametrize("value", ["[]", '["a b"]', '[""]'])
def test_a_list_that_would_allow_everything_is_refused(tmp_path: Path, value: str) -> None:
    (tmp_path / "config.toml").write_text(f"allowed_sources = {value}\n")
    with pytest.raises(Misconfigured, match="allowed_sources: a list must contain items"):
        load({"FLOWCTL_HOME": str(tmp_path)})
