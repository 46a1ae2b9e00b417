"""Settings in files as editors and shells save them: with marks, in UTF-16, with CRLF and blanks."""

from collections.abc import Callable
from pathlib import Path

import pytest

from flowctl.base.config.settings import Settings, load
from flowctl.errors import Misconfigured

URL = "postgresql://me@db/flowctl"
SAVED: dict[str, Callable[[str], bytes]] = {
    "plain": str.encode,
    "mark": lambda text: text.encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "blanks": lambda text: f"\n{text}  \n\n".encode(),
}
saved = pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)


def _load(home: Path, **environ: str) -> Settings:
    return load({"FLOWCTL_HOME": str(home), **environ})


@saved
def test_the_configuration_is_read(tmp_path: Path, save: Callable[[str], bytes]) -> None:
    text = f'# Zürich\nstate = "{URL}"\n[contexts.other]\nhome = "/srv/ü"\n'
    (tmp_path / "config.toml").write_bytes(save(text))
    assert _load(tmp_path).state == URL
    assert _load(tmp_path, FLOWCTL_CONTEXT="other").context == "other"


@saved
def test_a_secret_in_a_file_is_read(tmp_path: Path, save: Callable[[str], bytes]) -> None:
    secret = tmp_path / "secret"
    secret.write_bytes(save(URL + "\n"))
    assert _load(tmp_path, FLOWCTL_STATE=f"@{secret}").state == URL


@saved
def test_a_credential_of_systemd_is_read(tmp_path: Path, save: Callable[[str], bytes]) -> None:
    (tmp_path / "flowctl.state").write_bytes(save(URL + "\n"))
    (tmp_path / "flowctl.broker").write_bytes(save("\n"))
    found = _load(tmp_path / "home", CREDENTIALS_DIRECTORY=str(tmp_path))
    assert found.state == URL
    assert found.broker.startswith("embedded:")


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"", "secret contains nothing"),
        (b"\xef\xbb\xbf\r\n", "secret contains nothing"),
        (f"{URL}\n{URL}\n".encode(), "secret contains several lines"),
        (b"postgresql://m\xfcller@db/x", "secret:1:15: the byte 0xFC is not UTF-8"),
    ],
)
def test_a_file_without_one_url_is_refused(tmp_path: Path, content: bytes, reason: str) -> None:
    (tmp_path / "secret").write_bytes(content)
    with pytest.raises(Misconfigured, match=reason):
        _load(tmp_path, FLOWCTL_STATE=f"@{tmp_path}/secret")


def test_a_configuration_in_a_code_page_is_refused_with_its_place(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_bytes(b'network = "shop"\n# Z\xfcrich\n')
    with pytest.raises(Misconfigured, match=r"config\.toml:2:4: the byte 0xFC"):
        _load(tmp_path)


def test_a_mistake_in_the_configuration_names_its_line(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text('network = "shop"\nstate = \n')
    with pytest.raises(Misconfigured, match=r"config\.toml:2: Invalid value"):
        _load(tmp_path)
