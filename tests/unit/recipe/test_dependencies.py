"""The packages that the files of a project name."""

from __future__ import annotations

from typing import Any

import pytest

from flowctl.errors import InvalidInput
from flowctl.model.networks.source import Source, SourceKind
from flowctl.recipe.dependencies.collected import Dependencies
from flowctl.recipe.dependencies.detect import read_dependencies, required_python

PYPROJECT = """
[project]
name = "shop"
requires-python = ">=3.10"
dependencies = ["web[fast]>=1", "common", "flowctl-cluster", "old; python_version < '3.11'"]
optional-dependencies = {PDF_x = ["pdf"], all = ["shop[pdf-x]"]}
[dependency-groups]
dev = ["test"]
worker = [{include-group = "dev"}]
[tool.uv.sources]
common = {path = "libs/common"}
flowctl-cluster = {path = "../elsewhere"}
"""
COMMON = {"libs/common/pyproject.toml": '[project]\nname = "common"\ndependencies = ["base"]'}
UV_LOCK = """
version = 1
[[package]]
name = "shop"
source = { editable = "." }
dependencies = [
    {name = "web", extra = ["fast"]}, {name = "common"}, {name = "flowctl-cluster"},
    {name = "old", marker = "python_full_version < '3.11'"},
]
optional-dependencies = {pdf-x = [{name = "base", version = "2"}]}
dev-dependencies = {dev = [{name = "test"}]}
[[package]]
name = "web"
version = "1.5"
source = {registry = "https://pypi.org/simple"}
wheels = [{hash = "sha256:aa"}, {hash = "sha256:bb"}]
optional-dependencies = {fast = [{name = "loop"}], slow = [{name = "test"}]}
[[package]]
name = "loop"
source = {git = "https://example.org/loop?subdirectory=py&tag=v1#abc123"}
[[package]]
name = "common"
source = { editable = "libs/common" }
dependencies = [{name = "base", version = "2"}]
[[package]]
name = "flowctl-cluster"
source = {directory = "../elsewhere"}
dependencies = [{name = "test"}]
""" + "".join(
    f'[[package]]\nname = "{name}"\nversion = "{version}"\nsource = {{registry = "https://example.org/simple"}}\n'
    for name, version in (("base", 2), ("base", 3), ("old", 1), ("test", 1))
)
POETRY = """
[tool.poetry.dependencies]
python = "^3.10"
web = {version = "^1.2", extras = ["fast"]}
base = [{version = "~2.0", python = "<3.11"}, {version = "3", python = ">=3.11"}]
pdf = {version = "*", optional = true}
[tool.poetry.extras]
pdf = ["pdf"]
[tool.poetry.group.dev.dependencies]
test = "*"
"""
POETRY_LOCK = """
[[package]]
name = "web"
version = "1.5"
files = [{hash = "sha256:aa"}]
extras = {fast = ["loop (>=1)"], slow = ["test"]}
[package.dependencies]
loop = {version = ">=1", optional = true, markers = 'extra == "fast"'}
test = {version = "*", optional = true}
pdf = {version = "*", markers = 'sys_platform == "win32"'}
""" + "".join(
    f'[[package]]\nname = "{name}"\nversion = "{version}"\n'
    for name, version in (("base", 2), ("base", 3), ("loop", 1), ("pdf", 1), ("test", 1))
)
PYLOCK = """
lock-version = "1.0"
extras = ["pdf"]
dependency-groups = ["dev"]
default-groups = ["default"]
packages = [
    {name = "web", version = "1", marker = "'default' in dependency_groups", wheels = [{hashes = {sha256 = "aa"}}]},
    {name = "pdf", version = "1", marker = "'pdf' in extras and python_version >= '3.11'"},
    {name = "test", version = "1", marker = "'dev' in dependency_groups"},
    {name = "flowctl-cluster", directory = {path = "../elsewhere"}},
]
"""


def source(**keys: Any) -> Source:
    return Source(kind=SourceKind.PROJECT, module="shop", **{"dependencies": "auto", **keys})


def read(files: dict[str, str], python: str = "3.12.1", **keys: Any) -> Dependencies:
    return read_dependencies(source(**keys), files.get, python)


def pins(found: Dependencies) -> list[str]:
    return sorted(line for lines in found.pinned.values() for line in lines)


def test_pyproject_with_extras_groups_and_local_packages() -> None:
    files = {"pyproject.toml": PYPROJECT, "requirements.txt": "other", **COMMON}
    found = read(files)
    assert (found.packages, found.warnings) == (["web[fast]>=1", "base"], [])
    assert {".", "src", "libs/common"} <= set(found.folders)
    more = read(files, "3.10.0", extras=("all",), groups=("worker",)).packages
    assert set(more) - set(found.packages) == {"old", "pdf", "test"}
    assert required_python(source(), files.get) == ">=3.10"


def test_uv_lock_gives_what_this_interpreter_needs() -> None:
    files = {"pyproject.toml": PYPROJECT, "uv.lock": UV_LOCK, **COMMON}
    found = read(files)
    assert found.pinned == {
        "https://example.org/simple": ["base==2"],
        "": [
            "loop @ git+https://example.org/loop@abc123#subdirectory=py",
            "web==1.5 --hash=sha256:aa --hash=sha256:bb",
        ],
    }
    assert "libs/common" in found.folders
    more = pins(read(files, "3.10.0", extras=("PDF_x",), groups=("dev",)))
    assert set(more) - set(pins(found)) == {"old==1", "test==1"}
    assert pins(read(files, path="libs/common")) == ["base==2"]


def test_poetry_with_and_without_its_lock_file() -> None:
    files = {"pyproject.toml": POETRY}
    assert read(files).packages == ["web[fast]<2,>=1.2", "base==3"]
    files["poetry.lock"] = POETRY_LOCK
    assert pins(read(files)) == ["base==3", "loop==1", "web==1.5 --hash=sha256:aa"]
    more = pins(read(files, "3.10.0", extras=("pdf",), groups=("dev",)))
    assert more[:4] == ["base==2", "loop==1", "pdf==1", "test==1"]


def test_pylock_selects_by_markers() -> None:
    assert pins(read({"pylock.toml": PYLOCK})) == ["web==1 --hash=sha256:aa"]
    assert len(pins(read({"pylock.toml": PYLOCK}, extras=("pdf",), groups=("dev",)))) == 3


def test_requirements_files_as_pip_reads_them() -> None:
    files = {
        "pyproject.toml": "[tool.ruff]",
        "requirements.txt": "-r requirements/base.txt\r\n-e ./libs/common\r\n-e ../other\r\n-e /src/flowctl\r\n",
        "requirements/base.txt": "-i https://example.org/simple\n-c pins.txt\n-r ../requirements.txt\n"
        "web==1 \\\n    --hash=sha256:aa\n    # via x\nsix  # why\nflowctl-cluster==9\n",
        "requirements/pins.txt": "six<2",
        **COMMON,
    }
    found = read(files)
    assert (pins(found), found.packages) == (["web==1 --hash=sha256:aa"], ["six", "base"])
    assert (found.options, found.constraints) == (
        ["--index-url https://example.org/simple"],
        ["six<2"],
    )
    assert found.warnings == [
        "requirements.txt: ../other is outside of the project and is not installed"
    ]


def test_a_package_with_setup_py_is_installed_for_its_dependencies() -> None:
    assert read({"requirements.txt": "-e .[a]", "setup.py": ""}).packages == ["./.[a]"]


@pytest.mark.parametrize(
    ("files", "keys", "message"),
    [
        ({"pyproject.toml": PYPROJECT}, {"extras": ("pdfx",)}, 'no extra "pdfx"; did you mean "pdf-x"'),
        ({"uv.lock": UV_LOCK}, {"groups": ("x",)}, 'uv.lock: there is no group "x"; it has dev'),
        ({"pyproject.toml": POETRY, "poetry.lock": ""}, {}, "lacks web; run `poetry lock`"),
        ({"requirements.txt": "six\nweb=1"}, {}, 'requirements.txt:2: "web=1" is not a package'),
        ({"requirements.txt": "-r gone.txt"}, {}, 'requirements.txt:1: there is no file "gone.txt"'),
        ({"requirements.txt": ""}, {"extras": ("a",)}, "need a lock file or pyproject.toml"),
        ({}, {"dependencies": "prod.txt"}, "prod.txt: there is no such file"),
        ({"uv.lock": "<<<<<<< HEAD"}, {}, "uv.lock is not valid TOML"),
        ({"uv.lock": "version = 1\npackage = [1]"}, {}, "uv.lock has an unexpected structure"),
    ],
)  # fmt: skip
def test_errors_name_the_file(files: dict[str, str], keys: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidInput) as caught:
        read(files, **keys)
    assert message in str(caught.value)


NEEDS = '[project]\nname = "shop"\ndependencies = ["acme", "six"]\n'
UV_INDEX = '[[tool.uv.index]]\nname = "own"\nurl = "https://example.org/s"\nexplicit = true\n'
POETRY_INDEX = """
[tool.poetry.dependencies]
acme = {version = "*", source = "own"}
[[tool.poetry.source]]
name = "own"
url = "https://example.org/s"
priority = "explicit"
"""


@pytest.mark.parametrize(
    ("text", "tool"),
    [(NEEDS + UV_INDEX + '[tool.uv.sources]\nacme = {index = "own"}', "uv"), (POETRY_INDEX, "poetry")],
)  # fmt: skip
def test_a_package_of_an_explicit_index_needs_a_lock_file(text: str, tool: str) -> None:
    with pytest.raises(InvalidInput, match=f'acme comes from .* "own".* run `{tool} lock`'):
        read({"pyproject.toml": text})


def test_an_explicit_index_serves_no_other_package() -> None:
    assert read({"pyproject.toml": NEEDS + UV_INDEX}).options == []


def test_a_member_has_the_sources_of_its_workspace() -> None:
    top = '[tool.uv.workspace]\nmembers = ["apps/*"]\n[tool.uv.sources]\nacme = '
    files = {"apps/shop/pyproject.toml": NEEDS, "other/pyproject.toml": NEEDS, **COMMON}
    files["pyproject.toml"] = top + '{path = "libs/common"}'
    assert read(files, path="apps/shop").packages == ["base", "six"]
    assert read(files, path="other").packages == ["acme", "six"]
    files["pyproject.toml"] = top + "{workspace = true}"
    with pytest.raises(InvalidInput, match="acme is a member of a workspace; run `uv lock`"):
        read(files, path="apps/shop")


@pytest.mark.parametrize("lock", [{}, {"uv.lock": UV_LOCK}])
def test_a_local_package_with_extension_modules_is_installed(lock: dict[str, str]) -> None:
    setup = "setup(ext_modules=[])"
    files = {"pyproject.toml": PYPROJECT, "setup.py": setup, "libs/common/setup.py": setup}
    found = read(files | COMMON | lock)
    assert [line for line in pins(found) if line.startswith(".")] == ["./libs/common"]
    assert found.folders[0] == "."
    assert "libs/common" not in found.folders


@pytest.mark.parametrize(
    "setup",
    [{"setup.py": "package_dir={'': 'lib'}"}, {"setup.py": "", "setup.cfg": "package_dir =\n  =lib"}],
)  # fmt: skip
def test_edits_in_the_package_folder_of_setuptools_are_imported(setup: dict[str, str]) -> None:
    assert "lib" in read(setup).folders


RECORDED = {
    "pyproject.toml": """
[project]
name = "shop"
dependencies = ["web>=1", "forced<1", "loop", "common"]
optional-dependencies = {pdf = ["pdf"]}
[dependency-groups]
dev = ["test"]
[tool.uv.sources]
loop = {git = "https://example.org/loop", tag = "v1"}
""",
    "uv.lock": """
version = 1
[[package]]
name = "shop"
source = {virtual = "."}
dependencies = [{name = "web"}, {name = "forced"}, {name = "loop"}, {name = "common"}]
optional-dependencies = {pdf = [{name = "pdf"}]}
dev-dependencies = {dev = [{name = "test"}]}
[package.metadata]
requires-dist = [
    {name = "web", specifier = ">=1"}, {name = "forced", specifier = "<1"}, {name = "common"},
    {name = "loop", git = "https://example.org/loop?tag=v1"}, {name = "pdf", marker = "extra == 'pdf'"},
]
requires-dev = {dev = [{name = "test"}]}
[[package]]
name = "common"
source = {editable = "libs/common"}
dependencies = [{name = "base"}]
metadata = {requires-dist = [{name = "base"}]}
[[package]]
name = "loop"
source = {git = "https://example.org/loop?tag=v1#abc123"}
"""
    + "".join(
        f'[[package]]\nname = "{name}"\nversion = "1.5"\nsource = {{registry = "https://pypi.org/simple"}}\n'
        for name in ("web", "forced", "pdf", "test", "base")
    ),
    **COMMON,
}


@pytest.mark.parametrize(
    ("old", "new", "difference"),
    [
        ("web>=1", "web>=1.2,<2", ""),
        ("web>=1", "Web>=2", "has Web 1.5 instead of >=2"),
        ("web>=1", "web[fast]>=1", "lacks web[fast]"),
        ('"web>=1"', '"web>=1", "pdf"', "lacks pdf"),
        ('["pdf"]', '["pdf<1"]', "has pdf 1.5 instead of <1"),
        ('["test"]', '["test", "lint"]', "lacks lint"),
        ('["base"]', '["base==2"]', "has base 1.5 instead of ==2"),
        ('"v1"', '"v2"', "lacks v2 of loop"),
        ('"web>=1"', '"web @ git+ssh://git@example.org/web@fix"', "lacks fix of web"),
    ],
)
def test_a_uv_lock_is_outdated_if_it_does_not_meet_an_edit(
    old: str, new: str, difference: str
) -> None:
    edited = {name: text.replace(old, new) for name, text in RECORDED.items() if name != "uv.lock"}
    found = read(RECORDED | edited, extras=("pdf",), groups=("dev",))
    assert found.outdated == (
        difference and f"uv.lock: it is outdated and {difference}; run `uv lock`"
    )


@pytest.mark.parametrize(
    ("new", "is_outdated"), [("^1.4", False), ("^1 || ^2", False), ("^2", True)]
)
def test_a_poetry_lock_is_outdated_if_its_version_is_excluded(new: str, is_outdated: bool) -> None:
    found = read({"pyproject.toml": POETRY.replace("^1.2", new), "poetry.lock": POETRY_LOCK})
    assert ("has web 1.5 instead of" in found.outdated) is is_outdated
