"""Give packages imported from a checkout what an installation would: metadata and scripts.

The packages of the project itself are not installed, so that an edit needs no new environment. An
installer would search an index for one that another package requires. So the installer gets a
wheel with the name, version and dependencies, but no code. `site` is the folder `site-packages`.
"""

import json
import re
import shlex
import shutil
import zipfile
from collections.abc import Mapping
from pathlib import Path

from flowctl.recipe.dependencies.collected import LocalProject, name_in

_WHEEL = "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
_MARK = "FLOWCTL"
"""A file by which the metadata of an empty wheel is recognized."""
_SCRIPT_NAME = re.compile(r"\w[\w.+-]*")
_SCRIPT_TARGET = re.compile(r"\s*([\w.]+)\s*:\s*([\w.]+)")
_SCRIPT = """\
#!/bin/sh
'''exec' {python} "$0" "$@"
' '''
import sys
from importlib import import_module

if __name__ == "__main__":
    sys.exit(import_module("{module}").{function}())
"""
"""A program for both the shell and Python: a line with `#!` cannot have every path."""


def empty_wheel(folder: Path, name: str, package: LocalProject) -> Path:
    """Write a wheel that has only the dependencies of a package, and return it."""
    lines = [f"Requires-Dist: {requirement}" for requirement in package.requires]
    stem = _stem(name, package)
    files = {"METADATA": _metadata(name, package, lines), "WHEEL": _WHEEL, "RECORD": "", _MARK: ""}
    wheel = folder / f"{stem}-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for file, text in files.items():
            archive.writestr(f"{stem}.dist-info/{file}", text)
    return wheel


def write_metadata(site: Path, packages: Mapping[str, LocalProject]) -> None:
    """Replace an environment's empty wheels with the versions and entry points of `packages`."""
    for mark in list(site.glob(f"*.dist-info/{_MARK}")):
        shutil.rmtree(mark.parent)
    present = {name_in(folder.name.partition("-")[0]) for folder in site.glob("*.dist-info")}
    for name in packages.keys() - present:
        package = packages[name]
        folder = site / f"{_stem(name, package)}.dist-info"
        folder.mkdir()
        (folder / "METADATA").write_text(_metadata(name, package, []))
        if package.entry_points:
            (folder / "entry_points.txt").write_text(package.entry_points, "utf-8")


def write_scripts(python: Path, packages: Mapping[str, LocalProject]) -> None:
    """Write the scripts of these packages beside the interpreter of an environment."""
    for package in packages.values():
        for name, reference in package.scripts.items():
            file = python.with_name(name) if _SCRIPT_NAME.fullmatch(name) else None
            target = _SCRIPT_TARGET.match(reference)
            if not (file and target) or file.is_symlink():  # the links are the interpreter
                continue
            quoted = shlex.quote(str(python))
            file.unlink(missing_ok=True)  # it may be a link into the cache of uv
            file.write_text(_SCRIPT.format(python=quoted, module=target[1], function=target[2]))
            file.chmod(0o755)


def is_installed_from(site: Path, folder: Path) -> bool:
    """Return whether an environment has a package that was built from a folder."""
    origins = (json.loads(file.read_bytes()) for file in site.glob("*.dist-info/direct_url.json"))
    return any(origin["url"].rstrip("/") == folder.as_uri() for origin in origins)


def add_module_finder(site: Path) -> None:
    """Let packages that are imported from the checkout find the modules that their build made."""
    shutil.copyfile(Path(__file__).with_name("built_modules.py"), site / "_flowctl_built.py")
    (site / "_flowctl_built.pth").write_text("import _flowctl_built; _flowctl_built.install()\n")


def _stem(name: str, package: LocalProject) -> str:
    return f"{name.replace('-', '_')}-{package.version}"


def _metadata(name: str, package: LocalProject, lines: list[str]) -> str:
    head = ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {package.version}"]
    return "".join(f"{line}\n" for line in (*head, *dict.fromkeys(lines)))
