"""Settings that changed after the real uv or Poetry locked a project are named in a warning."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agentd.provisioning.installers import find_uv
from tests.package_index import PASSWORD, USER, digest, serving
from tests.projects import write
from tests.unit.recipe.test_dependencies import read
from tests.unit.services import test_service_project_tools

poetry = test_service_project_tools.poetry

Files = dict[str, str]
NAMES = "pinned split direct wheel local forced moved plain base gpu linked tested".split()  # noqa: SIM905


def project(name: str, dependencies: str = "", more: str = "") -> str:
    head = f'[project]\nname = "{name}"\nversion = "1"\nrequires-python = ">=3.11"\n'
    return f"{head}dependencies = [{dependencies}]\n{more}\n"


class Workshop:
    """Indexes and a repository, and projects that are locked with them."""

    def __init__(self, folder: Path, url: str) -> None:
        self.folder = folder
        prefixes = ("UV_", "PIP_", "POETRY_")
        self.env = {key: text for key, text in os.environ.items() if not key.startswith(prefixes)}
        self.env |= {
            "XDG_CACHE_HOME": str(folder / "cache"),
            "XDG_CONFIG_HOME": str(folder / "config"),
            "UV_PYTHON": sys.executable,
            "POETRY_VIRTUALENVS_CREATE": "false",
            "POETRY_KEYRING_ENABLED": "false",
            "POETRY_HTTP_BASIC_CORP_USERNAME": USER,
            "POETRY_HTTP_BASIC_CORP_PASSWORD": PASSWORD,
        }
        self.words = {
            "<url>": url,
            "<login>": url.replace("//", f"//{USER}:{PASSWORD}@"),
            "<root>": str(folder),
            "<hash>": digest(folder / "www/public/direct/direct-1.0-py3-none-any.whl"),
        }

    def lock(self, tool: str | Path, name: str, files: Files, **variables: str) -> Files:
        """Return the files with their placeholders filled in, and with a fresh lock file."""
        files = {path: self.fill(text) for path, text in files.items()}
        folder = write(self.folder / name, files)
        env = self.env | {key: self.fill(text) for key, text in variables.items()}
        subprocess.run([tool, "lock"], cwd=folder, env=env, check=True)
        return files | {file.name: file.read_text() for file in folder.glob("*.lock")}

    def fill(self, text: str) -> str:
        for word, value in self.words.items():
            text = text.replace(word, value)
        return text


@pytest.fixture(scope="module")
def workshop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Workshop]:
    folder = tmp_path_factory.mktemp("locks")
    packages = {"pyproject.toml": project("whole"), "py/pyproject.toml": project("part")}
    repository = write(folder / "Repo.git", packages)
    for command in ("init -q -b main", "add .", "commit -q -m first", "tag v/1+a"):
        git = ["git", "-c", "user.name=a", "-c", "user.email=a@example.org", *command.split()]
        subprocess.run(git, cwd=repository, check=True)
    with serving(folder / "www") as indexes:
        for name in NAMES:
            indexes.add("public", name, "1.0")
            indexes.add("private", name, "1.0")
        indexes.add("public", "top", "1.0", "Requires-Dist: base", "Requires-Dist: forced")
        indexes.add("more", "own", "1.0")
        indexes.add("other", "own", "1.0")
        yield Workshop(folder, indexes.url)


def changes(files: Files, old: str = "", new: str = "", **keys: Any) -> list[str]:
    """Return what the warnings name after an edit of all files but the lock file."""
    edited = {name: text.replace(old, new) for name, text in files.items() if ".lock" not in name}
    assert not old or files | edited != files
    found = read(files | edited, **keys)
    assert not found.outdated
    warnings = [text for text in found.warnings if "what is locked" in text]
    assert all(f"; run `{found.tool} lock`" in text and PASSWORD not in text for text in warnings)
    return [text.split("changes to ")[-1].partition(";")[0] for text in warnings]


UV_NEEDS = """
    "top", "Pinned", "split", "wheel>=1", "part", "lib", "member", "moved", "plain", "local",
    "direct @ <url>/public/direct/direct-1.0-py3-none-any.whl#sha256=<hash>",
    "whole @ git+file://<root>/Repo.git@v/1%2Ba",
    "rooted @ file://${PROJECT_ROOT}/rooted",
"""
UV_SETTINGS = """
[project.optional-dependencies]
Fast_GPU = ["gpu"]
cpu = ["gpu; sys_platform == 'win32'"]
all = ["shop[fast-gpu]"]
[dependency-groups]
dev = ["tested"]
[tool.uv]
constraint-dependencies = [
    "Base >= 0.1.0, <3 ; python_version>'3.9'", "base!=2.*", "pinned<5", "wheel<4", "lib<9",
    "old<2; python_version<'3'", "exact===1.0", "near~=1.0", "pre>=v1.0-RC1", "twice>=1,>=2.0",
    "bare", "same>=1,<=1", "linux<2; platform_system == 'Linux'", "both<2", "both<3",
]
override-dependencies = [
    "forced[X_y]==1", "moved @ <url>/public/moved/moved-1.0-py3-none-any.whl",
    {package = {name = "Top", version = "1.0"}, dependencies = ["base>0.2"]},
]
build-constraint-dependencies = ["builder<3", "pinned<6"]
exclude-dependencies = ["Un_wanted"]
dependency-metadata = [{name = "Other", version = "1", requires-dist = ["Pinned >= 0.5"]}]
resolution = "lowest-direct"
prerelease = "if-necessary-or-explicit"
conflicts = [[{extra = "fast-gpu"}, {extra = "cpu"}], [{extra = "all"}, {extra = "cpu"}]]
workspace.members = ["member"]
index = [
    {name = "corp", url = "<login>/private/", explicit = true},
    {name = "folder", url = "../www/private", explicit = true},
    {name = "unused", url = "<url>/empty"},
    {name = "mirror", url = "<url>/x/../public", default = true},
]
[tool.uv.sources]
PINNED = {index = "corp"}
local = {index = "folder"}
split = [
    {index = "corp", marker = "platform_system == 'Linux'"},
    {index = "folder", marker = "sys_platform == 'darwin'"},
]
gpu = [{index = "corp", extra = "Fast_GPU"}, {index = "folder", extra = "cpu"}]
tested = {index = "corp", group = "dev"}
wheel = {url = "<login>/private/wheel/wheel-1.0-py3-none-any.whl?a=b%20c"}
part = {git = "file://<root>/Repo.git/", branch = "main", subdirectory = "./py/"}
lib = {path = "../uv/libs/../my lib/", editable = true}
member = {workspace = true}
"""
MEMBER_SOURCES = '[tool.uv.sources]\nlinked = {path = "../linked"}'


@pytest.fixture(scope="module")
def of_uv(workshop: Workshop) -> Files:
    files = {
        "pyproject.toml": project("shop", UV_NEEDS, UV_SETTINGS),
        "member/pyproject.toml": project("member", '"pinned", "lib", "linked"', MEMBER_SOURCES),
        "my lib/pyproject.toml": project("lib", '"pinned"'),
        "linked/pyproject.toml": project("linked"),
        "rooted/pyproject.toml": project("rooted"),
    }
    return workshop.lock(find_uv(), "uv", files)


@pytest.mark.parametrize(
    "keys",
    [
        {},
        {"extras": ("all",)},
        {"extras": ("cpu",)},
        {"extras": ("fast-gpu",), "groups": ("dev",)},
        {"path": "member"},
        {"python": "3.11"},
    ],
    ids=str,
)
def test_a_fresh_lock_file_of_uv_causes_no_warning(of_uv: Files, keys: dict[str, Any]) -> None:
    assert changes(of_uv, **keys) == []


@pytest.mark.parametrize(
    ("old", "new", "change"),
    [
        ("0.1.0, <3", "0.1.0, <1", "`constraint-dependencies` for base"),
        ('"bare",', '"bare", "top<1",', "`constraint-dependencies` for top"),
        ('"near~=1.0",', "", "`constraint-dependencies` for near"),
        ("python_version<'3'", "python_version>'3'", "`constraint-dependencies` for old"),
        ("X_y]==1", "X_y]==2", "`override-dependencies` for forced"),
        ("moved-1.0", "moved-2.0", "`override-dependencies` for moved"),
        ("base>0.2", "base>2", "`override-dependencies` for base"),
        ("builder<3", "builder<2", "`build-constraint-dependencies` for builder"),
        ('"Un_wanted"', '"Un_wanted", "base"', "`exclude-dependencies` for base"),
        ("Pinned >= 0.5", "Pinned >= 0.6", "`dependency-metadata` for pinned"),
        ("lowest-direct", "highest", "`resolution`"),
        ("if-necessary-or-explicit", "allow", "`prerelease`"),
        ("resolution =", 'exclude-newer = "2020-01-01"\nresolution =', "`exclude-newer`"),
        ("direct-1.0", "direct-2.0", "the source of direct"),
        ('Repo.git/", branch', 'fork.git", branch', "the source of part"),
        ('branch = "main", ', "", "the source of part"),
        ('"./py/"', '"other"', "the source of part"),
        ('"./py/"', '"py", lfs = true', "the source of part"),
        ('"../linked"', '"../other"', "the source of linked"),
        (MEMBER_SOURCES, "", "the source of linked"),
        ("member = {", 'plain = {index = "corp"}\nmember = {', "the source of plain"),
        ("member = {", "plain = {workspace = true}\nmember = {", "the source of plain"),
        ('"corp", marker', '"folder", marker', "the source of split"),
        ('"corp", extra', '"folder", extra', "the source of gpu"),
        ('"corp", group', '"folder", group', "the source of tested"),
        ("../www/private", "../www/public", "the source of local"),
        ("/x/../public", "/other", 'the index "mirror"'),
        ("0.1.0, <3", "0.1,<3.0", ""),
        ('"folder", marker', '"corp", marker', ""),
        ('"plain", ', "", ""),
        (PASSWORD, "another", ""),
    ],
)
def test_changed_settings_of_uv_are_named(of_uv: Files, old: str, new: str, change: str) -> None:
    named = changes(of_uv, old, new, extras=("all",), groups=("dev",))
    assert named == ([change] if change else [])


def test_a_setting_that_cannot_be_read_is_not_refused(of_uv: Files) -> None:
    (warning,) = changes(of_uv, '"bare"', '"not a requirement"')
    assert "cannot be compared" in warning


@pytest.mark.parametrize(
    ("file", "settings", "change"),
    [
        ("pyproject.toml", 'index = [{name = "a", url = "<url>/more"}]', 'the index "a"'),
        ("pyproject.toml", 'extra-index-url = ["<url>/more/"]', "`extra-index-url`"),
        ("uv.toml", 'find-links = ["../www/more/own"]', "`find-links`"),
    ],
)
def test_a_new_address_of_an_index_is_named_but_not_the_mirror_of_the_machine(
    workshop: Workshop, tmp_path: Path, file: str, settings: str, change: str
) -> None:
    files = {"pyproject.toml": project("shop", '"own", "plain"', "[tool.uv]")}
    files[file] = files.get(file, "") + settings
    files = workshop.lock(find_uv(), tmp_path.name, files, UV_DEFAULT_INDEX="<url>/public")
    assert changes(files) == []
    assert changes(files, "/more", "/other") == [change]
    files[file] = files[file].replace("/more", "/other")
    files = workshop.lock(find_uv(), tmp_path.name, files, UV_DEFAULT_INDEX="<url>/public")
    assert changes(files) == []


def test_sources_that_uv_is_told_to_ignore_cause_no_warning(workshop: Workshop) -> None:
    settings = '[tool.uv]\nno-sources = true\nsources.plain = {path = "gone"}\n'
    settings += 'index-url = "<url>/public"\nexclude-newer = "2020-01-01"\n'
    settings += "exclude-newer-package = {plain = false}"
    files = {"pyproject.toml": project("shop", '"plain"', settings)}
    files = workshop.lock(find_uv(), "ignored", files)
    assert changes(files) == []
    assert changes(files, "no-sources = true", "") == ["the source of plain"]
    assert changes(files, "2020-01-01", "2020-02-01") == ["`exclude-newer`"]
    assert changes(files, "/public", "/other") == ["`index-url`"]


POETRY_INDEXES = """
[[tool.poetry.source]]
name = "mirror"
url = "<url>/public/"
[[tool.poetry.source]]
name = "corp"
url = "<url>/private"
priority = "explicit"
"""
POETRY_TABLES = """
[tool.poetry]
package-mode = false
[tool.poetry.dependencies]
python = "^3.11"
plain = ">=0.5"
Pinned = {version = "*", source = "corp"}
direct = {url = "<url>/public/direct/direct-1.0-py3-none-any.whl"}
part = {git = "file://<root>/Repo.git", branch = "main", subdirectory = "py"}
lib = {path = "./lib/"}
[tool.poetry.group.dev.dependencies]
tested = "*"
"""
POETRY_NEEDS = """
    "plain>=0.5", "Pinned", "lib @ file://<root>/standard/lib",
    "direct @ <url>/public/direct/direct-1.0-py3-none-any.whl",
    "part @ git+file://<root>/Repo.git@main#subdirectory=py",
"""
POETRY_SETTINGS = """
[dependency-groups]
dev = ["tested"]
[tool.poetry.dependencies]
pinned = {source = "corp"}
"""
POETRY_LIB = """
[tool.poetry]
name = "lib"
version = "1"
[tool.poetry.dependencies]
wheel = {url = "<url>/public/wheel/wheel-1.0-py3-none-any.whl"}
whole = {git = "file://<root>/Repo.git", tag = "v/1+a"}
linked = {path = "../linked/"}
base = "*"
"""


@pytest.mark.slow
@pytest.mark.parametrize("form", ["tables", "standard"])
def test_changed_settings_of_poetry_are_named(workshop: Workshop, poetry: Path, form: str) -> None:
    text = POETRY_TABLES if form == "tables" else project("shop", POETRY_NEEDS, POETRY_SETTINGS)
    files = {
        "pyproject.toml": text + POETRY_INDEXES,
        "lib/pyproject.toml": POETRY_LIB,
        "linked/pyproject.toml": project("linked"),
    }
    files = workshop.lock(poetry, form, files)
    assert changes(files) == []
    assert changes(files, "[tool.poetry.dep", "# a comment\n[tool.ruff]\n[tool.poetry.dep") == []
    assert changes(files, "direct-1.0", "direct-2.0") == ["the source of direct"]
    assert changes(files, "main", "next") == ["the source of part"]
    assert changes(files, "/lib", "/other") == ["the source of lib"]
    assert changes(files, 'source = "corp"', 'source = "mirror"') == ["the source of pinned"]
    assert changes(files, '/public/"', '/other"') == ["`tool.poetry.source`"]
    assert changes(files, "wheel-1.0", "wheel-2.0") == ["the source of wheel"]
    assert changes(files, "v/1+a", "v2") == ["the source of whole"]
    assert changes(files, "../linked/", "../other") == ["the source of linked"]
    assert changes(files, "explicit", "primary") == ["the requirements or `tool.poetry.source`"]
