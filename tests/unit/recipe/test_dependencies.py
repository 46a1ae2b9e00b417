"""Which tool reads the files of a project, and what is known before it runs."""

from typing import Any

import pytest

from flowctl.errors import InvalidInput
from flowctl.model.networks.source import Source, SourceKind
from flowctl.recipe.dependencies.collected import Dependencies, Tool
from flowctl.recipe.dependencies.detect import preferred_python, read_dependencies, required_python
from flowctl.services.sources.installed_versions import differences, forked, unpinned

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


def lines(found: Dependencies) -> dict[str, list[str]]:
    return {file: [line.text for line in items] for file, items in found.lines.items()}


def test_pyproject_with_extras_groups_and_local_packages() -> None:
    files = {"pyproject.toml": PYPROJECT, **COMMON}
    found = read(files)
    assert (found.tool, found.requirements, found.warnings) == (
        Tool.UV,
        ["web[fast]>=1", "base"],
        [],
    )
    assert {".", "src", "libs/common"} <= set(found.folders)
    more = read(files, "3.10.0", extras=("all",), groups=("worker",)).requirements
    assert set(more) - set(found.requirements) == {"old", "pdf", "test"}
    assert required_python(source(), files.get) == ">=3.10"


def test_uv_lock_gives_the_local_packages_of_the_member() -> None:
    files = {"pyproject.toml": PYPROJECT, "uv.lock": UV_LOCK, **COMMON}
    found = read(files)
    assert (found.tool, set(found.imported)) == (Tool.UV, {"shop", "common"})
    assert "libs/common" in found.folders
    member = read(files, path="libs/common")
    assert (member.top, member.project, set(member.imported)) == (".", "libs/common", {"common"})


def test_what_only_flowctl_needs_is_skipped() -> None:
    files = {"pyproject.toml": PYPROJECT, "uv.lock": UV_LOCK, **COMMON}
    assert read(files).skipped == {"flowctl", "flowctl-cluster", "flowctl-client", "test"}
    assert read(files, groups=("dev",)).skipped == {"flowctl", "flowctl-cluster", "flowctl-client"}


def test_poetry_reads_its_tables_with_and_without_a_lock_file() -> None:
    found = read({"pyproject.toml": POETRY})
    assert (found.tool, found.requirements) == (Tool.POETRY, ["web[fast]<2,>=1.2", "base==3"])
    found = read({"pyproject.toml": POETRY, "poetry.lock": POETRY_LOCK})
    assert (found.tool, found.is_locked, found.outdated) == (Tool.POETRY, True, "")


def test_pylock_selects_by_markers() -> None:
    assert read({"pylock.toml": PYLOCK}).locked == {"web": ["1"]}
    assert len(read({"pylock.toml": PYLOCK}, extras=("pdf",), groups=("dev",)).locked) == 3


def test_only_flowctl_and_local_packages_are_changed_in_requirements_files() -> None:
    options = "-i https://example.org/simple --future-option"
    files = {
        "pyproject.toml": "[tool.ruff]",
        "requirements.txt": "-r requirements/base.txt\r\n-e ./libs/common\r\n-e ../other\r\n-e /src/flowctl\r\n",
        "requirements/base.txt": f"{options}\n-cpins.txt\n-r ../requirements.txt\n"
        "web==1 \\\n --hash=sha256:aa\n    # via x\nsix -C a=b # why\nflowctl-cluster==9\n",
        "requirements/pins.txt": "six<2",
        **COMMON,
    }
    found = read(files)
    assert lines(found) == {
        "requirements.txt": ["-r requirements/base.txt", "common"],
        "requirements/base.txt": [options, "-cpins.txt", "web==1  --hash=sha256:aa", "six -C a=b"],
        "requirements/pins.txt": ["six<2"],
    }
    assert (found.tool, found.addresses) == (Tool.PIP, ["https://example.org/simple"])
    assert found.imported["common"].requires == ["base"]
    assert found.warnings == [
        "requirements.txt: ../other is outside of the project and is not installed"
    ]


def test_a_package_with_setup_py_is_installed_for_its_dependencies() -> None:
    found = read({"requirements.txt": "-e .[a]", "setup.py": ""})
    assert lines(found) == {"requirements.txt": ["./.[a]"]}


@pytest.mark.parametrize(
    ("pins", "more", "file"),
    [
        ("Acme==1\nsix==1\nbase==1", "", "requirements.txt"),
        ("-e .\nsix==1", "", "requirements.txt"),
        ("sphinx==8", "", "pyproject.toml"),
        ("acme==1\nsix==1", "[tool.uv]\nindex-url = 'https://example.org/s'", "pyproject.toml"),
    ],
)
def test_pins_beside_a_pyproject_are_used_or_reported(pins: str, more: str, file: str) -> None:
    found = read({"pyproject.toml": NEEDS + more, "requirements.txt": pins})
    assert found.file == file
    assert ("do not use requirements.txt" in "".join(found.warnings)) == (file == "pyproject.toml")


def test_versions_that_differ_from_the_installed_ones_are_named() -> None:
    here = {"web": "1.4", "base": "2", "test": "9", "six": "1.0"}
    (warning,) = differences(read({"pyproject.toml": PYPROJECT, "uv.lock": UV_LOCK}), here)
    assert ": web 1.5 (here 1.4); install from uv.lock" in warning
    found = read({"requirements.txt": "web>=2\nbase==2.0\nsix\n-c c.txt", "c.txt": "six==1.1"})
    (warning,) = differences(found, here)
    assert ": six 1.1 (here 1.0), web >=2 (here 1.4);" in warning
    (warning,) = unpinned(found, here)
    assert "does not pin web (here 1.4):" in warning


@pytest.mark.parametrize(
    ("files", "keys", "message"),
    [
        ({"pyproject.toml": PYPROJECT}, {"extras": ("pdfx",)}, 'no extra "pdfx"; did you mean "pdf-x"'),
        ({"uv.lock": UV_LOCK}, {"groups": ("x",)}, 'uv.lock: there is no group "x"; it has dev'),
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


def test_a_member_has_the_sources_of_its_workspace() -> None:
    top = '[tool.uv.workspace]\nmembers = ["apps/*"]\n[tool.uv.sources]\nacme = '
    files = {"apps/shop/pyproject.toml": NEEDS, "other/pyproject.toml": NEEDS, **COMMON}
    files["pyproject.toml"] = top + '{path = "libs/common"}'
    assert read(files, path="apps/shop").requirements == ["six", "base"]
    assert read(files, path="other").requirements == ["acme", "six"]
    files["pyproject.toml"] = top + "{workspace = true}"
    with pytest.raises(InvalidInput, match="acme is a member of a workspace; run `uv lock`"):
        read(files, path="apps/shop")


@pytest.mark.parametrize("lock", [{}, {"uv.lock": UV_LOCK}])
def test_a_local_package_with_extension_modules_is_installed(lock: dict[str, str]) -> None:
    setup = "setup(ext_modules=[])"
    files = {"pyproject.toml": PYPROJECT, "setup.py": setup, "libs/common/setup.py": setup}
    found = read(files | COMMON | lock)
    assert found.compiled == [".", "libs/common"]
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


def test_a_poetry_lock_is_outdated_if_it_lacks_a_package_or_an_extra() -> None:
    found = read({"pyproject.toml": POETRY, "poetry.lock": ""})
    assert "lacks web[fast]; run `poetry lock`" in found.outdated
    lock = POETRY_LOCK.replace('name = "loop"', 'name = "other"').replace(
        "files", "groups = []\nfiles"
    )
    assert "lacks web[fast]" in read({"pyproject.toml": POETRY, "poetry.lock": lock}).outdated


def test_a_group_of_poetry_has_the_local_packages_of_those_that_it_includes() -> None:
    project = """
    [tool.poetry.group]
    Base_Libs.dependencies.common = {path = "libs/common"}
    middle.include-groups = ["base.libs"]
    worker.include-groups = ["middle"]
    """
    lock = 'package = [{name = "common", version = "1", source = {type = "directory", url = "libs/common"}}]'
    files = {"pyproject.toml": project, "poetry.lock": lock, **COMMON}
    assert set(read(files, groups=("worker",)).imported) == {"common"}
    assert not read(files).imported


UV_STUB = """
project = {name = "shop", dependencies = ["common"]}
tool.uv.sources.common = [{path = "libs/common", marker = "sys_platform == 'SYSTEM'"}]
"""
UV_STUB_LOCK = """
[[package]]
name = "shop"
source = {virtual = "."}
dependencies = [
    {name = "common", source = {directory = "libs/common"}, marker = "sys_platform == 'SYSTEM'"},
    {name = "common", source = {registry = "index"}, marker = "sys_platform != 'SYSTEM'"},
]
[[package]]
name = "common"
source = {directory = "libs/common"}
[[package]]
name = "common"
source = {registry = "index"}
"""
POETRY_STUB = """
[tool.poetry.dependencies]
common = [{path = "libs/common", platform = "SYSTEM"}, {version = "*", markers = "sys_platform != 'SYSTEM'"}]
"""
POETRY_STUB_LOCK = """
[[package]]
name = "common"
version = "1"
source = {type = "directory", url = "libs/common"}
"""
POETRY_MARKERS = """groups = ["main"]\nmarkers = "sys_platform == 'SYSTEM'"\n"""
STANDARD_STUB = """
project = {name = "shop", dependencies = ["common @ file:libs/common ; sys_platform == 'SYSTEM'"]}
"""


@pytest.mark.parametrize("system", ["linux", "darwin"])
@pytest.mark.parametrize(
    "files",
    [
        {"pyproject.toml": UV_STUB},
        {"pyproject.toml": UV_STUB, "uv.lock": UV_STUB_LOCK},
        {"pyproject.toml": POETRY_STUB},
        {"pyproject.toml": POETRY_STUB, "poetry.lock": POETRY_STUB_LOCK},
        {"pyproject.toml": POETRY_STUB, "poetry.lock": POETRY_STUB_LOCK + POETRY_MARKERS},
        {"pyproject.toml": STANDARD_STUB},
    ],
)
def test_a_folder_for_another_platform_is_not_imported(files: dict[str, str], system: str) -> None:
    found = read({name: text.replace("SYSTEM", system) for name, text in files.items()} | COMMON)
    assert ("libs/common" in found.folders) == (system == "linux")
    assert ("common" in found.imported) == (system == "linux")


def test_dynamic_metadata_is_named() -> None:
    table = '[project]\nname = "shop"\ndynamic = ["version", "entry-points"]'
    version, entry_points = read({"pyproject.toml": table}).warnings
    assert "gives tasks the version 0" in version
    assert "shop has dynamic entry points" in entry_points


def test_a_lock_with_versions_for_several_pythons_is_named() -> None:
    files = {"pyproject.toml": POETRY, "poetry.lock": POETRY_LOCK}
    (warning,) = forked(read(files), {"base": "3", "web": "1.5"})
    assert "several versions of base, " in warning
    assert warning.endswith('set `python` to "3.12"')


@pytest.mark.parametrize("text", ["3.12\n", "# pinned\ncpython@3.12.4\n"])
def test_the_file_python_version_is_preferred(text: str) -> None:
    assert preferred_python(source(), {".python-version": text}.get) == "3.12"


def test_only_an_index_that_uv_searches_takes_a_requirements_file_from_pip() -> None:
    index = '[[index]]\nname = "test"\nurl = "https://example.org/simple"\n'
    files = {"requirements.txt": "web"}
    assert read(files | {"uv.toml": f"{index}explicit = true"}).tool is Tool.PIP
    plain = read(files | {"uv.toml": index})
    constrained = read(files | {"uv.toml": f'constraint-dependencies = ["web<2"]\n{index}'})
    assert plain.tool is Tool.UV_PIP
    assert plain.settings != constrained.settings


PROJECT = '[project]\nname = "shop"\ndependencies = ["web"]\n'
GROUPS = '[dependency-groups]\nworker = ["web"]\ntests = ["test"]\n'


@pytest.mark.parametrize(
    ("files", "words"),
    [
        ({"pyproject.toml": GROUPS}, "add `groups: [worker]`"),
        ({"pyproject.toml": f'{PROJECT}{GROUPS}[tool.uv]\ndefault-groups = "all"'}, "[worker]"),
        ({"pyproject.toml": f'{PROJECT}[tool.poetry.group.pdf.dependencies]\npdf = "*"'}, "[pdf]"),
        ({"pyproject.toml": PROJECT, "pdm.lock": ""}, "pdm export"),
        ({"Pipfile.lock": ""}, "pipenv requirements"),
        ({"requirements.txt": "web", "pip.conf": "index-url = https://a"}, "do not read pip.conf"),
        ({"pyproject.toml": f'{PROJECT}[tool.setuptools]\nscript-files = ["a"]'}, "script files"),
        ({"pyproject.toml": f'{PROJECT}[tool.uv]\nrequired-version = "<0.9"'}, "uv>=0.13"),
        ({"pyproject.toml": f'{PROJECT}[tool.uv]\nrequired-version = ">=0.9,<2"'}, ""),
        ({"pyproject.toml": PROJECT + GROUPS}, ""),
        ({"requirements.txt": "web", "Pipfile.lock": ""}, ""),
    ],
)
def test_settings_that_builds_do_not_use_are_named(files: dict[str, str], words: str) -> None:
    assert [words in warning for warning in read(files).warnings] == ([True] if words else [])


def test_a_lock_file_of_groups_alone_can_be_outdated() -> None:
    lock = "[manifest.dependency-groups]\nworker = []\n"
    files = {"pyproject.toml": GROUPS, "uv.lock": lock}
    assert "web" in read(files, groups=("worker",)).outdated
