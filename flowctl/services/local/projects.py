"""The project in a directory: finds its `App`, and writes the first one (`flowctl init`)."""

import json
import keyword
import re
import shlex
import sys
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from flowctl.base.distributions import CLIENT, CLUSTER
from flowctl.base.text.formatting import first_of
from flowctl.errors import InvalidInput, NotText
from flowctl.model.networks.snapshots import MAX_FILES
from flowctl.services.networks.python_flows import project_around
from flowctl.services.networks.recipe_reading import source_text
from flowctl.services.sources.project_files import file_statuses
lazy from flowctl.base.text import texts
lazy from flowctl.services.daemons import distribution

_APP = re.compile(r"^(\w+)\s*(?::[^=\n]+)?=\s*(?:flowctl\.)?App\(", re.MULTILINE)
_IMPORT = re.compile(r"^(?:from|import) flowctl\b", re.MULTILINE)
_TEST = re.compile(r"(?:^|/)(?:tests?/|test_|conftest\.py)")
_TAKEN = {
    "flowctl",
    "agentd",
    "schedulerd",
    "pytest",
    "test",
    "tests",
    "src",
    *sys.stdlib_module_names,
}
_MANIFESTS = ("pyproject.toml", "requirements.txt", "setup.py")
_PYPROJECT = """\
[project]
name = "{name}"
version = "0.1.0"
requires-python = ">=3.15,<4"
{dependencies}

[dependency-groups]
dev = ["pytest"]

[tool.pytest.ini_options]
pythonpath = ["."]
"""
_WITH_FLOWCTL = """\
# flowctl is on no package index, so this names where it was installed from. Hosts skip it.
dependencies = [{requirement}]"""
_WITHOUT_FLOWCTL = """\
# flowctl is on no package index. Add it with its origin: "flowctl-cluster @ file:///PATH". \
Hosts skip it.
dependencies = []"""
_TASKS = '''\
"""The tasks of {name}. `flowctl dev` runs them, and applies each change that you save."""

import logging

from flowctl import App

app = App("{name}", concurrency=2, fork_executors=True)
log = logging.getLogger(__name__)


@app.task(retry=3, timeout="30s")
def greet(name: str) -> str:
    log.info("greeting %s", name)
    remind.options(delay="1h").send(name)
    return f"Hello, {{name}}!"


@app.task
def remind(name: str) -> str:
    return f"Are you still there, {{name}}?"
'''
_TESTS = """\
from {module} import greet, remind


def test_greeting_is_followed_by_a_reminder(local_flow):
    assert greet.call("Ada") == "Hello, Ada!"
    assert local_flow.sent(remind) == [{{"name": "Ada"}}]

    local_flow.advance("1h")
    assert local_flow.results(remind) == ["Are you still there, Ada?"]
"""
_GITIGNORE = "__pycache__/\n.venv/\n.env\n.coverage\n.pytest_cache/\n"


class Found(NamedTuple):
    """An App or a recipe, as commands take it in a folder."""

    place: str
    folder: Path


class Initialized(NamedTuple):
    """The outcome of `init`."""

    files: list[Path]
    """The new ones; none if the project has an App."""
    app: Found
    install: str = ""
    """The command that adds flowctl to the dependencies, if they lack it."""


def find(folder: Path) -> Found:
    """Return the only App of the project around a folder, or else the only recipe in that folder.

    Raises:
        InvalidInput: there is none, or there are several.
    """
    candidates = list(_apps(project_around(folder))) or [
        Found(file.name, folder)
        for file in sorted(folder.glob("*.y*ml"))
        if re.search(r"^(?:processors|source):", source_text(str(file)) or "", re.MULTILINE)
    ]
    if not candidates:
        remedy = "flowctl init writes one; or name it: flowctl dev shop.tasks:app, or --celery shop"
        raise InvalidInput(f"no App and no recipe in {folder}", remedy=remedy)
    if len(candidates) > 1:
        raise InvalidInput(
            f"there are several: {first_of([candidate.place for candidate in candidates])}",
            remedy=f"name one: flowctl dev {candidates[0].place}",
        )
    return candidates[0]


def _apps(root: Path) -> Iterator[Found]:
    """Yield the Apps of a project without importing it; those of tests do not count."""
    with suppress(OSError):
        for path, _ in islice(file_statuses(str(root)), MAX_FILES):
            file = Path(path)
            if file.suffix != ".py" or _TEST.search(file.relative_to(root.resolve()).as_posix()):
                continue
            text = source_text(path) or ""
            if not _IMPORT.search(text):
                continue
            for name in _APP.findall(text):
                base = _import_root(file, root.resolve())
                module = ".".join(file.relative_to(base).with_suffix("").parts)
                yield Found(f"{module.removesuffix('.__init__')}:{name}", base)


def _import_root(file: Path, root: Path) -> Path:
    packages = [
        folder
        for folder in file.parents
        if folder.parent.is_relative_to(root) and _is_package(folder)
    ]
    if packages:
        return packages[-1].parent
    return root / "src" if root / "src" in file.parents else root


def _is_package(folder: Path) -> bool:
    return (folder / "__init__.py").is_file()


def init(folder: Path) -> Initialized:
    """Add a module with an App, its test, and what else a project lacks.

    No existing file is changed.

    Raises:
        InvalidInput: the files cannot be written; then none is left.
    """
    root = folder.resolve()
    if app := next(_apps(root), None):
        return Initialized([], app, _install_command(root))

    package = _package(root)
    name = re.sub(r"[^a-z0-9]+", "-", package.name.lower()).strip("-")[:50]
    tasks = _unused(package, "tasks.py", "flowctl_tasks.py")
    module = f"{package.name}.{tasks.stem}"
    test = _unused(root / "tests", f"test_{tasks.name}", f"test_{package.name}_flowctl.py")

    files = {tasks: _TASKS.format(name=name), test: _TESTS.format(module=module)}
    optional = {package / "__init__.py": "", root / ".gitignore": _GITIGNORE}
    if not any((root / manifest).exists() for manifest in _MANIFESTS):
        optional[root / "pyproject.toml"] = _PYPROJECT.format(
            name=name, dependencies=_dependencies()
        )
    files |= {file: text for file, text in optional.items() if not file.exists()}

    _write(files)
    return Initialized(
        sorted(files), Found(f"{module}:app", package.parent), _install_command(root)
    )


def _package(root: Path) -> Path:
    """Return the package that has the name of the project or is its only one; else a new one."""
    name = root.name
    with suppress(OSError, NotText, ValueError, KeyError, TypeError):
        name = str(tomllib.loads(texts.read(root / "pyproject.toml"))["project"]["name"])
    name = re.sub(r"[^a-z0-9]+", "_", name.lower()).strip("_")

    base = root / "src" if any(root.glob("src/*/__init__.py")) else root
    packages = [file.parent for file in base.glob("*/__init__.py")]
    packages = [
        folder
        for folder in packages
        if folder.name not in _TAKEN and re.fullmatch(r"[A-Za-z]\w*", folder.name)
    ]
    if len(packages) == 1:
        return packages[0]

    if not name[:1].isalpha() or keyword.iskeyword(name) or name in _TAKEN:
        name = f"app_{name}".rstrip("_")
    return base / (f"{name}_tasks" if (base / f"{name}.py").exists() else name)


def _unused(folder: Path, *names: str) -> Path:
    """Return the first of these files for which neither a module nor a package exists."""
    for file in (folder / name for name in names):
        if not (file.exists() or file.with_suffix("").exists()):
            return file
    raise InvalidInput(f"{folder / names[-1]} exists, but has no App", remedy="rename it")


def _write(files: dict[Path, str]) -> None:
    written = []
    try:
        for file, text in files.items():
            file.parent.mkdir(parents=True, exist_ok=True)
            with file.open("x", encoding="utf-8") as stream:
                written.append(file)
                stream.write(text)
    except OSError as error:
        for file in written:
            file.unlink()
        raise InvalidInput(f"cannot write {error.filename}: {error.strerror}") from error


def _dependencies() -> str:
    requirement = distribution.direct_requirement()
    if not requirement:
        return _WITHOUT_FLOWCTL
    return _WITH_FLOWCTL.format(requirement=json.dumps(requirement, ensure_ascii=False))


def _install_command(root: Path) -> str:
    """Return the command that adds flowctl by its origin.

    On an index, its name could belong to another project.
    """
    manifests = "".join(source_text(str(root / name)) or "" for name in _MANIFESTS)
    if CLUSTER in manifests or CLIENT in manifests:
        return ""
    requirement = distribution.direct_requirement()
    package = shlex.quote(requirement) if requirement else "PATH_OF_FLOWCTL"
    for lock, tool in (("uv.lock", "uv"), ("poetry.lock", "poetry")):
        if (root / lock).exists():
            return f"{tool} add {package}"
    return f"pip install {package}"
