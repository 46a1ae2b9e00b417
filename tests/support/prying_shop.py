"""A project that plants a made-up secret in each place of its app, and pries into other places."""

import json
import shutil
from pathlib import Path
from typing import Any

from tests.support import prying
from tests.support.wheels import local_package

PLANTED = "planted-4711-0815-of-production"
NOTHING: dict[str, Any] = {"read": [], "write": [], "signal": [], "run": []}
_APP = '''
import getpass, os, subprocess, sys, tempfile, time
from pathlib import Path
from flowctl import App
import prying

app = App("shop", concurrency=1, {options})

@app.task
def plant() -> dict:
    """Write the secret to all folders, and return what another app might try."""
    key = os.environ["BANK_KEY"]
    print("the key is", key)
    folders = (os.environ["FLOWCTL_FILES"], os.environ["HOME"], tempfile.gettempdir(), ".")
    files = [str(Path(folder, "planted").resolve()) for folder in folders]
    for file in files:
        Path(file).write_text(key)
        os.chmod(file, 0o666)

    code = [__file__, *([sys.modules["tinypkg"].__file__] if built() is not None else [])]
    process = [f"/proc/{{pid}}/environ" for pid in (os.getpid(), os.getppid())]
    return {{"read": files + code + process, "write": files + code, "signal": [os.getpid(), os.getppid()]}}

@app.task
def pry(targets: dict) -> list[str]:
    return prying.pry(targets)

@app.task
def pry_as(targets: dict) -> dict:
    return {{"pid": os.getpid(), "found": prying.pry(targets)}}

@app.task
def built() -> list[str] | None:
    """Return what the build has achieved; None without the package."""
    try:
        import tinypkg
    except ImportError:
        return None
    return tinypkg.FOUND

@app.task
def who() -> dict:
    subprocess.run("echo from a program > /dev/stdout", shell=True, check=True)
    Path(os.environ["FLOWCTL_FILES"], "own").touch()
    return {{"uid": os.geteuid(), "pid": os.getpid(), "files": os.environ["FLOWCTL_FILES"]}}

@app.task
def double(data: bytes) -> bytes:
    return data * 2

@app.task
def hang() -> None:
    daemon = subprocess.Popen(["sleep", "1000"], start_new_session=True)
    Path(os.environ["FLOWCTL_FILES"], "hanging").write_text(f"{{daemon.pid}} {{tempfile.mkstemp()[1]}}")
    time.sleep(1000)
'''
_BACKEND = """
import json, prying
found = prying.pry(json.loads({targets!r}))
open('tinypkg.py', 'w').write(f'FOUND = {{found}}')
"""
PRODUCTION = "processors: {tasks: {env: {BANK_KEY: {secret: bank-key}}}}"
"""The recipe that gives production its secret."""


def write_project(folder: Path, options: str = "", of_build: dict[str, Any] | None = None) -> Path:
    """Write the project with options of its app; with `of_build`, a package pries into these targets."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "pyproject.toml").touch()
    (folder / "production.yaml").write_text(PRODUCTION)
    shutil.copy(prying.__file__, folder)

    if of_build is not None:
        local_package(folder / "lib", "")
        shutil.copy(prying.__file__, folder / "lib")
        with (folder / "lib/backend.py").open("a") as backend:
            backend.write(_BACKEND.format(targets=json.dumps(of_build)))
        shutil.make_archive(str(folder / "tinypkg-1.0"), "gztar", folder, "lib")
        shutil.rmtree(folder / "lib")
        options = f'requirements=["./tinypkg-1.0.tar.gz"], {options}'

    (folder / "shop.py").write_text(_APP.format(options=options))
    return folder
