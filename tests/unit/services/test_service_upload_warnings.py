"""What `plan` finds when it imports an application in a copy of its project."""

import os
from pathlib import Path

import pytest

from flowctl.errors import RecipeError
from flowctl.model.networks.source import Source, SourceKind
from flowctl.services.networks import python_flows
from flowctl.services.sources.probes import probe
from tests.support.projects import write

HEAD = """
import os, random, sys, time
from pathlib import Path
from celery import Celery
from dotenv import dotenv_values, load_dotenv
BASE = Path(__file__).resolve().parent
app = Celery(broker_transport="flowctl.celery:Transport")
@app.task(acks_late=True, hide_input=True)
def add(): pass
"""
RECIPE = "network: n\nsource: {project: ., celery: tasks}\n"


@pytest.fixture
def project(tmp_path, monkeypatch):
    files = {"requirements.txt": "celery\n", ".gitignore": ".env*\nlocal*\n", "r.yaml": RECIPE}
    monkeypatch.chdir(write(tmp_path / "project", files))
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    return Path.cwd()


def warnings_of(project, code, files=None):
    write(project, {"tasks.py": HEAD + code, **(files or {})})
    (found,) = python_flows.read("r.yaml")
    return [text for text in found.warnings if "this shell" not in text]


def names_after(words, warnings):
    (text,) = (text for text in warnings if words in text)
    return text.partition(words)[2].partition(";")[0].split(", ")


@pytest.mark.slow
def test_a_path_beside_the_project_moves_unless_it_is_written_out(project, monkeypatch):
    above = project.parent
    monkeypatch.setenv("HOME", str(above))
    code = f"""
JOINED_ROOT = BASE.parent / "a"
FORMATTED_ROOT = f"{{BASE.parent}}/b"
RESOLVED_ROOT = (BASE / "../c").resolve()
RELATIVE_ROOT = "../d"
COMPUTED_ROOT = BASE.parent / "E".lower()
WRITTEN_ROOT = "{above}/f"
WRITTEN_INNER_ROOT = "{project}/g"
HOME_ROOT = Path.home() / "h"
LIBRARY_ROOT = os.path.dirname(os.__file__)
"""
    warnings = warnings_of(project, code)
    assert len(warnings) == 1
    assert names_after("a copy of the project: ", warnings) == [
        "JOINED_ROOT (../a)",
        "FORMATTED_ROOT (../b)",
        "RESOLVED_ROOT (../c)",
        "RELATIVE_ROOT (../d)",
        "COMPUTED_ROOT (../e)",
    ]


@pytest.mark.slow
def test_settings_that_depend_on_files_that_are_never_opened_are_named(project):
    code = """
DEBUG = not (BASE / "local.production").exists()
PLUGINS = sorted(path.name for path in BASE.glob("*.plugin"))
SECRET_KEY = str(random.random())
STARTED = int(time.time())
FOLDERS = {str(BASE / name) for name in "abcde"}
CLIENT = {"id": os.getpid(), "is_test": DEBUG}
HOSTS = list({"a", "b", "c", "d", "e"})
"""
    warnings = warnings_of(project, code, {"local.production": "", "local.plugin": ""})
    assert names_after("has other values of ", warnings) == ["CLIENT", "DEBUG", "PLUGINS"]


@pytest.mark.slow
@pytest.mark.parametrize("keys", ["", "env_file: [.env]"], ids=["found", "named"])
def test_a_file_of_variables_with_the_same_effect_needs_no_warning(project, keys):
    code = "FILE = str(BASE / '.env') if (BASE / '.env').exists() else ''\nload_dotenv(FILE)\nDATABASE = os.environ.get('SHOP_DB', 'test')"
    files = {".env": "SHOP_DB=real\nPYTHONPATH=.", "r.yaml": RECIPE + keys}
    assert warnings_of(project, code, files) == []


@pytest.mark.slow
def test_variables_that_tasks_would_get_in_another_order_are_named(project):
    code = "load_dotenv('.env.local')\nload_dotenv('.env.production')"
    files = {".env.local": "SHOP_DB=first\nA=1", ".env.production": "SHOP_DB=second\nA=1"}
    warnings = warnings_of(project, code, files)
    assert names_after("has other values of ", warnings) == ["$SHOP_DB"]
    assert not any("first" in text or "second" in text for text in warnings)


@pytest.mark.slow
def test_the_order_of_a_recipe_may_differ_from_that_of_the_application(project):
    recipe = f"{RECIPE}env_file: [.env.local, .env]"
    files = {".env.local": "SHOP_DB=first", ".env": "SHOP_DB=second", "r.yaml": recipe}
    warnings = warnings_of(project, "load_dotenv('.env.local')\nload_dotenv('.env')", files)
    assert names_after("has other values of ", warnings) == ["$SHOP_DB"]


@pytest.mark.slow
def test_the_application_may_read_the_file_of_a_recipe_by_other_rules(project):
    files = {".env": "DOMAIN=shop\nSITE='https://${DOMAIN}'", "r.yaml": f"{RECIPE}env_file: .env"}
    warnings = warnings_of(project, "load_dotenv('.env')", files)
    assert names_after("has other values of ", warnings) == ["$SITE"]


@pytest.mark.slow
def test_a_file_of_variables_that_only_this_machine_has_is_named(project):
    write(project.parent, {"shop.env": "SHOP_DB=real"})
    files = {".env": "A=1", "r.yaml": f"{RECIPE}env_file: [.env]"}
    (warning,) = warnings_of(project, f"load_dotenv('{project.parent}/shop.env')", files)
    assert warning.startswith("tasks do not get shop.env as files")


@pytest.mark.slow
def test_a_setting_from_a_variable_of_the_session_is_named(project, monkeypatch):
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    warnings = warnings_of(project, "TIME_ZONE = os.environ.get('TZ', 'UTC')")
    assert names_after("has other values of ", warnings) == ["TIME_ZONE"]


@pytest.mark.slow
def test_a_copy_that_would_fall_back_to_a_default_setting_is_refused(project):
    code = "FILE = BASE / 'local.db'\nDATABASE = FILE.read_text() if FILE.exists() else 'test'"
    with pytest.raises(RecipeError) as raised:
        warnings_of(project, code, {"local.db": "real"})
    assert "local.db, which uploads leave out, so DATABASE would" in str(raised.value.problems[0])


@pytest.mark.slow
def test_a_failure_in_the_copy_shows_its_place_but_no_values(project):
    code = "if not os.path.exists('local.ini'): raise ValueError('password is hunter2')"
    (warning,) = warnings_of(project, code, {"local.ini": ""})
    assert "cannot be imported in a copy of the project: ValueError (tasks.py:10);" in warning


@pytest.mark.slow
def test_a_file_of_variables_that_is_read_as_a_file_is_named(project):
    code = "random.seed(dotenv_values('.env').get('SEED'))"
    (warning,) = warnings_of(project, code, {".env": "SEED=1"})
    assert warning.startswith("tasks do not get .env as files")


@pytest.mark.slow
def test_a_file_of_variables_that_only_tasks_may_read_is_named(project):
    (warning,) = warnings_of(project, "", {".env": "SHOP_DB=real"})
    assert warning.startswith("the file .env is not uploaded")
    assert warnings_of(project, "", {"r.yaml": f"{RECIPE}env_file: [.env]"}) == []


NESTED = """
from pathlib import Path
from pydantic import BaseModel
HERE = Path(__file__).resolve().parent
class Storage(BaseModel):
    upload_dir: Path = HERE / "uploads"
    is_test: bool = not (HERE / "local.production").exists()
class Settings(BaseModel):
    storage: Storage = Storage()
settings = Settings()
"""


@pytest.mark.slow
def test_nested_settings_beside_the_folder_of_the_code_are_compared(project):
    files = {
        "r.yaml": "network: n\nsource: {project: ., path: backend, celery: tasks}",
        "backend/tasks.py": f"{HEAD}sys.path.append('../common')\nimport shop_settings",
        "common/shop_settings.py": NESTED,
        "common/local.production": "",
    }
    warnings = warnings_of(project, "", files)
    assert names_after("has other values of ", warnings) == ["storage"]
    assert names_after("into a copy of the project: ", warnings) == [
        "storage.upload_dir (common/uploads)"
    ]


@pytest.mark.slow
def test_the_copy_has_the_import_path_of_the_recipe(project, tmp_path_factory):
    folder = write(tmp_path_factory.mktemp("libraries"), {"on_each_host.py": ""})
    files = {"r.yaml": f"{RECIPE}env: {{PYTHONPATH: {folder}}}"}
    assert warnings_of(project, "import on_each_host", files) == []


@pytest.mark.slow
def test_a_secret_of_the_recipe_is_not_missing_in_the_copy(project):
    recipe = f"{RECIPE}env: {{SHOP_KEY: {{secret: key}}}}\nenv_file: .env.production"
    files = {".env": "SHOP_KEY=a", ".env.production": "A=1", "r.yaml": recipe}
    warnings = warnings_of(project, "load_dotenv('.env')\nKEY = os.environ['SHOP_KEY']", files)
    assert [text for text in warnings if "in a copy of the project" in text] == []


@pytest.mark.slow
def test_a_large_constant_is_read_only_in_part(project):
    write(project, {"tasks.py": f"{HEAD}TABLE = [list(range(1000))] * 1000"})
    source = Source(kind=SourceKind.PATH, path=str(project), celery="tasks")
    assert 1000 < len(probe(source, os.environ).settings) < 3000


@pytest.mark.slow
def test_an_import_path_into_the_project_leads_into_the_copy(project, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(project / "lib"))
    settings = "import os\nMEDIA_ROOT = os.path.join(os.path.dirname(__file__), 'media')"
    warnings = warnings_of(project, "import shop_settings", {"lib/shop_settings.py": settings})
    assert names_after("a copy of the project: ", warnings) == ["MEDIA_ROOT (lib/media)"]


@pytest.mark.slow
def test_the_copy_and_what_its_import_writes_are_removed(project, tmp_path, monkeypatch):
    temporary = write(tmp_path / "temporary", {"other": ""})
    monkeypatch.setattr("tempfile.tempdir", str(temporary))
    warnings_of(project, "(BASE.parent / 'logs').mkdir(exist_ok=True)")
    assert [path.name for path in temporary.iterdir()] == ["other"]


LIBRARY_VALUES = """
import collections, datetime, decimal, http, types, pydantic
IS_HERE = (BASE / "local.production").exists()
TOKEN = pydantic.SecretStr("real" if IS_HERE else "test")
KEEP = datetime.timedelta(days=30 if IS_HERE else 1)
STATUS = http.HTTPStatus.OK if IS_HERE else http.HTTPStatus.GONE
RATES = collections.OrderedDict({http.HTTPStatus.OK: decimal.Decimal(2 if IS_HERE else 1)})
OPTIONS = types.MappingProxyType({"a": types.SimpleNamespace(b=IS_HERE)})
DEEP = [[[[[[[IS_HERE]]]]]]]
LONG = [*range(5000), IS_HERE]
SAME_TEXTS = [f"in {BASE}/{number}" for number in range(2500)]
SAME_TIME = datetime.datetime.now()
SAME_CIRCLE = []
SAME_CIRCLE.append(SAME_CIRCLE)
del IS_HERE
"""


@pytest.mark.slow
def test_values_of_libraries_and_large_settings_are_compared(project):
    (warning,) = warnings_of(project, LIBRARY_VALUES, {"local.production": ""})
    names = names_after("has other values of ", [warning])
    assert names == ["DEEP", "KEEP", "LONG", "OPTIONS", "RATES", "STATUS", "TOKEN"]


@pytest.mark.slow
def test_an_import_that_needs_a_variable_before_it_loads_its_file_is_compared(project):
    files = {".env": "STAGE=a\nSITE='https://${STAGE}'", "r.yaml": f"{RECIPE}env_file: .env"}
    warnings = warnings_of(project, "STAGE = os.environ['STAGE']\nload_dotenv('.env')", files)
    assert names_after("has other values of ", warnings) == ["$SITE"]


@pytest.mark.slow
def test_a_task_that_opens_the_loaded_file_of_variables_is_named(project):
    code = "load_dotenv('.env')\n@app.task(acks_late=True)\ndef pay(): return dotenv_values(BASE / '.env')"
    (warning,) = warnings_of(project, code, {".env": "SHOP_DB=real"})
    assert "do not get .env as a file, but functions open it: tasks.py:12;" in warning
