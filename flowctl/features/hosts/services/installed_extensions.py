"""Copies the extensions of a host's earlier release into this one; runs on the host, as a program.

Their files are copied, because the index or the folder from which they came may be gone.
"""

import json
import re
import shutil
import sys
import sysconfig
from collections.abc import Iterable
from importlib import metadata
from pathlib import Path

from flowctl.base.distributions import CLIENT
from flowctl.errors import Refused

_GROUPS = "flowctl."
_NAME = re.compile(r"[\w.-]+")


def copy_extensions(earlier: Path, target: Path) -> list[str]:
    """Copy the extensions in a folder of packages, and what they require, unless `target` has them.

    Returns the names of the copied packages.

    Raises:
        Refused: one has no list of its files, or was compiled for another Python.
    """
    old = _packages(earlier)
    present = {*_packages(target), CLIENT}  # its files would replace those of the new release
    waiting = [name for name, package in old.items() if _is_extension(package)]
    copied: list[str] = []
    while waiting:
        name = waiting.pop()
        if name in old and name not in present and name not in copied:
            _copy(old[name], earlier, target)
            copied.append(name)
            waiting += _names(old[name].requires or ())
    return sorted(copied)


def _packages(folder: Path) -> dict[str, metadata.Distribution]:
    packages = list(metadata.distributions(path=[str(folder)]))
    return dict(zip(_names(package.name for package in packages), packages, strict=True))


def _names(requirements: Iterable[str]) -> list[str]:
    """Return the normalized names with which these texts begin."""
    return [re.sub(r"[-_.]+", "-", _NAME.findall(text)[0]).lower() for text in requirements]


def _is_extension(package: metadata.Distribution) -> bool:
    return any(point.group.startswith(_GROUPS) for point in package.entry_points)


def _copy(package: metadata.Distribution, earlier: Path, target: Path) -> None:
    remedy = f"uninstall it from {earlier}, upgrade, and install it again"
    if package.files is None:
        raise Refused(f"the package {package.name} has no list of its files", remedy=remedy)
    files = [file for file in package.files if ".." not in file.parts and file.suffix != ".pyc"]
    is_other_python = earlier.parent.name != target.parent.name
    if is_other_python and any(file.suffix == ".so" for file in files):
        raise Refused(f"{package.name} was compiled for {earlier.parent.name}", remedy=remedy)
    for file in files:
        if (earlier / file).is_file():
            (target / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(earlier / file, target / file)


def main(release: str) -> None:
    """Copy from the folder of a release, and print the names of the packages as JSON."""
    target = Path(sysconfig.get_path("purelib"))
    folders = Path(release).glob("lib/python*/site-packages")
    try:
        names = [name for earlier in folders for name in copy_extensions(earlier, target)]
    except Refused as error:
        sys.exit(f"an extension cannot be kept: {error.message}; {error.remedy}")
    sys.stdout.write(json.dumps(names) + "\n")


if __name__ == "__main__":
    main(sys.argv[1])
