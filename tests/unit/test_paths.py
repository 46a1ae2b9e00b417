"""The folders of a process, which may have no home."""

import os
import pwd
from pathlib import Path

import pytest

from flowctl.base.config.paths import expand, find_paths
from flowctl.errors import Misconfigured


@pytest.fixture
def nameless(monkeypatch: pytest.MonkeyPatch) -> None:
    """This process runs without HOME, as a user that is not in /etc/passwd."""

    def raise_unknown(uid: int) -> None:
        raise KeyError(f"getpwuid(): uid not found: {uid}")

    monkeypatch.setattr(pwd, "getpwuid", raise_unknown)
    monkeypatch.delenv("HOME", raising=False)


@pytest.mark.usefixtures("nameless")
@pytest.mark.parametrize(
    "environ",
    [
        {"FLOWCTL_HOME": "/srv/flow"},
        {"FLOWCTL_HOME": "/srv/flow", "HOME": "relative"},
        {
            f"FLOWCTL_{name}": f"/srv/flow/{name}"
            for name in ("CONFIG", "DATA", "LOGS", "RUN", "CACHE")
        },
        {f"XDG_{name}_HOME": "/srv/flow" for name in ("CONFIG", "DATA", "STATE", "CACHE")},
        {"HOME": "/srv/flow"},
    ],
    ids=["FLOWCTL_HOME", "relative-HOME", "each-folder", "xdg", "HOME"],
)
def test_a_user_without_a_name_needs_one_home_only(environ: dict[str, str]) -> None:
    paths = find_paths(environ)
    for path in (paths.config, paths.data, paths.logs, paths.run, paths.cache):
        assert path.is_relative_to("/srv/flow")


@pytest.mark.usefixtures("nameless")
@pytest.mark.parametrize("environ", [{}, {"HOME": ""}, {"FLOWCTL_DATA": "/srv/data"}])
def test_missing_home_error_names_the_variable(environ: dict[str, str]) -> None:
    with pytest.raises(Misconfigured, match=f"user {os.getuid()} is not in /etc/passwd") as refused:
        find_paths(environ)
    assert "FLOWCTL_HOME" in refused.value.remedy


def test_a_relative_home_is_refused_and_a_relative_xdg_folder_ignored() -> None:
    with pytest.raises(Misconfigured, match='HOME is "here"') as refused:
        find_paths({"HOME": "here"})
    assert "FLOWCTL_HOME" in refused.value.remedy
    assert find_paths({"HOME": "/h", "XDG_DATA_HOME": "data"}).data == Path(
        "/h/.local/share/flowctl"
    )


@pytest.mark.usefixtures("nameless")
def test_tilde_without_a_home_gives_a_clear_error() -> None:
    with pytest.raises(Misconfigured, match="the home folder is unknown"):
        expand("~/x")
    assert expand("/x") == Path("/x")
