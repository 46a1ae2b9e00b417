"""Builds flowctl-client with setuptools, from a copy of the packages at the top of the checkout.

setuptools takes only files below the folder of pyproject.toml, and git on Windows creates no
symbolic links.
"""

import shutil
import zipfile
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from setuptools import build_meta

_HERE = Path(__file__).resolve().parent
_TOP = _HERE if (_HERE / "PKG-INFO").exists() else _HERE.parents[1]
"""The folder with the packages; an sdist has them beside this file."""


@contextmanager
def _in_copy(*, has_code: bool = True) -> Iterator[None]:
    with TemporaryDirectory() as folder:
        if has_code:
            for package in ("flowctl", "agentd", "schedulerd"):
                ignored = shutil.ignore_patterns("__pycache__")
                shutil.copytree(_TOP / package, Path(folder, package), ignore=ignored)

        for file in (_TOP / "LICENSE", _HERE / "pyproject.toml", _HERE / "backend.py"):
            shutil.copy(file, folder)
        Path(folder, "MANIFEST.in").write_text("include backend.py\n")

        with chdir(folder):
            yield


def build_sdist(sdist_directory: str, config_settings: Any = None) -> str:
    """Write an sdist, and return the name of its file."""
    target = Path(sdist_directory).resolve()
    with _in_copy():
        return build_meta.build_sdist(str(target), config_settings)


def build_wheel(
    wheel_directory: str, config_settings: Any = None, metadata_directory: str | None = None
) -> str:
    """Write a wheel, and return the name of its file."""
    target = Path(wheel_directory).resolve()
    with _in_copy():
        return build_meta.build_wheel(str(target), config_settings, metadata_directory)


def build_editable(
    wheel_directory: str, config_settings: Any = None, metadata_directory: str | None = None
) -> str:
    """Write a wheel that has the path of the checkout instead of the packages."""
    target = Path(wheel_directory).resolve()
    with _in_copy(has_code=False):
        wheel = target / build_meta.build_wheel(str(target), config_settings, metadata_directory)

    with zipfile.ZipFile(wheel) as archive:
        files = {name: archive.read(name) for name in archive.namelist() if ".dist-info/" in name}

    files["flowctl_client.pth"] = bytes(_TOP) + b"\n"
    record = next(name for name in files if name.endswith("/RECORD"))
    files[record] = "".join(f"{name},,\n" for name in files).encode()

    with zipfile.ZipFile(wheel, "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return wheel.name
