"""The interpreter that runs programs in containers: a copy of the Python that runs the agent.

It is started through its own dynamic loader and finds its libraries beside itself, so it uses
nothing of the image: that may have no Python, an old one, or another C library. Functions run on
the Python of their image.
"""

import hashlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from agentd.containers.engine import MOUNT
from agentd.execution.launch import PROGRAM
from agentd.execution.os_user import share_tree
from agentd.provisioning.builds import BuildLog, build_once, run
from flowctl.base.clock import Clock
from flowctl.base.system import processes

FOLDER = "pythons"
"""The folder of the copies in the cache."""
PLACE = f"{MOUNT}/python"
"""The folder in containers where a copy is mounted."""
IN_IMAGE = "python3"
"""The command of the Python that an image contains."""
PRELOAD = "LD_PRELOAD"
_SECONDS = 120.0
_UNUSED = shutil.ignore_patterns(
    *("__pycache__", "site-packages", "dist-packages", "config-*", "test", "tests", "_test*"),
    *("ensurepip", "idlelib", "pydoc_data", "readline.*", "tkinter", "_tkinter.*", "turtledemo"),
)
"""Parts of the standard library that no executor imports."""
_LIBRARY = re.compile(r"^\t(?:(\S+) => )?(/.+) \(0x[0-9a-f]+\)$", re.MULTILINE)
"""A line of the loader's listing: the name by which a library is requested, and its file."""
_IMPORT = (
    "import sys; sys.path.append(sys.argv[1]); "
    "import ctypes, runtime.container, runtime.main, runtime.programs"
)


def command(folder: str | Path = PLACE) -> list[str]:
    """Return the command that starts the copy in `folder`; Python's variables do not affect it."""
    return [
        *(f"{folder}/ld.so", "--library-path", f"{folder}/lib", f"{folder}/bin/python3"),
        *("-I", "-S"),
    ]


def without_preload(value: str) -> list[str]:
    """Return the options for an image whose variable LD_PRELOAD has this value.

    The copy must not load libraries that are meant for the programs of the image.
    """
    return [f"--env={PRELOAD}="] if value else []


def prepare(cache: Path, log: BuildLog, clock: Clock) -> str:
    """Return the folder of the copy, which is made if the cache has none.

    Raises:
        BuildFailed: the Python of this agent cannot be copied.
    """
    program = Path(processes.own_program())
    loader = _loader(log)
    files = [
        (str(file), file.stat().st_size, file.stat().st_mtime_ns) for file in (program, loader)
    ]
    identity = repr((sys.version, *files))
    folder = cache / FOLDER / hashlib.sha256(identity.encode()).hexdigest()[:24]
    build_once(folder, lambda work: _copy(program, loader, work, log), clock=clock)
    share_tree(folder)
    return str(folder)


def _copy(program: Path, loader: Path, folder: Path, log: BuildLog) -> None:
    """Copy an interpreter with its loader, its libraries and the standard library."""
    source = Path(os.__file__).parent
    modules = folder / sys.platlibdir / source.name
    shutil.copytree(source, modules, ignore=_UNUSED, ignore_dangling_symlinks=True)
    (folder / "lib").mkdir(exist_ok=True)
    (folder / "bin").mkdir()
    shutil.copy2(program, folder / "bin" / "python3")
    shutil.copy2(loader, folder / "ld.so")
    _copy_libraries(loader, program, folder)
    for module in modules.glob("lib-dynload/*.so"):
        if not _copy_libraries(loader, source / "lib-dynload" / module.name, folder):
            module.unlink()  # it would take the libraries of the image
    # This tries the copy, and compiles the modules that executors import.
    trial = [*command(folder), "-c", _IMPORT, str(PROGRAM.parents[1])]
    run(trial, "copying the Python of the agent", log=log, timeout=_SECONDS)


def _loader(log: BuildLog) -> Path:
    """Return the dynamic loader of this process."""
    mapped = map(Path, processes.own_mapped_files())
    loader = next((file for file in mapped if re.fullmatch(r"ld\S*\.so[.\d]*", file.name)), None)
    if loader is None:
        remedy = "run agentd with a Python that is linked dynamically"
        raise log.fail("the Python of the agent has no dynamic loader", remedy=remedy)
    return loader


def _copy_libraries(loader: Path, file: Path, folder: Path) -> bool:
    """Copy the libraries that a program or module needs; return whether all were found."""
    listed = subprocess.run(
        [str(loader), "--list", str(file)],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    if listed.returncode or "not found" in listed.stdout:
        return False
    for name, path in _LIBRARY.findall(listed.stdout):
        copy = folder / "lib" / Path(name or path).name
        if not copy.exists():
            shutil.copy2(path, copy)
    return True
