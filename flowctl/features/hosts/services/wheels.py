"""Builds wheels of the installed packages for other hosts, as flowctl is not on a package index.

Installations and checkouts give the same wheel, and the same files always give the same bytes.
"""

import hashlib
import io
import zipfile
from collections.abc import Iterator
from importlib.metadata import Distribution
from pathlib import Path

from msgspec import Struct

import flowctl
from flowctl.base.distributions import CLIENT, CLUSTER
from flowctl.errors import Refused
from flowctl.features.hosts.rules.host_install import VERSIONS
lazy from flowctl.features.hosts.services import systemd_units
lazy from flowctl.services.daemons import distribution

_OWN = ("flowctl", "agentd", "schedulerd")
_WHEEL = "Wheel-Version: 1.0\nGenerator: flowctl\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


class Wheel(Struct, frozen=True, kw_only=True):
    """A wheel."""

    file: str
    content: bytes
    name: str
    """Its version and a digest, which changes with every change of the code."""


def own() -> Wheel:
    """Return a wheel of this flowctl.

    Raises:
        Refused: flowctl-cluster is not installed, or flowctl-client has another version.
    """
    installed = distribution.find_installed()
    if installed is None and distribution.find_installed(CLIENT):
        raise Refused(
            f"hosts get a copy of {CLUSTER}, but this is {CLIENT}",
            remedy="install it outside of your project: pipx install PATH, with your checkout",
        )
    if installed is None:
        raise Refused("this flowctl is not installed", remedy=distribution.REINSTALL)
    if mismatch := distribution.version_mismatch():  # its files may need other dependencies
        raise Refused(mismatch, remedy=distribution.REINSTALL_BOTH)

    root = Path(flowctl.__file__).parents[1]
    data = f"{_escape_name(installed)}-{flowctl.__version__}.data/data/share/flowctl/systemd"
    files = {name: text for package in _OWN for name, text in _tree(root, package)}

    names = [systemd_units.SHUTDOWN]
    for program in systemd_units.SERVICES:
        names += systemd_units.files_of(program).values()
    files |= {f"{data}/{name}": systemd_units.find_file(name).read_bytes() for name in names}

    return _pack(installed, flowctl.__version__, files)


def pip() -> Wheel | None:
    """Return a wheel of the pip that is installed here, if one is."""
    installed = distribution.find_installed("pip")
    if installed is None:
        return None
    root = Path(str(installed.locate_file("")))
    return _pack(installed, installed.version, dict(_tree(root, "pip")))


def tested_versions() -> bytes:
    """Return the dependency versions that this release was tested with, as constraints."""
    return (Path(flowctl.__file__).parent / VERSIONS).read_bytes()


def _escape_name(installed: Distribution) -> str:
    """Return the name of a distribution as it is written in the names of files."""
    return installed.metadata["Name"].replace("-", "_")


def _tree(root: Path, package: str) -> Iterator[tuple[str, bytes]]:
    for path in sorted((root / package).rglob("*")):
        if path.is_file() and "__pycache__" not in path.parts:
            yield path.relative_to(root).as_posix(), path.read_bytes()


def _pack(installed: Distribution, version: str, files: dict[str, bytes]) -> Wheel:
    name = _escape_name(installed)
    info = f"{name}-{version}.dist-info"
    # Editable installations have the older metadata file with the same content.
    about = installed.read_text("METADATA") or installed.read_text("PKG-INFO") or ""
    files[f"{info}/METADATA"] = about.encode()
    files[f"{info}/entry_points.txt"] = (installed.read_text("entry_points.txt") or "").encode()
    files[f"{info}/WHEEL"] = _WHEEL.encode()
    files[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in (*files, f"{info}/RECORD")).encode()
    stream = io.BytesIO()
    with zipfile.ZipFile(stream, "w", zipfile.ZIP_DEFLATED) as archive:
        for path, content in files.items():
            archive.writestr(zipfile.ZipInfo(path), content, zipfile.ZIP_DEFLATED)
    digest = hashlib.sha256(b"".join(_digest_parts(files))).hexdigest()[:8]
    file = f"{name}-{version}-py3-none-any.whl"
    return Wheel(file=file, content=stream.getvalue(), name=f"{version}-{digest}")


def _digest_parts(files: dict[str, bytes]) -> Iterator[bytes]:
    for path, content in files.items():
        yield path.encode()
        yield hashlib.sha256(content).digest()
