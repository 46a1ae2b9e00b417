"""What a pyproject.toml declares: Python versions, import folders, extras and groups.

The functions `add_...` record a package of the project in `Dependencies`. The package is imported
from its folder, so that an edit needs no build; an archive or a package with extension modules is
installed.
"""

import posixpath
import re
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import PurePosixPath

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import InvalidVersion, Version

from flowctl.errors import NotText
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    LocalProject,
    Table,
    dig,
    normal,
    select,
)
from flowctl.recipe.syntax.requirements import ARCHIVES

_CLAUSE = re.compile(r"(\^|~=|~|[<>=!]=|[<>=])?\s*(\d[\w.*+!-]*)")
_COMPILERS = ("maturin", "scikit_build_core", "mesonpy")
"""Build backends for extension modules."""
_EXTENSIONS = re.compile(r"^[^#\n]*\b(ext_modules|rust_extensions|cffi_modules)\b", re.MULTILINE)
_SETUP_METADATA = re.compile(r"^\[(metadata|options)\]", re.MULTILINE)
_PACKAGE_DIR = re.compile(r"""package_dir\s*=\s*(?:\{\s*['"]{2}\s*:\s*['"]|=\s*)([\w./-]+)""")
"""The folder of all packages, in setup.py or setup.cfg."""


def file_in(folder: str) -> str:
    """Return the path of the pyproject.toml of a folder."""
    return posixpath.normpath(posixpath.join(folder, "pyproject.toml"))


def own_name(table: Table) -> str:
    """Return the normalized name of the project; empty if it has none."""
    return canonicalize_name(
        dig(table, "project", "name") or dig(table, "tool", "poetry", "name") or ""
    )


def is_static(table: Table) -> bool:
    """Return whether the dependencies are known without a build of the package."""
    is_dynamic = "dependencies" in dig(table, "project", "dynamic")
    return bool(
        dig(table, "tool", "poetry", "dependencies") or ("project" in table and not is_dynamic)
    )


def is_package(dependencies: Dependencies, folder: str) -> bool:
    """Return whether a folder can be built; pyproject.toml may have only groups and settings."""
    table = dependencies.table(file_in(folder))
    backend = dig(table, "build-system", "build-backend") or "setuptools"
    return bool(
        "project" in table
        or own_name(table)
        or not backend.startswith("setuptools")
        or dependencies.exists(f"{folder}/setup.py")
        or _SETUP_METADATA.search(_setup_text(dependencies, folder))
    )


def required_python(table: Table) -> str:
    """Return the versions of Python that a project allows; `||` separates alternatives."""
    text = dig(table, "project", "requires-python") or dig(
        table, "tool", "poetry", "dependencies", "python"
    )
    return text or ""


def allows(constraint: str, version: str) -> bool:
    """Return whether a version satisfies a constraint in the standard syntax, or in that of Poetry.

    >>> allows("^3.9", "3.12.1"), allows("~3.9 || >=3.13", "3.12.1")
    (True, False)
    """
    alternatives = (SpecifierSet(specifiers(part)) for part in re.split(r"\|+", constraint))
    return any(alternative.contains(version, prereleases=True) for alternative in alternatives)


def specifiers(constraint: str) -> str:
    """Return a constraint of Poetry in the standard syntax; of alternatives, the last one.

    >>> specifiers("^0.2.3"), specifiers("~1.2"), specifiers("1.*"), specifiers("*")
    ('>=0.2.3,<0.3', '>=1.2,<1.3', '==1.*', '')
    """
    clauses = []
    for operator, version in _CLAUSE.findall(constraint.rpartition("|")[2]):
        if operator not in ("^", "~"):
            clauses.append(("==" if operator in ("", "=") else operator) + version)
            continue
        numbers = [int(part) for part in re.findall(r"(?:^|\.)(\d+)", version)]
        first = next(
            (raised_index for raised_index, number in enumerate(numbers) if number),
            len(numbers) - 1,
        )
        raised_index = first if operator == "^" else min(1, len(numbers) - 1)
        limit = ".".join(map(str, [*numbers[:raised_index], numbers[raised_index] + 1]))
        clauses.append(f">={version.removesuffix('.*')},<{limit}")
    return ",".join(clauses)


def add_path(dependencies: Dependencies, place: str) -> bool:
    """Add a folder or an archive of the project; return whether it is imported, not installed."""
    if not place.lower().endswith(ARCHIVES) and add_folder(dependencies, place):
        return True
    dependencies.installed.add(place)
    return False


def add_folder(dependencies: Dependencies, folder: str) -> bool:
    """Make the package in a folder importable from where its build backend would look for it.

    Return False for one with extension modules, which must be installed. If that contains the code
    of the processor, its Python modules are imported from the folder all the same.
    """
    table = dependencies.table(file_in(folder))
    setup = _setup_text(dependencies, folder)
    dependencies.settings[file_in(folder)] = _settings(table)

    is_compiled = _is_compiled(table, setup)
    if is_compiled and folder not in dependencies.compiled:
        dependencies.compiled.append(folder)
    if not is_compiled or PurePosixPath(dependencies.home).is_relative_to(folder):
        _add_import_path(dependencies, folder, table, setup)

    if not is_compiled and re.fullmatch(r"[a-z0-9-]+", name := own_name(table)):
        version = dig(table, "project", "version") or dig(table, "tool", "poetry", "version") or "0"
        groups = _entry_points(table)
        scripts = groups["gui_scripts"] | groups["console_scripts"]
        package = LocalProject(_normal_version(version), _entry_points_text(groups), scripts)
        if name not in dependencies.imported:
            dependencies.warnings += _dynamic_warnings(
                file_in(folder), name, table, package.version
            )
        dependencies.imported.setdefault(name, package)

    return not is_compiled


def _dynamic_warnings(file: str, name: str, table: Table, version: str) -> Iterator[str]:
    """Yield warnings for metadata that only a build backend knows; the package is not built."""
    dynamic = dig(table, "project", "dynamic") or ()
    remedy = f"if they need that, write it into {file}"
    if "version" in dynamic and version == "0":
        yield (
            f"{name} has a dynamic version, so importlib.metadata gives tasks the version 0; "
            f"{remedy}"
        )
    if any(key in dynamic for key in ("entry-points", "scripts", "gui-scripts")):
        yield (
            f"{name} has dynamic entry points, so tasks find only those in its pyproject.toml; "
            f"{remedy}"
        )
    if _has_script_files(table):
        yield f"hosts do not install the script files of {name}; tasks can run them by their paths"


def _has_script_files(table: Table) -> bool:
    of_poetry = dig(table, "tool", "poetry", "scripts").values()
    return bool(
        dig(table, "tool", "setuptools", "script-files")
        or dig(table, "tool", "hatch", "build", "targets", "wheel", "shared-scripts")
        or not all(map(_function_of, of_poetry))
    )


def _normal_version(text: str) -> str:
    try:
        return str(Version(text))
    except InvalidVersion:
        return "0"


def _settings(table: Table) -> list[object]:
    """Return the tables that decide what is installed; those of linters and the like do not."""
    keys = ("project", "dependency-groups", "build-system", "tool.uv", "tool.poetry")
    return [dig(table, *key.split(".")) for key in keys]


def _add_import_path(dependencies: Dependencies, folder: str, table: Table, setup: str) -> None:
    tool = dig(table, "tool")
    packages = dig(tool, "setuptools", "packages")
    declared_folders = [
        dig(tool, "setuptools", "package-dir", ""),
        *(dig(packages, "find", "where") if isinstance(packages, dict) else ()),
        *(package.get("from") for package in dig(tool, "poetry", "packages")),
        *map(posixpath.dirname, dig(tool, "hatch", "build", "targets", "wheel", "packages")),
        dig(tool, "uv", "build-backend", "module-root"),
        dig(tool, "maturin", "python-source"),
        *_PACKAGE_DIR.findall(setup),
    ]

    if (
        not any(declared_folders)
        and dependencies.read(posixpath.normpath(f"{folder}/src/__init__.py")) is None
    ):
        declared_folders = ["src"]

    dependencies.folders += filter(
        None,
        (
            dependencies.inside(folder, declared_folder)
            for declared_folder in (".", *filter(None, declared_folders))
        ),
    )


def _setup_text(dependencies: Dependencies, folder: str) -> str:
    try:
        files = (posixpath.normpath(f"{folder}/{name}") for name in ("setup.py", "setup.cfg"))
        return "\n".join(dependencies.read(file) or "" for file in files)
    except NotText:  # Python files may declare another encoding
        return ""


def _is_compiled(table: Table, setup: str) -> bool:
    return bool(
        str(dig(table, "build-system", "build-backend")).startswith(_COMPILERS)
        or dig(table, "tool", "setuptools", "ext-modules")
        or dig(table, "tool", "setuptools-rust")
        or dig(table, "tool", "poetry", "build")
        or _EXTENSIONS.search(setup)
    )


def _entry_points(table: Table) -> dict[str, dict[str, str]]:
    """Return the references to functions, by group and name."""
    project = dig(table, "project")
    poetry = dig(table, "tool", "poetry")
    groups = {
        "console_scripts": dig(project, "scripts") or dig(poetry, "scripts"),
        "gui_scripts": dig(project, "gui-scripts"),
        **(dig(project, "entry-points") or dig(poetry, "plugins")),
    }
    return {
        group: {name: target for name, value in points.items() if (target := _function_of(value))}
        for group, points in groups.items()
    }


def _function_of(entry_point: str | Table) -> str:
    """Return the reference of an entry point, which may be a table of Poetry; empty for a file."""
    if isinstance(entry_point, str):
        return entry_point
    is_function = entry_point.get("type") == "console"
    return str(entry_point["reference"] if is_function else entry_point.get("callable", ""))


def _entry_points_text(groups: dict[str, dict[str, str]]) -> str:
    lines = []
    for group, points in groups.items():
        if points:
            lines += [f"[{group}]", *(f"{name} = {target}" for name, target in points.items())]
    return "".join(f"{line}\n" for line in lines)


def requirements(
    dependencies: Dependencies, table: Table, extras: Sequence[str], groups: Sequence[str]
) -> list[Requirement]:
    """Return what a project requires directly on this interpreter.

    Raises:
        ValueError: it lacks one of the extras or groups.
    """
    poetry = dig(table, "tool", "poetry")
    main = list(_of_poetry(dependencies, dig(poetry, "dependencies"), is_optional=False))
    optional = list(_of_poetry(dependencies, dig(poetry, "dependencies"), is_optional=True))
    known_extras = {
        extra: [
            line for line in optional if canonicalize_name(Requirement(line).name) in normal(names)
        ]
        for extra, names in dig(poetry, "extras").items()
    } | dig(table, "project", "optional-dependencies")

    lines = [
        *(dig(table, "project", "dependencies") or main),
        *_group_requirements(dependencies, table, groups),
    ]

    pending = [*lines, *select("extra", extras, known_extras)]
    selected = set(extras)
    needed = []
    for line in pending:
        requirement = Requirement(line)
        if not dependencies.applies(str(requirement.marker or ""), selected):
            continue
        if canonicalize_name(requirement.name) == own_name(table):  # an extra that includes others
            pending += select(
                "extra", included := set(normal(requirement.extras)) - selected, known_extras
            )
            selected |= included
        else:
            requirement.marker = None
            needed.append(requirement)

    return needed


def _group_requirements(
    dependencies: Dependencies, table: Table, names: Sequence[str]
) -> Iterator[str]:
    standard = dig(table, "dependency-groups")
    members_by_group = {
        str(canonicalize_name(name)): list(members) for name, members in standard.items()
    }

    poetry = dig(table, "tool", "poetry")
    for name, group in dig(poetry, "group").items():
        members = members_by_group.setdefault(canonicalize_name(name), [])
        members += _of_poetry(dependencies, dig(group, "dependencies"), is_optional=False)
        members += ({"include-group": other} for other in dig(group, "include-groups"))
    if older := dig(poetry, "dev-dependencies"):
        members_by_group.setdefault("dev", []).extend(
            _of_poetry(dependencies, older, is_optional=False)
        )
    if older := dig(table, "tool", "uv", "dev-dependencies"):
        members_by_group.setdefault("dev", []).extend(older)

    pending = list(names)
    for name in pending:
        for member in select("group", [name], members_by_group):
            if isinstance(member, str):
                yield member
            elif (other := canonicalize_name(member["include-group"])) not in pending:
                pending.append(other)


def _of_poetry(dependencies: Dependencies, table: Table, *, is_optional: bool) -> Iterator[str]:
    """Yield the names, extras and versions in a table of Poetry that apply to this interpreter."""
    for name, keys in _entries(table):
        if (
            is_here(dependencies, keys)
            and name != "python"
            and keys.get("optional", False) == is_optional
        ):
            yield f"{name}[{','.join(keys.get('extras', ()))}]{specifiers(keys.get('version', ''))}"


def is_here(dependencies: Dependencies, keys: Table, extras: Sequence[str] = ()) -> bool:
    """Return whether a Poetry dependency or uv source applies to this platform and Python."""
    return (
        keys.get("platform", "linux") == "linux"
        and allows(keys.get("python", ""), dependencies.python)
        and dependencies.applies(keys.get("markers") or keys.get("marker", ""), extras)
    )


def _entries(table: Table) -> Iterator[tuple[str, Table]]:
    """Yield each form of each package in a table of Poetry, or in the sources of uv."""
    for name, value in table.items():
        for form in value if isinstance(value, list) else [value]:
            yield canonicalize_name(name), {"version": form} if isinstance(form, str) else form


def poetry_lists(table: Table) -> list[dict[str, object]]:
    """Return the tables in which Poetry lists dependencies."""
    poetry = dig(table, "tool", "poetry")
    groups = [poetry, *dig(poetry, "group").values()]
    return [dig(poetry, "dev-dependencies"), *(dig(group, "dependencies") for group in groups)]


def standard_lists(table: Table) -> list[list[object]]:
    """Return the lists of requirements of the project, its extras and its groups."""
    return [
        dig(table, "project", "dependencies") or [],
        *dig(table, "project", "optional-dependencies").values(),
        *dig(table, "dependency-groups").values(),
    ]


def sources_of(table: Table) -> Iterator[tuple[str, Table]]:
    """Yield the packages for which uv or Poetry has settings, such as a path or a repository."""
    for packages in (dig(table, "tool", "uv", "sources"), *poetry_lists(table)):
        yield from _entries(packages)


def is_member(table: Table, folder: str) -> bool:
    """Return whether a folder belongs to the uv workspace that a pyproject.toml declares.

    `folder` is relative to that file.
    """
    keys = dig(table, "tool", "uv", "workspace")

    def is_in(key: str) -> bool:
        return any(fnmatchcase(folder, posixpath.normpath(pattern)) for pattern in dig(keys, key))

    return is_in("members") and not is_in("exclude")
