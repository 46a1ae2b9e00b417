"""Imports an application on its project's Python; reports its tasks and what the import used.

It runs in a separate process, which `services/sources/probes.py` starts. `Report` there describes
the keys of the report.
"""

from __future__ import annotations

import builtins
import json
import os
import re
import site
import sys
import traceback
import warnings
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from importlib import import_module, metadata
from importlib.util import find_spec
from typing import Any, NoReturn

from flowctl.portable.applications.settings import STANDARD_LIBRARY, setting_fields
from flowctl.portable.applications.variables import VariableWatch
from flowctl.portable.django_settings import django_settings
from flowctl.portable.tasks.lasting_folder import FILES_VARIABLE

_PORTABLE = os.path.dirname(os.path.dirname(__file__))
MODULES = "modules"
"""In place of a framework: the target is an `App` or a class, whose tasks are known already."""
_DESCRIBERS = {
    MODULES: "flowctl.portable.applications.modules",
    "celery": "flowctl.portable.celery.description",
    "django": "flowctl.portable.django.description",
}
"""Modules whose `describe(target)` returns the fields of `probes.Description`, or raises
`LookupError`.
"""
NETWORK_VARIABLE = "FLOWCTL_NETWORK"
TIME_LIMIT = 300
"""Seconds that an import may take."""
_WARNING_LENGTH = 300
_OF_SYSTEM = ("/proc/", "/sys/", "/dev/", "/run/", "/usr/share/", "/usr/lib/", "/etc/ssl/")
_OF_FLOWCTL = ("__main__", "flowctl", "flowctl_executor", "agentd", "schedulerd")


def main(
    peak_memory: Callable[[], int],
    alarm: Callable[..., AbstractContextManager[None]],
    framework: str,
    target: str,
    project: str,
    report_file: str,
) -> NoReturn:
    """Write the fields of `probes.Report` to a file, and end the process."""
    named = filter(None, [*os.environ.get("PYTHONPATH", "").split(os.pathsep), site.USER_SITE])
    added = [path for path in map(os.path.abspath, named) if path in sys.path]
    installed = [*sys.path]
    environ = dict(os.environ)

    sys.path[:0] = [os.getcwd(), *filter(os.path.isdir, [os.path.abspath("src")])]
    sys.argv[:] = [target]

    variables, opened, imported = VariableWatch(project), _watch_files(), _watch_imports()
    report: dict[str, Any] = {"python": "{}.{}".format(*sys.version_info)}
    report["import_warnings"] = _watch_warnings()
    timer = ExitStack()
    timer.enter_context(alarm(TIME_LIMIT, TIME_LIMIT, _time_out))

    try:
        if framework != MODULES and find_spec(framework) is None:
            report["missing"] = framework
        else:
            report["description"] = import_module(_DESCRIBERS[framework]).describe(target)
            report.update(
                setting_fields(project),
                configuration=_configuration(opened),
                own_import_path=_own_import_path(installed),
                databases=list(_sqlite_files()),
                outer_code=_outer_code(installed),
                added_code=_added_code(installed),
                distributions=list(_distributions(imported)),
                versions=_versions(),
            )
    except BaseException as error:
        report.update(_failure(error))
    timer.close()

    report["modules"] = [os.path.realpath(file) for file in _module_files().values()]
    report["opened"] = _opened_files(opened)
    report.update(
        variables=sorted(variables.names), reads=variables.reads, environ=dict(os.environ)
    )
    _add_loaded_network(report.get("description", {}), environ)
    report["packages"] = [path for path in added if os.path.isdir(path)]
    report.update(interpreter=sys.executable, memory=peak_memory())

    with open(report_file, "w", encoding="utf-8", errors="replace") as stream:
        json.dump(report, stream, ensure_ascii=False)
    os._exit(0)  # modules may have started threads


def _opened_files(opened: set[str]) -> list[str]:
    """Return the real paths of the files that were read, and the links to files and modules."""
    here = [os.getcwd()]

    def is_link(file: str) -> bool:
        leads_outside = not _is_within(os.path.realpath(file), here)
        return _is_within(file, here) and (os.path.islink(file) or leads_outside)

    files = [os.path.abspath(file) for file in [*opened] if os.path.isfile(file)]
    links = filter(is_link, [*files, *_module_files().values()])
    return [*map(os.path.realpath, files), *links]


def _add_loaded_network(description: dict[str, Any], before: dict[str, str]) -> None:
    """Count a network as chosen if the import has set its variable, as `load_dotenv()` does."""
    named = os.environ.get(NETWORK_VARIABLE)
    is_loaded = named and named != before.get(NETWORK_VARIABLE)
    if description and is_loaded and not description["is_chosen"]:
        description.update(network=named, is_chosen=True)


def _time_out(*_: object) -> NoReturn:
    raise SystemExit(f"the import did not end within {TIME_LIMIT} seconds")


def _failure(error: BaseException) -> dict[str, Any]:
    frames = [(frame.filename, frame.lineno) for frame in traceback.extract_tb(error.__traceback__)]
    if type(error) is LookupError and frames[-1][0].startswith(_PORTABLE):
        return {"refusal": str(error)}
    if isinstance(error, SyntaxError):
        frames.append((error.filename or "", error.lineno))
    lines = traceback.format_exception_only(type(error), error)
    return {
        "error": lines[-1 if isinstance(error, SyntaxError) else 0].strip(),
        "frames": frames,
        "missing": (error.name or "") if isinstance(error, ModuleNotFoundError) else "",
    }


def _watch_warnings() -> list[str]:
    """Return the list that gets the warnings that Python would print, as `FILE:LINE: TEXT`."""
    texts: list[str] = []
    folder = os.path.join(os.getcwd(), "")

    def show(message: Any, _category: Any, file: str, line: int, *_: Any, **__: Any) -> None:
        name = file.rpartition(f"-packages{os.sep}")[2].removeprefix(folder)
        text = f"{name}:{line}: {' '.join(str(message).split())[:_WARNING_LENGTH]}"
        if text not in texts:
            texts.append(text)

    warnings.showwarning = show  # type: ignore[assignment]
    return texts


def _watch_files() -> set[str]:
    """Return the set that gets the path of each file that is opened for reading.

    Paths of bytes do not count; `celery/code_scan.py` relies on that.
    """
    paths: set[str] = set()

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        is_read = event == "open" and not arguments[2] & (os.O_WRONLY | os.O_RDWR)
        if is_read and isinstance(arguments[0], (str, os.PathLike)):
            paths.add(str(arguments[0]))

    sys.addaudithook(audit)
    return paths


def _watch_imports() -> set[str]:
    """Return the set that gets the modules that the project, not a library, imports."""
    names: set[str] = set()
    original = builtins.__import__
    folder = os.path.join(os.getcwd(), "")

    def watched(name: str, *arguments: Any, **options: Any) -> Any:
        # An `import` statement passes globals, locals, fromlist and level.
        is_absolute = arguments[3:] == (0,) and isinstance(arguments[0], dict)
        file = str(arguments[0].get("__file__")) if is_absolute else ""
        if file.startswith(folder) and "site-packages" not in file:
            names.add(name)
        return original(name, *arguments, **options)

    builtins.__import__ = watched
    return names


def _distributions(imported: set[str]) -> Iterator[str]:
    """Yield the installed packages that have these modules, or Django's applications."""
    tops = {name.partition(".")[0] for name in (*imported, *_django_setting("INSTALLED_APPS", ()))}
    for package in metadata.distributions():
        if tops.intersection(
            re.findall(r"(?m)^(\w+)(?:/|\.py,|\.\S*(?:so|pyd),)", package.read_text("RECORD") or "")
        ):
            yield str(package.metadata["Name"])


def _versions() -> dict[str, str]:
    """Return the versions of the installed packages.

    Of several copies, the first on the import path is in use.
    """
    packages = (package.metadata for package in reversed(list(metadata.distributions())))
    return {str(fields["Name"]): str(fields["Version"]) for fields in packages if "Name" in fields}


def _configuration(opened: set[str]) -> list[str]:
    """Return the files that were read, except code and files of packages or of the system."""
    temporary = os.environ.get(FILES_VARIABLE, "/dev")
    skipped = (*_OF_SYSTEM, os.path.join(temporary, ""), STANDARD_LIBRARY)
    files = {os.path.abspath(file) for file in [*opened] if os.path.isfile(file)}
    return sorted(
        file
        for file in files - set(_module_files().values())
        if not file.startswith(skipped) and not file.endswith(".pyc")
        if not (file.endswith(".py") and _is_within(file, [os.getcwd()]))
        if not re.search(r"/(?:site-packages|dist-packages|\.git|[^/]+\.egg-info)/", _slashed(file))
    )


def _own_import_path(import_path: list[str]) -> list[str]:
    """Return the import path without packages.

    It includes the folders that editable installations find in other ways.
    """
    tops = (file for name, file in _module_files().items() if "." not in name)
    folders = {os.path.dirname(re.sub(r"[/\\]__init__\.py$", "", file)) for file in tops}
    candidates = [*import_path, *sorted(folders - {*map(os.path.abspath, sys.path)})]
    return [folder for folder in map(os.path.realpath, candidates) if "-packages" not in folder]


def _added_code(import_path: list[str]) -> list[str]:
    """Return the modules from the folders that the import has added to the import path."""
    added = [os.path.abspath(folder) for folder in sys.path if folder not in import_path]
    files = (file for file in _module_files().values() if _is_within(file, added))
    return sorted(
        file for file in files if not _is_within(file, [os.getcwd(), *filter(None, import_path)])
    )


def _outer_code(import_path: list[str]) -> list[str]:
    """Return the places of installed packages, and of other imported ones outside this folder."""
    known = [STANDARD_LIBRARY, os.getcwd()]
    places = {
        folder
        for folder in map(os.path.abspath, filter(os.path.isdir, import_path))
        if folder.endswith("-packages") or not _is_within(folder, known)
    }
    for name, file in {**dict(_editable_files()), **_module_files()}.items():
        is_top = "." not in name and name not in _OF_FLOWCTL
        if is_top and os.path.isfile(file) and not _is_within(file, [*known, *places]):
            places.add(os.path.dirname(file) if os.path.basename(file) == "__init__.py" else file)
    return sorted(places)


def _editable_files() -> Iterator[tuple[str, str]]:
    """Yield the top modules of editable installations with their files.

    Tasks may import them only when they run.
    """
    for package in metadata.distributions():
        if not re.search(r'"editable":\s*true', package.read_text("direct_url.json") or ""):
            continue
        usual = re.sub(r"\W", "_", str(package.metadata["Name"])).lower()
        for name in (package.read_text("top_level.txt") or usual).split():
            spec = find_spec(name) if name.isidentifier() and name not in sys.modules else None
            if spec and spec.origin:
                yield name, spec.origin


def _module_files() -> dict[str, str]:
    """Return the absolute path of each imported module that has a file."""
    modules = [*sys.modules.copy().items()]
    files = ((name, getattr(module, "__dict__", {}).get("__file__")) for name, module in modules)
    return {name: os.path.abspath(file) for name, file in files if isinstance(file, str)}


def _is_within(path: str, folders: list[str]) -> bool:
    return any(f"{path}{os.sep}".startswith(os.path.join(folder, "")) for folder in folders)


def _slashed(path: str) -> str:
    return path.replace(os.sep, "/")


def _django_setting(name: str, default: Any) -> Any:
    return getattr(django_settings(), name, default)


def _sqlite_files() -> Iterator[str]:
    """Yield the SQLite databases of Django whose paths may depend on the directory of the code."""
    for options in _django_setting("DATABASES", {}).values():
        name = str(options.get("NAME") or ":memory:")
        is_given = os.path.isabs(name) and any(name in value for value in os.environ.values())
        is_sqlite = str(options.get("ENGINE")).endswith(("sqlite3", "spatialite"))
        if is_sqlite and "memory" not in os.path.basename(name) and not is_given:
            yield os.path.realpath(name)
