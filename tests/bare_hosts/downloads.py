"""What hosts without a network need: a root file system, an apt repository, wheels and Python.

They come from the mirror and the index that this machine is configured with, and are kept between runs.
"""

import fcntl
import hashlib
import os
import platform
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from flowctl.features.hosts.rules import python_build
from flowctl.features.hosts.services import host_python
from tests.support.command import ROOT
from tests.support.previous_release import PREVIOUS

CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "flowctl-tests"
_SYSTEM = (
    "ca-certificates", "dbus", "iproute2", "libpam-systemd", "openssh-client", "openssh-server",
    "procps", "python3", "sudo", "systemd", "systemd-sysv",
)  # fmt: skip
"""As in the images of cloud providers: Python, but neither venv nor pip."""
_OFFERED = (
    "etcd-client", "etcd-server", "patroni", "postgresql", "python3-etcd", "python3-venv",
    "rabbitmq-server",
)  # fmt: skip
_EXTRAS = ("api", "postgres", "s3", "uv")
NEXT_RELEASES = {"bookworm": ("trixie", "3.13")}
"""The release that follows one of Debian, with the version of its Python."""


def system(release: str = "") -> Path:
    """Return the folder with `root.tar`, a fresh system, and `apt`, the packages that it can install."""
    release = release or codename()
    return _cached("system", [release, *_SYSTEM, *_OFFERED], partial(_make_system, release))


def fresh_next_system() -> Path:
    """Return the system of hosts that begin with the next release."""
    return system(NEXT_RELEASES[codename()][0])


def next_system() -> Path:
    """Return the packages that a host needs to upgrade to the next release."""
    release, _ = NEXT_RELEASES[codename()]

    def download(folder: Path) -> None:
        everything = ("?essential", "apt", *_SYSTEM)
        _make_repository(folder / "apt", release, *everything, installed=Path(os.devnull))

    return _cached("next", [release, *_SYSTEM, *_OFFERED], download) / "apt"


def python_packages() -> Path:
    """Return the folder with the build of Python that flowctl gives to hosts."""
    folder = CACHE / "host-python"
    host_python.download(python_build.PACKAGES[platform.machine()], folder, print)
    return folder


def wheels() -> Path:
    """Return the folder with the wheels for flowctl and for recipes/webshop."""
    needed = _requirements(ROOT)
    versions = ROOT / "flowctl/versions.txt"
    locked = _locked_by_webshop()

    def download(folder: Path) -> None:
        pip = _pip_download(folder, python_build.VERSION)
        _run(*pip, "--constraint", str(versions), *needed, "pip", "setuptools")
        _run(*pip, "--no-deps", *locked)

    identity = [python_build.VERSION, *needed, versions.read_text(), *locked]
    return _cached("wheels", identity, download)


def previous_wheels(*, is_next_release: bool = False) -> Path:
    """Return the wheels for the previous release of flowctl, on the Python of the distribution."""
    python = NEXT_RELEASES[codename()][1] if is_next_release else _python_version()
    source = _previous_source()

    def download(folder: Path) -> None:
        versions = ("--constraint", str(source / "flowctl/versions.txt"))
        _run(*_pip_download(folder, python), *versions, *_requirements(source), "pip", "setuptools")

    return _cached("wheels", [python, PREVIOUS.commit], download)


def install_previous(folder: Path) -> str:
    """Install the previous release on the Python of the distribution; return its interpreter."""
    source = shutil.copytree(_previous_source(), folder / "source")
    uv = (sys.executable, "-m", "uv", "--quiet")
    _run(*uv, "venv", "--python", "/usr/bin/python3", str(folder / "venv"))
    _run(
        *uv, "pip", "install", "--python", str(folder / "venv"), "--compile-bytecode",
        "--no-index", "--find-links", str(previous_wheels()), f"{source}[postgres]", "pip",
    )  # fmt: skip
    return str(folder / "venv/bin/python")


def _previous_source() -> Path:
    commit = PREVIOUS.commit

    def extract(folder: Path) -> None:
        _run("git", "archive", "--output", str(folder / "source.tar"), commit, folder=ROOT)
        _run("tar", "-xf", "source.tar", "--exclude=tests", folder=folder)
        (folder / "source.tar").unlink()

    return _cached("source", [commit], extract)


def _requirements(source: Path) -> list[str]:
    """Return what hosts install for the flowctl in a folder."""
    project = tomllib.loads((source / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    return [*project["dependencies"], *(needed for extra in _EXTRAS for needed in extras[extra])]


def _pip_download(folder: Path, python: str) -> list[str]:
    pip = [sys.executable, "-m", "pip", "download", "--quiet", "--dest", str(folder)]
    return [*pip, "--only-binary", ":all:", "--python-version", python]


def _locked_by_webshop() -> list[str]:
    """Return the versions in the lock file of the web shop that its workers need."""
    export = [sys.executable, "-m", "uv", "export", "--quiet", "--frozen", "--no-default-groups"]
    export += ["--no-emit-local", "--no-hashes", "--no-header", "--no-annotate"]
    return _run(*export, folder=ROOT / "recipes/webshop").splitlines()


def _cached(kind: str, identity: Sequence[str], make: Callable[[Path], None]) -> Path:
    digest = hashlib.sha256(repr(identity).encode()).hexdigest()[:16]
    folder = CACHE / f"{kind}-{digest}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{kind}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            part = folder.with_suffix(".part")
            if part.exists():
                _run("rm", "-rf", "--one-file-system", str(part))
            part.mkdir(mode=0o755)
            make(part)
            part.rename(folder)
    return folder


def _make_system(release: str, folder: Path) -> None:
    root = folder / "root"
    bootstrap = ["debootstrap", "--variant=minbase", f"--include={','.join(_SYSTEM)}"]
    # In a mount namespace, so that an interruption leaves no mounts behind.
    _run("unshare", "--mount", *bootstrap, release, str(root), _mirror())
    _make_repository(folder / "apt", release, installed=root / "var/lib/dpkg/status")
    for pattern in ("var/cache/apt/archives/*.deb", "var/lib/apt/lists/*_*"):
        for file in root.glob(pattern):
            file.unlink()
    _run("tar", "-C", str(root), "-cf", str(folder / "root.tar"), ".")
    shutil.rmtree(root)


def _make_repository(folder: Path, release: str, *packages: str, installed: Path) -> None:
    (folder / "partial").mkdir(parents=True)
    with tempfile.TemporaryDirectory() as state:
        options = _read_package_lists(Path(state), release)
        _run(
            "apt-get", "install", "--download-only", "--yes", "--no-install-recommends", *options,
            "-o", f"Dir::State::status={installed}", "-o", f"Dir::Cache::archives={folder}",
            "-o", "Debug::NoLocking=true", *packages, *_OFFERED,
        )  # fmt: skip
    for file in folder.glob("*%*.deb"):  # apt would take the escaped colon of an epoch for a colon
        file.rename(file.with_name(file.name.replace("%", "")))
    (folder / "Packages").write_text(_run("dpkg-scanpackages", ".", folder=folder))


def _read_package_lists(folder: Path, release: str) -> list[str]:
    """Download the lists of a release, and return the options with which apt uses only them."""
    (folder / "lists/partial").mkdir(parents=True)
    (folder / "sources.list").write_text(f"deb {_mirror()} {release} main\n")
    options = ["-o", f"Dir::Etc::sourcelist={folder}/sources.list"]
    options += ["-o", "Dir::Etc::sourceparts=-", "-o", f"Dir::State::lists={folder}/lists"]
    options += ["-o", "Dir::Cache::pkgcache=", "-o", "Dir::Cache::srcpkgcache="]
    _run("apt-get", "update", *options)
    return options


def codename() -> str:
    """Return the name of the release of this machine, which the hosts have, too."""
    return platform.freedesktop_os_release()["VERSION_CODENAME"]


def _mirror() -> str:
    """Return the address from which this machine gets the packages of its distribution."""
    selection = (f"Release: {codename()}", "Component: main")
    listing = ("apt-get", "indextargets", "--format", "$(REPO_URI)", *selection)
    if not _run(*listing):
        _run("apt-get", "update")
    return _run(*listing).split()[0]


def _python_version() -> str:
    """Return the version of the distribution's Python, which the hosts have, too."""
    return _run("/usr/bin/python3", "--version").split()[1]


def _run(*words: str, folder: Path | None = None) -> str:
    done = subprocess.run(words, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(words)}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout


if __name__ == "__main__":
    print(f"The hosts get their packages from {system()}, {wheels()} and {python_packages()}.")
