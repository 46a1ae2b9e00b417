"""Each tool gets the indexes that the host has configured for the other."""

from pathlib import Path

import pytest

from agentd.provisioning.index_settings import IndexSettings
from flowctl.errors import BuildFailed
from tests.support.projects import write


def settings(home: Path, pip: str = "", uv: str = "", **variables: str) -> IndexSettings:
    write(home, {".config/pip/pip.conf": pip, ".config/uv/uv.toml": uv})
    return IndexSettings({"HOME": str(home), "XDG_CONFIG_DIRS": str(home / "none"), **variables})


def test_uv_gets_the_settings_of_pip(tmp_path: Path) -> None:
    text = "[global]\nindex-url = https://a/s\ncert = /ca.pem\n[install]\nindex_url = https://b/s\n"
    found = settings(tmp_path, text + "extra-index-url =\n  https://c/s\n  file:///nowhere\n")
    options, variables = found.for_uv_pip()
    assert options == ["--index-strategy=unsafe-best-match"]
    assert variables["UV_DEFAULT_INDEX"] == found.mirror == "https://b/s"
    assert (variables["UV_EXTRA_INDEX_URL"], variables["SSL_CERT_FILE"]) == (
        "https://c/s",
        "/ca.pem",
    )
    assert settings(tmp_path, text, PIP_INDEX_URL="https://d/s").mirror == "https://d/s"


def test_pip_gets_the_index_of_uv_unless_it_has_one(tmp_path: Path) -> None:
    text = '[[index]]\nurl = "https://a/s"\ndefault = true'
    devnull = {"PIP_CONFIG_FILE": "/dev/null"}
    assert settings(tmp_path, uv=text, **devnull).for_pip() == {"PIP_INDEX_URL": "https://a/s"}
    assert settings(tmp_path, uv=text, PIP_INDEX_URL="https://b/s").for_pip() == {}


def test_a_setting_that_only_one_tool_has_selects_that_tool(tmp_path: Path) -> None:
    devnull = {"PIP_CONFIG_FILE": "/dev/null"}
    assert settings(tmp_path, PIP_ONLY_BINARY=":all:", **devnull).needs_pip
    assert not settings(tmp_path, PIP_TIMEOUT="60", **devnull).needs_pip
    assert settings(tmp_path, uv='[[index]]\nurl = "https://a/s"', **devnull).needs_uv


def test_an_invalid_file_is_named_without_its_content(tmp_path: Path) -> None:
    with pytest.raises(BuildFailed, match=r"pip\.conf is invalid$"):
        settings(tmp_path, "index-url = https://me:hunter22@a/s")


def test_settings_of_uv_may_begin_with_a_byte_order_mark(tmp_path: Path) -> None:
    assert settings(tmp_path, uv='\ufeffindex-url = "https://a/s"').mirror == "https://a/s"
