"""uv, Poetry and pip install the dependencies of uploaded projects, from real indexes."""

import json
import os
import re
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from agentd.environments import build
from flowctl.base.system.programs import find_uv
from flowctl.errors import BuildFailed, Refused
from flowctl.services.access import secret_values
from flowctl.services.control import Control
from flowctl.services.editing import copies
from flowctl.services.sources import lock_checks
from tests.support.needs import need_program
from tests.support.projects import write
from tests.support.wheels import wheel
from tests.unit.package_index import PASSWORD, USER, Indexes, digest, serving
from tests.unit.services.test_service_projects import TASKS, apply, assignment, built, plan

ORIGINS = """
import importlib.metadata as m, json, sysconfig
names = [d.name.replace("-", "_") for d in m.distributions(path=[sysconfig.get_path("purelib")])]
names = set(names) - {"pip", "setuptools"}
print(json.dumps({name: getattr(__import__(name), "ORIGIN", "local") for name in names}))
"""


@pytest.fixture(scope="module")
def poetry(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("poetry")
    subprocess.run([find_uv(), "venv", "-q", folder], check=True)
    subprocess.run([find_uv(), "pip", "install", "-q", "-p", folder, "poetry<3"], check=True)
    return folder / "bin" / "poetry"


@pytest.fixture
def indexes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Indexes]:
    """Indexes with a private package, of which the mirror of the host has a stranger's copy."""
    for name in [name for name in os.environ if name.startswith(("PIP_", "UV_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(lock_checks, "_TIMEOUT", 600.0)  # a tool that exceeds it causes no warning
    with serving(tmp_path / "www") as found:
        monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
        monkeypatch.setenv("PIP_INDEX_URL", f"{found.url}/public")
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "tool-cache"))
        monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
        found.add("private", "own", "1.0")
        for name, version in (("own", "1.0"), ("base", "1.0"), ("base", "2.0"), ("base", "3.0b1")):
            found.add("public", name, version)
        found.add("public", "top", "1.0", "Requires-Dist: base")
        yield found


@pytest.fixture
def project(tmp_path: Path) -> Path:
    return write(tmp_path / "project", {TASKS: "def f(): return 1\n", "src/shop/__init__.py": ""})


def pyproject(*dependencies: str, more: str = "", name: str = "shop") -> str:
    head = f'[project]\nname = "{name}"\nversion = "1"\nrequires-python = ">=3.11"\n'
    return f"{head}dependencies = {json.dumps(dependencies)}\n{more}\n"


def run_python(control: Control, code: str) -> str:
    environment = built(control)
    variables = {"PYTHONPATH": ":".join(environment.paths), "PYTHONDONTWRITEBYTECODE": "1"}
    return subprocess.check_output([environment.python, "-c", code], env=variables, text=True)


def origins(control: Control) -> dict[str, str]:
    found = json.loads(run_python(control, ORIGINS))
    return {name: origin for name, origin in found.items() if name != "shop"}


def uv_lock(project: Path, indexes: Indexes, **variables: str) -> None:
    variables["UV_DEFAULT_INDEX"] = f"{indexes.url}/public"
    subprocess.run([find_uv(), "lock", "-q"], cwd=project, env=os.environ | variables, check=True)


def with_secret(control: Control, variable: str, **others: str) -> dict[str, Any]:
    secret_values.set_value(control.for_user("cli"), "n/index", PASSWORD)
    return {"env": {variable: {"secret": "index"}, **others}}


def assert_no_leak(control: Control) -> None:
    paths = control.settings.paths
    files = [file for top in (paths.cache, paths.logs) for file in top.rglob("*")]
    plain = (file for file in files if file.is_file() and not file.is_symlink())
    assert [file for file in plain if PASSWORD.encode() in file.read_bytes()] == []


@pytest.mark.slow
@pytest.mark.parametrize("flowctl", ["flowctl_cluster", "flowctl_client"])
def test_uv_takes_a_locked_wheel_from_the_folder_of_the_project(
    control: Control, project: Path, indexes: Indexes, flowctl: str
) -> None:
    shutil.copytree(indexes.folder / "private/own", project / "wheels")
    wheel(project.parent, flowctl)
    settings = '[tool.uv]\nfind-links = ["wheels"]\nno-index = true\n[tool.uv.sources]\n'
    settings += f'{flowctl} = {{path = "../{flowctl}-1.0-py3-none-any.whl"}}'
    write(project, {"pyproject.toml": pyproject("own", flowctl, more=settings)})
    uv_lock(project, indexes)
    apply(control, project)
    allowed = replace(control.settings, allowed_sources=("project", "pypi:own"))
    assert build(assignment(control), settings=allowed).python
    assert origins(control) == {"own": "1.0 private"}


@pytest.mark.parametrize(
    ("requirements", "difference"),
    [
        (["base<2", "top"], "has base 2.0 instead of <2"),
        (["base>=1", "top", "own"], "lacks own"),
        (["base>=1", "top[fast]"], "lacks top[fast]"),
    ],
)
@pytest.mark.slow
def test_a_lock_file_of_uv_that_does_not_meet_an_edit_is_refused(
    control: Control, project: Path, indexes: Indexes, requirements: list[str], difference: str
) -> None:
    uv_lock(write(project, {"pyproject.toml": pyproject("base>=1", "top")}), indexes)
    write(project, {"pyproject.toml": pyproject(*requirements)})
    with pytest.raises(Refused, match=re.escape(f"outdated and {difference}; run `uv lock`")):
        plan(control, project)


@pytest.mark.slow
def test_a_lock_file_that_meets_an_edit_is_installed_although_uv_would_change_it(
    control: Control, project: Path, indexes: Indexes
) -> None:
    uv_lock(write(project, {"pyproject.toml": pyproject("base<2")}), indexes)
    edited = pyproject("base<3", more='[dependency-groups]\ndev = ["own"]')
    write(project, {"pyproject.toml": edited})
    with pytest.raises(subprocess.CalledProcessError):
        uv_lock(project, indexes, UV_LOCKED="1")
    (warning,) = apply(control, project).warnings
    assert "hosts install the locked versions; run `uv lock`" in warning
    assert origins(control) == {"base": "1.0 public"}


@pytest.mark.parametrize("extra", ["cpu", "gpu"])
@pytest.mark.slow
def test_of_conflicting_local_packages_the_one_that_uv_selects_is_imported(
    control: Control, project: Path, indexes: Indexes, extra: str
) -> None:
    settings = """
    optional-dependencies = {cpu = ["engine"], gpu = ["engine"]}
    [tool.uv]
    conflicts = [[{extra = "cpu"}, {extra = "gpu"}]]
    sources.engine = [{path = "libs/cpu", extra = "cpu"}, {path = "libs/gpu", extra = "gpu"}]
    sources.model = {path = "libs/model"}
    """
    files = {
        "pyproject.toml": pyproject("model", more=settings),
        "libs/model/pyproject.toml": pyproject("engine", name="model"),
        "libs/cpu/pyproject.toml": pyproject(name="engine"),
        "libs/gpu/pyproject.toml": pyproject(name="engine"),
    }
    indexes.add("public", "engine", "1")
    uv_lock(write(project, files), indexes)
    export = [find_uv(), "export", "--frozen", "--format=pylock.toml", f"--extra={extra}"]
    exported = tomllib.loads(subprocess.check_output(export, cwd=project, text=True))
    selected = {package["directory"]["path"] for package in exported["packages"]}
    source = {"project": ".", "module": "shop.tasks", "extras": [extra]}
    apply(control, project, {"source": source})
    imported = {
        f"libs/{Path(path).name}" for path in built(control).paths if Path(path).match("libs/*")
    }
    assert imported == selected == {"libs/model", f"libs/{extra}"}


@pytest.mark.slow
def test_uv_applies_its_settings_without_a_lock_file(
    control: Control, project: Path, indexes: Indexes
) -> None:
    settings = '[tool.uv]\nconstraint-dependencies = ["base<2"]\nrequired-version = "==0.1"\n'
    settings += 'sources = {common = {path = "libs/common"}, other = {path = "../other"}}'
    files = {
        "pyproject.toml": pyproject("common", "other", "flowctl-cluster", more=settings),
        "libs/common/pyproject.toml": pyproject("top", name="common"),
        "libs/common/common.py": "",
    }
    outside, version = apply(control, write(project, files)).warnings
    assert "other is outside of the project" in outside
    assert "`required-version` of uv is ==0.1, but hosts install with uv>=0.13" in version
    assert origins(control) == {"top": "1.0 public", "base": "1.0 public", "common": "local"}
    assert not [path for path in indexes.requests if "flowctl" in path or "other" in path]


@pytest.mark.slow
def test_uv_gets_the_login_of_a_locked_index_from_a_secret(
    control: Control, project: Path, indexes: Indexes
) -> None:
    index = f'[[tool.uv.index]]\nname = "corp"\nurl = "{indexes.url}/private"\nexplicit = true\n'
    settings = f'[tool.uv.sources]\nown = {{index = "corp"}}\n{index}'
    write(project, {"pyproject.toml": pyproject("own", more=settings)})
    uv_lock(project, indexes, UV_INDEX_CORP_USERNAME=USER, UV_INDEX_CORP_PASSWORD=PASSWORD)
    apply(control, project)
    with pytest.raises(BuildFailed, match=r"`own==1.0`.*\(index: http.*/private\); give the login"):
        built(control)
    for allowed, refused in ((("project",), "pypi:own"), (("project", "pypi:*"), "http.*/private")):
        with pytest.raises(BuildFailed, match=f'source "{refused}" is not allowed'):
            build(assignment(control), settings=replace(control.settings, allowed_sources=allowed))
    keys = with_secret(control, "UV_INDEX_CORP_PASSWORD", UV_INDEX_CORP_USERNAME=USER)
    apply(control, project, keys)
    assert origins(control) == {"own": "1.0 private"}
    assert_no_leak(control)
    copies.copy_network(control.for_user("cli"), "n", "other")
    secret_values.set_value(control.for_user("cli"), "other/index", "a-wrong-guess")
    with pytest.raises(BuildFailed, match="give the login"):
        built(control, "other")


@pytest.mark.slow
def test_locked_packages_of_pypi_come_from_the_mirror_with_their_hashes(
    control: Control, project: Path, indexes: Indexes
) -> None:
    write(project, {"pyproject.toml": pyproject("top")})
    uv_lock(project, indexes)
    lock = (project / "uv.lock").read_text()
    lock = lock.replace(f'{indexes.url}/public"', 'https://pypi.org/simple"')
    lock = lock.replace("/public/", "/gone/")
    apply(control, write(project, {"uv.lock": lock}))
    assert origins(control) == {"top": "1.0 public", "base": "2.0 public"}
    right = digest(indexes.folder / "public/top/top-1.0-py3-none-any.whl")
    apply(control, write(project, {"uv.lock": lock.replace(right, "0" * 64)}))
    with pytest.raises(BuildFailed, match="Hash mismatch"):
        built(control)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "settings", "origin"),
    [
        ("uv.toml", "config-settings-package = {native = {fast = 'yes'}}", "built fast"),
        (
            "pyproject.toml",
            (
                "extra-build-variables.native = {FLAVOUR = 'plain'}\n"
                "extra-build-dependencies.native = [{requirement = 'base', match-runtime = true}]"
            ),
            "built plain 1.0 public",
        ),
        ("pyproject.toml", "no-build-isolation-package = ['native']", "built 1.0 public"),
    ],
    ids=["uv.toml", "extra-build-dependencies", "no-build-isolation"],
)
def test_packages_of_the_mirror_are_built_with_the_settings_of_uv(
    control: Control, project: Path, indexes: Indexes, file: str, settings: str, origin: str
) -> None:
    indexes.add("public", "native", "1.0")
    indexes.add_source("public", "native", "1.0")
    settings = f"no-binary-package = ['native']\n{settings}"
    head = pyproject("native", "base<2")
    text = settings if file == "uv.toml" else f"{head}[tool.uv]\n{settings}"
    uv_lock(write(project, {"pyproject.toml": head, file: text}), indexes)
    lock = (project / "uv.lock").read_text()
    lock = lock.replace(f'{indexes.url}/public"', 'https://pypi.org/simple"')
    apply(control, write(project, {"uv.lock": lock}))
    assert origins(control) == {"native": origin, "base": "1.0 public"}


@pytest.mark.slow
def test_packages_of_the_mirror_are_built_with_the_settings_of_poetry(
    control: Control, project: Path, indexes: Indexes, poetry: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{poetry.parent}:{os.environ['PATH']}")
    indexes.add("public", "native", "1.0")
    indexes.add_source("public", "native", "1.0")
    mirror = f'[[tool.poetry.source]]\nname = "mirror"\nurl = "{indexes.url}/public"'
    write(project, {"pyproject.toml": pyproject("native", more=mirror)})
    subprocess.run([poetry, "lock", "-q"], cwd=project, check=True)
    lock = re.sub(r"\[package\.source\]\n(.+\n)+", "", (project / "poetry.lock").read_text())
    settings = "[installer]\nno-binary = 'native'\nbuild-config-settings.native = {fast = 'yes'}"
    apply(control, write(project, {"poetry.lock": lock, "poetry.toml": settings}))
    assert origins(control) == {"native": "built fast"}


@pytest.mark.slow
def test_standard_metadata_may_name_local_packages(
    control: Control, project: Path, indexes: Indexes
) -> None:
    shutil.copytree(indexes.folder / "private/own", project / "my wheels")
    needs = ("common[more] @ file:libs/common", "flowctl-cluster @ file:///nowhere")
    needs += ("flowctl-client @ git+file:///nowhere#subdirectory=.ci/client",)
    more = (
        'optional-dependencies = {more = ["own @ file:../../my%20wheels/own-1.0-py3-none-any.whl"]}'
    )
    files = {
        "pyproject.toml": pyproject(*needs),
        "libs/common/pyproject.toml": pyproject("base<2", name="common", more=more),
        "libs/common/common.py": "",
    }
    apply(control, write(project, files))
    assert origins(control) == {"common": "local", "base": "1.0 public", "own": "1.0 private"}


@pytest.mark.slow
def test_pylock_selects_by_extras(control: Control, project: Path, indexes: Indexes) -> None:
    lock = 'lock-version = "1.0"\ncreated-by = "x"\nextras = ["pdf", "csv"]\n'
    for name, extra in (("own", "pdf"), ("base", "csv")):
        file = f"public/{name}/{name}-1.0-py3-none-any.whl"
        hashes = f'{{sha256 = "{digest(indexes.folder / file)}"}}'
        lock += (
            f'[[packages]]\nname = "{name}"\nversion = "1.0"\nmarker = "\'{extra}\' in extras"\n'
        )
        lock += f'wheels = [{{url = "{indexes.url}/{file}", hashes = {hashes}}}]\n'
    source = {"project": ".", "module": "shop.tasks", "extras": ["pdf"]}
    apply(control, write(project, {"pylock.toml": lock}), {"source": source})
    assert origins(control) == {"own": "1.0 public"}


@pytest.mark.slow
def test_pip_reads_its_options_and_a_login_from_a_secret(
    control: Control, project: Path, indexes: Indexes
) -> None:
    indexes.add("private", "base", "0.5")
    indexes.add(
        "private",
        "plugin",
        "1.0",
        "Requires-Dist: flowctl-cluster[api]",
        "Requires-Dist: flowctl-client",
    )
    direct = indexes.add("files", "direct", "1.0").relative_to(indexes.folder)
    write(indexes.folder, {"c.txt": "top==1.0"})
    private = indexes.url.replace("//", f"//{USER}:${{TOKEN}}@") + "/private"
    files = {
        "requirements.txt": f"--pre --extra-index-url {private}\n-c {indexes.url}/c.txt\n-r more/a.txt",
        "more/a.txt": f"plugin\ndirect @ {indexes.url}/{direct}?token=${{TOKEN}}\n-e .[all]\nflowctl-cluster==99\nflowctl-client==99",
        "pyproject.toml": pyproject(more='optional-dependencies = {all = ["top"]}'),
    }
    apply(control, write(project, files))
    with pytest.raises(BuildFailed, match=r"requirement plugin .*\(index: http.*/private, http"):
        built(control)
    apply(control, project, with_secret(control, "TOKEN"))
    assert origins(control) == {
        "plugin": "1.0 private",
        "direct": "1.0 files",
        "top": "1.0 public",
        "base": "3.0b1 public",
    }
    assert not [path for path in indexes.requests if "flowctl" in path or "shop" in path]
    assert_no_leak(control)
    assert run_python(control, "import pip; print(pip.__name__)") == "pip\n"


@pytest.mark.slow
@pytest.mark.parametrize("option", ["--index-url", "--extra-index-url"])
@pytest.mark.parametrize("local", ["", "./lib"], ids=["of pip", "of uv"])
def test_the_index_of_a_requirements_file_comes_before_those_of_uv_on_the_host(
    control: Control,
    project: Path,
    indexes: Indexes,
    monkeypatch: pytest.MonkeyPatch,
    option: str,
    local: str,
) -> None:
    indexes.add("corp", "own", "1.0")
    indexes.add("more", "own", "1.0")
    monkeypatch.delenv("PIP_INDEX_URL")
    host = f'index = [{{url = "{indexes.url}/more"}}, {{url = "{indexes.url}/public", default = true}}]'
    write(Path(os.environ["XDG_CONFIG_HOME"]), {"uv/uv.toml": host})
    settings = '[tool.uv.sources]\nunused = {git = "file:///unused"}\n'
    settings += '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]'
    built_wheel = indexes.add("files", "lib", "1")
    files = {
        "requirements.txt": f"{option} {indexes.url}/corp\nown\n{local}",
        "lib/pyproject.toml": pyproject(name="lib", more=settings),
        "lib/backend.py": "import shutil\ndef build_wheel(folder, *_, **__):\n"
        f"    shutil.copy('{built_wheel}', folder)\n    return '{built_wheel.name}'",
    }
    apply(control, write(project, files))
    assert origins(control)["own"] == "1.0 corp"


@pytest.mark.slow
@pytest.mark.parametrize("is_secret", [True, False])
def test_a_token_in_the_address_of_an_index_is_masked(
    control: Control,
    project: Path,
    indexes: Indexes,
    monkeypatch: pytest.MonkeyPatch,
    is_secret: bool,
) -> None:
    token = "lowercase" if is_secret else "Zq8entitlementTOKEN77"
    address = f"{indexes.url}/{token}/simple/"
    keys = {"env": {"PIP_INDEX_URL": {"secret": "index"}}} if is_secret else {}
    apply(control, write(project, {"pyproject.toml": pyproject("own")}), keys)
    if is_secret:
        secret_values.set_value(control.for_user("cli"), "n/index", address)
    else:
        monkeypatch.setenv("PIP_INDEX_URL", address)
    with pytest.raises(BuildFailed, match=r"index: http.*\*\*\*") as failure:
        built(control)
    assert token not in str(failure.value) + Path(failure.value.log).read_text()
    assert f"/{token}/simple/own/" in indexes.requests


def test_variables_and_folders_must_be_allowed_sources(
    control: Control, project: Path, indexes: Indexes
) -> None:
    settings = replace(control.settings, allowed_sources=("project", "pypi:*"))
    other = f"{indexes.url}/private"
    for text, env in (
        ("own", {"PIP_INDEX_URL": other}),
        ("-f ../../wheels\nown", {}),
        ("--pre ${MORE}\nown", {"MORE": f"-i {other}"}),
    ):
        apply(control, write(project, {"requirements.txt": text}), {"env": env})
        with pytest.raises(BuildFailed, match="is not allowed"):
            build(assignment(control), settings=settings)
    assert indexes.requests == []


@pytest.mark.slow
def test_poetry_installs_with_and_without_its_lock_file(
    control: Control, project: Path, poetry: Path, indexes: Indexes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{poetry.parent}")
    extras = ('Requires-Dist: base; extra == "async"', 'Requires-Dist: orm[async]; extra == "pg"')
    indexes.add("public", "orm", "1.0", "Provides-Extra: async", "Provides-Extra: pg", *extras)
    settings = '[tool.poetry.dependencies]\nown = {source = "corp"}\n'
    source = '[[tool.poetry.source]]\nname = "{}"\nurl = "{}"\npriority = "{}"\n'.format
    settings += source("corp", f"{indexes.url}/private", "explicit")
    needs = ("orm[pg]", "own", "flowctl-cluster", "flowctl-client")
    write(project, {"pyproject.toml": pyproject(*needs, more=settings)})
    apply(control, project)
    login = {"POETRY_HTTP_BASIC_CORP_USERNAME": USER}
    keys = with_secret(control, "POETRY_HTTP_BASIC_CORP_PASSWORD", **login)
    apply(control, project, keys)
    expected = {"orm": "1.0 public", "base": "2.0 public", "own": "1.0 private"}
    assert origins(control) == expected

    settings += source("mirror", f"{indexes.url}/public", "primary")
    write(project, {"pyproject.toml": pyproject("orm[pg]", "own", more=settings)})
    variables = os.environ | login | {"POETRY_HTTP_BASIC_CORP_PASSWORD": PASSWORD}
    subprocess.run([poetry, "lock", "-q"], cwd=project, env=variables, check=True)
    indexes.add("public", "base", "2.5")
    shutil.rmtree(os.environ["XDG_CACHE_HOME"])
    write(project, {"pyproject.toml": pyproject("orm[pg]>=2", "own", more=settings)})
    with pytest.raises(Refused, match=r"has orm 1\.0 instead of >=2; run `poetry lock`"):
        plan(control, project)
    write(project, {"pyproject.toml": pyproject("orm[pg]>=1", "own", more=settings)})
    apply(control, project)
    with pytest.raises(BuildFailed, match=r"`own==1.0`.*\(index: http.*/private\); give the login"):
        built(control)
    apply(control, project, keys)
    assert origins(control) == expected
    assert_no_leak(control)


EXTENSION = """
#include <Python.h>
static struct PyModuleDef definition = {PyModuleDef_HEAD_INIT, "_fast"};
PyMODINIT_FUNC PyInit__fast(void) {
    PyObject *module = PyModule_Create(&definition);
    PyModule_AddIntConstant(module, "VALUE", 7);
    return module;
}
"""


@pytest.mark.slow
def test_extension_modules_of_the_project_are_built(control: Control, project: Path) -> None:
    need_program("gcc")
    setup = "from setuptools import *\nsetup(ext_modules=[Extension('shop._fast', ['fast.c'])])"
    files = {"pyproject.toml": pyproject(), "setup.py": setup, "fast.c": EXTENSION}
    apply(control, write(project, files | {"requirements.txt": ""}))
    first = built(control)
    apply(control, write(project, {TASKS: "from ._fast import VALUE\ndef f(): return VALUE"}))
    assert run_python(control, "import shop.tasks; print(shop.tasks.f())") == "7\n"
    assert built(control).python == first.python


@pytest.mark.parametrize(
    "settings",
    [
        {"uv.toml": '[[index]]\nname = "corp"\nurl = "URL"'},
        {"pyproject.toml": '[tool.uv.pip]\nindex-url = "URL"'},
        {"uv.toml": 'index-url = "PUBLIC"\nextra-index-url = ["URL"]\nrequired-version = "==0.1"'},
    ],
    ids=["uv.toml", "tool.uv.pip", "beside-a-mirror"],
)
@pytest.mark.slow
def test_a_requirements_file_uses_the_indexes_in_the_settings_of_uv(
    control: Control, project: Path, indexes: Indexes, settings: dict[str, str]
) -> None:
    url = f"{indexes.url}/private".replace("://", f"://{USER}:{PASSWORD}@")
    files = {name: text.replace("URL", url) for name, text in settings.items()}
    files = {name: text.replace("PUBLIC", f"{indexes.url}/public") for name, text in files.items()}
    write(project, {"requirements.txt": "own==1.0", **files})
    apply(control, project)
    assert origins(control) == {"own": "1.0 private"}


@pytest.mark.slow
def test_further_requirements_use_the_index_of_the_project(
    control: Control, project: Path, indexes: Indexes
) -> None:
    settings = f'[[tool.uv.index]]\nname = "corp"\nurl = "{indexes.url}/private"'
    write(project, {"pyproject.toml": pyproject(more=settings)})
    apply(control, project)
    keys = with_secret(control, "UV_INDEX_CORP_PASSWORD", UV_INDEX_CORP_USERNAME=USER)
    apply(control, project, keys | {"requirements": ["own==1.0"]})
    assert origins(control) == {"own": "1.0 private"}


GROUPS = '[dependency-groups]\nmain = ["top"]\ndev = ["own"]\n'


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind",
    ["plain", *(pytest.param(kind, marks=pytest.mark.slow) for kind in ("uv", "locked"))],
)
def test_a_pyproject_with_only_groups_is_not_built(
    control: Control, project: Path, indexes: Indexes, kind: str
) -> None:
    settings = "" if kind == "plain" else '[tool.uv]\nconstraint-dependencies = ["base<2"]'
    write(project, {"pyproject.toml": GROUPS + settings})
    if kind == "locked":
        uv_lock(project, indexes)
    source = {"project": ".", "module": "shop.tasks", "groups": ["main"]}
    assert not apply(control, project, {"source": source}).warnings
    base = "2.0 public" if kind == "plain" else "1.0 public"
    assert origins(control) == {"top": "1.0 public", "base": base}


@pytest.mark.slow
@pytest.mark.parametrize(
    "files",
    [
        {"requirements.txt": "", "uv.toml": 'constraint-dependencies = ["base<2"]'},
        {"requirements.txt": "-c limits.txt", "limits.txt": "base<2\ntop==9"},
        {"pyproject.toml": pyproject(more='[tool.uv]\noverride-dependencies = ["base==1"]')},
    ],
    ids=["uv.toml", "pip", "tool.uv"],
)
def test_further_requirements_keep_the_constraints_of_the_project(
    control: Control, project: Path, indexes: Indexes, files: dict[str, str]
) -> None:
    apply(control, write(project, files), {"requirements": ["top"]})
    assert origins(control) == {"top": "1.0 public", "base": "1.0 public"}


@pytest.mark.slow
def test_the_scripts_of_the_project_are_programs(control: Control, project: Path) -> None:
    files = {
        "pyproject.toml": pyproject(more='[project.scripts]\nshop-count = "shop:Cli.main"'),
        "src/shop/__init__.py": "import sys\nclass Cli:\n    def main(): return len(sys.argv)",
    }
    apply(control, write(project, files))
    program = Path(built(control).python).with_name("shop-count")
    code = f"import subprocess; print(subprocess.call([{str(program)!r}, 'a b', 'c']))"
    assert run_python(control, code) == "3\n"


@pytest.mark.slow
def test_a_host_gets_the_version_of_uv_that_the_project_requires(
    control: Control, project: Path
) -> None:
    own = subprocess.check_output([find_uv(), "--version"], text=True).split()[1]
    write(project, {"pyproject.toml": pyproject(more=f'[tool.uv]\nrequired-version = "!={own}"')})
    assert not apply(control, project).warnings
    (installer,) = re.findall(r"\$ (\S+) sync", build_log(control))
    assert subprocess.check_output([installer, "--version"], text=True).split()[1] != own


def build_log(control: Control) -> str:
    built(control)
    return "".join(file.read_text() for file in (control.settings.paths.logs / "builds").iterdir())
