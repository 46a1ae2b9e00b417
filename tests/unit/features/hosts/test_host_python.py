"""Which Python a host gets, with a shell of this machine as the host; `tests/bare_hosts` installs it."""

import hashlib
import platform
import shutil
import sys
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.errors import Refused, Unavailable
from flowctl.features.hosts.rules import python_build
from flowctl.features.hosts.rules.host_install import HostFacts, check_python, lacks_python
from flowctl.features.hosts.services import host_install, host_python
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.ssh import Shell

NEW = f'exec {sys.executable} "$@"'
OLD = f"case $2 in *releaselevel*) exit 1 ;; esac; {NEW}"
"""A Python that runs scripts, but fails the check of its version."""
PACKAGES = {"linux-64/a.conda": hashlib.sha256(b"package").hexdigest()}


def probe(
    home: Path, *, named: str = "python3", path: str = "~/place", **programs: str
) -> HostFacts:
    """Return the facts about a host that has the basic programs, and these scripts."""
    tools = home / "bin"
    tools.mkdir()
    for name in ("sh", "id", "sed", "uname"):
        (tools / name).symlink_to(str(shutil.which(name)))
    for name, script in programs.items():
        file = tools / name.replace("_", ".")
        file.write_text(f"#!/bin/sh\n{script}\n")
        file.chmod(0o755)

    shell = Shell(["env", f"PATH={tools}", f"HOME={home}", "sh", "-c"], print)
    return host_install.probe(shell, HostAddress(address="h1", path=path, python=named))


@pytest.mark.slow
@pytest.mark.parametrize("named", ["python3", "python3.12"])
def test_a_suitable_python_beside_the_former_one_is_used(tmp_path: Path, named: str) -> None:
    facts = probe(tmp_path, named=named, python3=OLD, python3_12=OLD, python3_15=NEW)
    assert host_python.provide(Shell(["false"], print), facts) == "python3.15"
    with pytest.raises(Refused, match=f"--python {named}: it is not a complete Python 3.15"):
        check_python(facts, named)


@pytest.mark.slow
def test_the_named_python_comes_first(tmp_path: Path) -> None:
    facts = probe(tmp_path, named="own", python3=NEW, own=NEW)
    check_python(facts, "own")
    assert facts.python == "own"


@pytest.mark.slow
@pytest.mark.parametrize("programs", [{}, {"python3": OLD}])
def test_a_host_with_an_old_python_or_none_needs_the_build(
    tmp_path: Path, programs: dict[str, str]
) -> None:
    facts = probe(tmp_path, path='~/a "b" \\c/', **programs)
    assert (facts.path, facts.machine) == (f'{tmp_path}/a "b" \\c', platform.machine())
    assert (facts.hostname, facts.python) == (platform.node(), "python3" if programs else "")
    assert lacks_python(facts)


@pytest.mark.slow
def test_a_build_is_used_again_once_it_is_complete(tmp_path: Path) -> None:
    name = python_build.folder_name(python_build.PACKAGES[platform.machine()])
    for home, files in (("first", ()), ("second", ("built",))):
        folder = tmp_path / home / "place" / name
        (folder / "bin").mkdir(parents=True)
        (folder / "bin/python3").symlink_to(sys.executable)
        for file in files:
            (folder / file).touch()

        facts = probe(tmp_path / home)
        assert lacks_python(facts) == (not files)

    assert host_python.provide(Shell(["false"], print), facts) == f"{folder}/bin/python3"


@pytest.mark.slow
def test_an_installation_without_any_python_is_not_taken_for_a_new_host(tmp_path: Path) -> None:
    (tmp_path / "place").mkdir()
    (tmp_path / "place/order.json").touch()
    with pytest.raises(Refused, match=r"the Python of the installation in .* is gone"):
        probe(tmp_path)


def test_another_architecture_needs_its_own_python() -> None:
    facts = HostFacts(path="/opt/flowctl", hostname="h1", machine="riscv64")
    check_python(replace(facts, is_suitable=True))
    with pytest.raises(Refused, match="no build for riscv64") as refused:
        check_python(facts)
    assert "--python" in refused.value.remedy


@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
def test_each_build_has_the_installer_first_and_the_named_version(machine: str) -> None:
    installer, *others = python_build.PACKAGES[machine]
    assert "/micromamba-" in installer
    assert any(f"/python-{python_build.VERSION}-" in path for path in others)


@pytest.fixture
def published(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The file of `PACKAGES` in a private channel; it does not exist yet."""
    (tmp_path / "channel/linux-64").mkdir(parents=True)
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path / "channel")
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setattr(python_build, "CHANNEL", f"http://127.0.0.1:{server.server_port}")
        yield tmp_path / "channel/linux-64/a.conda"
        server.shutdown()


def test_a_package_is_downloaded_once_and_again_if_it_is_damaged(
    published: Path, tmp_path: Path
) -> None:
    published.write_bytes(b"package")
    reports: list[str] = []
    download = partial(host_python.download, PACKAGES, tmp_path / "cache", reports.append)

    (file,) = download()
    download()
    assert len(reports) == 1

    file.write_bytes(b"damaged")
    download()
    assert (file.read_bytes(), len(reports)) == (b"package", 2)


def test_a_download_with_another_digest_is_not_kept(published: Path, tmp_path: Path) -> None:
    published.write_bytes(b"another")
    with pytest.raises(Refused, match="does not have the SHA-256"):
        host_python.download(PACKAGES, tmp_path / "cache", print)
    assert list((tmp_path / "cache").iterdir()) == []


@pytest.mark.usefixtures("published")
def test_a_machine_that_cannot_download_takes_copied_files(tmp_path: Path) -> None:
    with pytest.raises(Unavailable, match="cannot download Python") as failed:
        host_python.download(PACKAGES, tmp_path, print)
    assert str(tmp_path / "urls.txt") in failed.value.remedy
    assert (tmp_path / "urls.txt").read_text() == f"{python_build.CHANNEL}/linux-64/a.conda\n"

    (tmp_path / "a.conda").write_bytes(b"package")
    assert host_python.download(PACKAGES, tmp_path, print) == [tmp_path / "a.conda"]
