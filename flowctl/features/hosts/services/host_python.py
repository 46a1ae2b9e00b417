"""Gives a host the pinned build of Python.

This machine downloads the packages and checks their digests, so the host needs no internet.
"""

import hashlib
import io
import os
import tarfile
import threading
from collections.abc import Callable
from pathlib import Path, PurePosixPath

lazy import requests

from flowctl.base.config.paths import find_paths
from flowctl.base.system.files import write_atomically
from flowctl.errors import Refused, Unavailable
from flowctl.features.hosts.rules import python_build
from flowctl.features.hosts.rules.host_install import BUILT, OWN_PYTHON, HostFacts, lacks_python
from flowctl.features.hosts.rules.python_build import Packages
from flowctl.features.hosts.services.ssh import LONG, Shell

_TIMEOUT = 60.0
"""Seconds for which a download may be silent."""
_CLEAR = """
set -e
rm -rf -- "$1" "$1.packages"
mkdir -p -- "$1.packages"
"""
_INSTALL = f"""
set -e
folder=$1
shift
cd -- "$folder.packages"
trap 'rm -rf -- "$folder.packages"; [ -e "$folder/{BUILT}" ] || rm -rf -- "$folder"' EXIT
tar -xf packages.tar
{{ echo @EXPLICIT; printf './%s\\n' "$@"; }} > list.txt
# With its own home, the installer reads no settings, and leaves no files behind.
env -i HOME="$PWD" PATH="$PATH" ./micromamba create --quiet --yes --offline --no-rc \\
    --root-prefix "$PWD/root" --prefix "$folder" --file list.txt >&2

# The certificates and time zones of the system, which its administrator keeps up to date.
cd -- "$folder"
rm -r ssl/certs
ln -s /etc/ssl/certs ssl/certs
bundle=ca-certificates.crt
[ -e ssl/certs/$bundle ] || [ ! -e ssl/certs/ca-bundle.crt ] || bundle=ca-bundle.crt
ln -s certs/$bundle ssl/cert.pem
mv share/zoneinfo share/tzinfo
ln -s /usr/share/zoneinfo share/zoneinfo

# The users of the daemons and of tasks cannot write bytecode here.
bin/python3 -I -m compileall -qq -x /test/ lib/python3.*/ || true
chmod -R go-w,a+rX .
bin/python3 -I -c 'import sqlite3, ssl, venv'
sync -f .
touch {BUILT}
"""
"""Takes the folder and the files of the packages. The build works only in that folder."""
_downloading = threading.Lock()


def provide(shell: Shell, facts: HostFacts) -> str:
    """Return the interpreter for a new release; a host without a suitable one gets the build.

    Raises:
        Refused: the build does not work there, or a download has another digest.
        Unavailable: this machine cannot download it.
    """
    if facts.is_suitable:
        return facts.python

    packages = python_build.PACKAGES[facts.machine]
    folder = f"{facts.path}/{python_build.folder_name(packages)}"
    if lacks_python(facts):
        installer, *files = download(packages, cache_folder(), shell.report)
        shell.report(f"installing Python {python_build.VERSION} in {folder}")
        _install(shell, folder, installer, files)
    return f"{folder}/bin/python3"


def cache_folder() -> Path:
    """Return the folder in which this machine keeps the packages."""
    return find_paths(os.environ).cache / "host-python"


def download(packages: Packages, folder: Path, report: Callable[[str], None]) -> list[Path]:
    """Return the files of the packages, after downloading those that are missing or damaged.

    Raises:
        Refused: a download has another digest.
        Unavailable: a download fails.
    """
    files = {path: folder / PurePosixPath(path).name for path in packages}
    with _downloading:  # for several hosts at once
        missing = [path for path, file in files.items() if _digest(file) != packages[path]]
        if missing:
            report(f"downloading Python {python_build.VERSION} from conda-forge into {folder}")
            folder.mkdir(parents=True, exist_ok=True)

        try:
            for path in missing:
                write_atomically(files[path], _fetch(path, packages[path]))
        except requests.RequestException as error:
            urls = folder / "urls.txt"
            urls.write_text("".join(f"{python_build.CHANNEL}/{path}\n" for path in missing))
            raise Unavailable(
                f"this machine cannot download Python for the host: {error}",
                remedy=f"download the files in {urls} elsewhere, and copy them into that folder; "
                f"or {OWN_PYTHON}",
            ) from error
    return list(files.values())


def _digest(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest() if file.is_file() else ""


def _fetch(path: str, digest: str) -> bytes:
    url = f"{python_build.CHANNEL}/{path}"
    response = requests.get(url, timeout=_TIMEOUT)
    response.raise_for_status()

    if hashlib.sha256(response.content).hexdigest() != digest:
        raise Refused(
            f"{url} does not have the SHA-256 {digest}",
            remedy=f"check the proxy of this machine, or {OWN_PYTHON}",
        )
    return response.content


def _install(shell: Shell, folder: str, installer: Path, files: list[Path]) -> None:
    shell.run(["sh", "-c", _CLEAR, "sh", folder])
    shell.send(_archive(installer, files), f"{folder}.packages/packages.tar")
    try:
        names = [file.name for file in files]
        shell.run(["sh", "-c", _INSTALL, "sh", folder, *names], timeout=LONG)
    except Refused as error:
        raise Refused(
            f"Python {python_build.VERSION} cannot be installed: {error.message}",
            remedy=f"check the free space of the host, or {OWN_PYTHON}",
        ) from error


def _archive(installer: Path, files: list[Path]) -> bytes:
    """Return the packages with the unpacked installer, because the host may lack bzip2."""
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w") as archive, tarfile.open(installer) as packed:
        member = packed.getmember("bin/micromamba")
        program = tarfile.TarInfo("micromamba")
        program.size = member.size
        program.mode = 0o700
        archive.addfile(program, packed.extractfile(member))

        for file in files:
            entry = tarfile.TarInfo(file.name)
            entry.size = file.stat().st_size
            with file.open("rb") as content:
                archive.addfile(entry, content)
    return stream.getvalue()
