"""`apply` stops if the project reads a variable at import that is set here, but not for tasks."""

import importlib
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import patch

import pytest

from flowctl.errors import InvalidInput, Refused
from flowctl.services.control import Control
from flowctl.services.networks import applying, python_flows, recipe_reading, recipes
from flowctl.services.sources import probes
from flowctl.services.sources.project_code import ProjectCode
from tests.support import warm_cli
from tests.support.command import Command
from tests.support.projects import write

APP = """\
import os
from flowctl import App
{code}
app = App("shop", {options})
@app.task
def book(order: int) -> None: ...
"""
Missing = Callable[..., dict[str, str]]


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    folder = write(tmp_path / "project", {"requirements.txt": ""})
    monkeypatch.chdir(folder)
    monkeypatch.syspath_prepend(folder)
    with patch.dict(os.environ, DATABASE="production", UNRELATED="1"):
        yield folder
    for name in [name for name in sys.modules if name.startswith("varshop")]:
        del sys.modules[name]


@pytest.fixture
def missing(project: Path) -> Missing:
    """Return a function that gives the file of each missing variable; empty for the shell."""

    def find(code: str, options: str = "") -> dict[str, str]:
        write(project, {"varshop.py": APP.format(code=code, options=options)})
        (recipe,) = python_flows.read("varshop:app")
        return {variable.name: variable.file for variable in recipe.missing_variables}

    return find


@pytest.mark.slow
def test_an_imported_app_is_refused_with_the_remedies(project: Path, control: Control) -> None:
    code = "DATABASE = os.environ.get('DATABASE', 'development')"
    write(project, {"varshop.py": APP.format(code=code, options="")})
    plans = applying.plan(control, python_flows.read(importlib.import_module("varshop").app))

    with pytest.raises(Refused, match=r"DATABASE \(varshop.py:3\) from this shell") as refusal:
        applying.carry_out(control, plans)
    assert 'env_file=[{"shell": ["DATABASE"]}]' in refusal.value.remedy
    assert "unset DATABASE" in refusal.value.remedy
    assert "production" not in refusal.value.message + refusal.value.remedy
    assert control.store.flows.networks() == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "code",
    [
        "os.environ.setdefault('DATABASE', 'development')",
        "for name in ['DATA' + part for part in ['BASE']]: os.getenv(name)",
        "os.path.expandvars('${DATABASE}/orders')",
    ],
)
def test_each_kind_of_lookup_counts(missing: Missing, code: str) -> None:
    assert missing(code) == {"DATABASE": ""}


@pytest.mark.slow
@pytest.mark.parametrize("options", ["env={'DATABASE': 'a'}", "env_file=[{'shell': ['DATABASE']}]"])
def test_a_declared_variable_is_not_missing(missing: Missing, options: str) -> None:
    assert missing("os.environ['DATABASE'], os.getenv('UNRELATED')", options) == {"UNRELATED": ""}


@pytest.mark.slow
def test_lookups_that_tasks_repeat_with_the_same_result_do_not_count(missing: Missing) -> None:
    code = """
os.environ.setdefault("DATABASE", "production"), os.environ["DATABASE"]
os.environ["PATH"], os.getenv("HOME"), os.getenv("LANG"), os.getenv("NOT_SET_HERE")
dict(os.environ), os.environ.copy(), {**os.environ}, list(os.environ.items())
if "MODE" not in os.environ:
    os.environ["MODE"] = "fast"
def later(): return os.environ["UNRELATED"]
"""
    assert missing(code) == {}


@pytest.mark.slow
def test_a_library_counts_only_if_it_reads_for_the_project(
    missing: Missing, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    library = "import os\nos.getenv('UNRELATED')\ndef get(name='UNRELATED'): return os.getenv(name)"
    packages = write(tmp_path / "project/.venv/site-packages", {"varshop_library.py": library})
    monkeypatch.syspath_prepend(packages)
    monkeypatch.setenv("PYTHONPATH", str(packages))

    code = "from varshop_library import get\nget(), get('DATABASE')"
    assert missing(code) == {"DATABASE": ""}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "expected"), [("", {"MAIL_HOST": ".env"}), ("env_file='.env'", {})]
)
def test_a_dotenv_file_must_be_declared_if_the_code_needs_it(
    project: Path, missing: Missing, options: str, expected: dict[str, str]
) -> None:
    write(project, {".env": "MAIL_HOST=mail\nUNUSED=1\n", ".gitignore": ".env"})
    code = "import dotenv\ndotenv.load_dotenv('.env')\nos.getenv('MAIL_HOST', 'localhost')"
    assert missing(code, options) == expected


@pytest.mark.slow
@pytest.mark.parametrize(("module", "expected"), [("varshop_pay", []), ("varshop", ["DATABASE"])])
def test_a_variable_of_one_processor_may_be_read_only_by_its_modules(
    project: Path, module: str, expected: list[str]
) -> None:
    files = {
        "varshop": APP.format(code="", options="include=['varshop_pay']"),
        "varshop_pay": "import os\nfrom varshop import app\n"
        "app.processor('pay', env={'DATABASE': 'a'})\n"
        "@app.task(processor='pay')\ndef pay() -> None: ...\n",
    }
    files[module] += "os.getenv('DATABASE')"
    write(project, {f"{name}.py": text for name, text in files.items()})

    (recipe,) = python_flows.read("varshop:app")
    assert [variable.name for variable in recipe.missing_variables] == expected


def test_code_that_names_no_variable_of_the_shell_is_imported_once(missing: Missing) -> None:
    with patch.object(probes, "report_of_modules") as second_import:
        assert missing("os.getenv('NOT_SET_HERE')") == {}
    second_import.assert_not_called()


@pytest.mark.slow
def test_the_settings_of_django_count_but_not_their_name(project: Path, tmp_path: Path) -> None:
    code = "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'settings')"
    settings = "import os\nSECRET_KEY = os.environ.get('DATABASE', 'development')"
    write(project, {"shop.py": APP.format(code=code, options=""), "settings.py": settings})
    environ = Command(tmp_path / "home").environment | {"DJANGO_SETTINGS_MODULE": "settings"}

    refused = warm_cli.run(["apply", "shop:app"], env=environ, stdin="", cwd=project, timeout=60)
    assert "the code reads DATABASE (settings.py:2) from this shell" in refused.stderr
    assert refused.returncode == 5


@pytest.mark.slow
@pytest.mark.parametrize("exclude", [[], ["/varshop_local.py"], ["!/varshop_local.py"]])
def test_local_settings_are_left_out_only_on_purpose(
    project: Path, control: Control, exclude: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    code = "try:\n    from varshop_local import *\nexcept ImportError:\n    pass"
    app = APP.format(code=code, options=f"source={{'exclude': {exclude}}}")
    monkeypatch.setattr(type(control.settings), "shared", True)
    write(project, {"varshop.py": app, "varshop_local.py": "", ".gitignore": "varshop_local.py"})

    refused = pytest.raises(Refused, match=r"names of varshop_local\.py, which is not uploaded")
    with nullcontext() if exclude else refused:
        applying.plan(control, python_flows.read("varshop:app"))


@pytest.mark.slow
def test_a_single_machine_reads_local_settings_without_uploading_them(
    project: Path, control: Control
) -> None:
    code = "try:\n    from varshop_local import *\nexcept ImportError:\n    pass"
    files = {"varshop.py": APP.format(code=code, options=""), ".gitignore": "varshop_local.py"}
    write(project, {**files, "varshop_local.py": "DATABASE = 'the-real-one'"})

    (plan,) = applying.plan(control, python_flows.read("varshop:app"))
    assert not plan.refusals
    assert not any(b"the-real-one" in blob for blob in plan.recipe.blobs.values())

    spec = plan.recipe.spec
    snapshot = spec.processors[0].source.snapshot
    stand_in = ProjectCode(control, spec, plan.recipe.blobs).content(snapshot, "varshop_local.py")
    names = {"__file__": "varshop_local.py"}
    exec(stand_in, names)
    assert names["DATABASE"] == "the-real-one"

    (project / "varshop_local.py").unlink()
    with pytest.raises(RuntimeError, match="which is not uploaded"):
        exec(stand_in, names)


def test_an_undefined_variable_of_a_recipe_is_refused_unless_it_is_stored(
    control: Control, tmp_path: Path
) -> None:
    recipe = "network: n\nprocessors:\n  p: {source: {code: 'def f(): ...'}, env: {A: '${B}'}}\n"

    def apply(text: str) -> bool:
        parsed = recipe_reading.parse_recipe(text, "n.yaml", tmp_path)
        return applying.carry_out(control, applying.plan(control, [parsed]))

    with pytest.raises(InvalidInput, match=r"n.yaml:3: \$\{B\} is not defined"):
        apply(recipe)
    assert apply(recipe + "variables: {B: '${B}'}")
    assert not apply(recipes.export(control, "n"))
