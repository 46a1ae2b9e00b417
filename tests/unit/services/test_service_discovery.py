"""Finding the tasks of real Celery applications, and what their executors need."""

import os
import socket
import sys
import sysconfig
import venv
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from agentd.environments import build
from flowctl.base.clock import boot_id
from flowctl.base.config import dev_instances
from flowctl.errors import BuildFailed, InvalidInput, RecipeError, Refused
from flowctl.features.editor.rules.form import Setting, with_settings
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.services.control import Control
from flowctl.services.networks import applying, python_flows, recipe_reading, recipes
from tests.support.projects import write
from tests.support.stores import beat
from tests.unit.agentd.test_environments import assignment

SHOP = {
    "requirements.txt": "celery\n",
    ".gitignore": ".env\n",
    ".env": "MAIL_HOST=mail\n",
    "shop/__init__.py": "",
    "shop/celery.py": """
import os, re
from celery import Celery, Task
from dotenv import load_dotenv
from kombu import Exchange, Queue

print("starting")
load_dotenv(".env")
ALL, DATABASE = dict(os.environ), os.environ.get("shop_database", "sqlite")

def by_argument(name, args, kwargs, options, task=None):
    return {"queue": args[0]} if name == "dynamic" else None

app = Celery("my.shop")
app.conf.worker_concurrency = 3
feeds = Queue("feeds", Exchange("news", "topic"), "feed.rss")
feeds.queue_arguments = {"x-message-ttl": 1500}
app.conf.task_queues = [Queue("celery"), feeds]
app.conf.task_routes = [by_argument, {
    "shop.tasks.mail*": "e.mail",
    re.compile(r".*\\.scan"): {"queue": "2nd"},
    "feed": {"exchange": "news", "routing_key": "feed.rss"},
}]
app.autodiscover_tasks(["shop"])

class Report(Task):
    name, queue = "report", "reports"
    def run(self): pass

app.register_task(Report())
""",
    "shop/tasks.py": """
import os
from celery import shared_task

@shared_task(rate_limit="10/m")
def mail(): return os.environ["SHOP_KEY"]

@shared_task
def scan(): pass

def nothing(): pass

for name in ("dynamic", "feed", "a.b", "a-b", "x" * 80):
    shared_task(name=name)(nothing)
""",
    "shop/views.py": "URGENT = 'urgent'\ndef view(task): task.apply_async(queue=URGENT)\n",
}
SMALL = "from celery import Celery\napp = Celery()\n@app.task\ndef add(): pass\n"


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(write(tmp_path / "project", {"requirements.txt": "celery\n"}))
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    return Path.cwd()


@pytest.fixture
def several_hosts(control: Control) -> Control:
    for name in ("first", "second"):
        beat(control.store, name, hostname=socket.gethostname(), boot_id=boot_id(), pid=os.getpid())
    return control


def read_application(target: str, control: Control) -> ProcessorSpec:
    (found,) = python_flows.read(f"--celery {target}", control=control)
    (processor,) = found.spec.processors
    return processor


@pytest.mark.slow
def test_queues_tasks_and_variables_are_found(
    project: Path, control: Control, several_hosts: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(project, SHOP)
    for name in ("shop_database", "SHOP_KEY", "UNRELATED_TOKEN"):
        monkeypatch.setenv(name, "value")
    (plan,) = applying.plan(several_hosts, python_flows.read("--celery shop", control=control))
    applying.carry_out(control, [plan])

    found = {item.name: item for item in control.store.flows.spec("my-shop").processors}
    tasks = {name: {s.task for s in item.sockets} - {"other-tasks"} for name, item in found.items()}
    for item in found.values():  # a sender may choose any queue
        assert [s.rate.calls for s in item.sockets if s.task == "shop.tasks.mail"] == [10]
        assert {s.queue.ttl for s in item.sockets} == {1.5 if item.name == "feeds" else 0}
    assert {name: names - {"shop.tasks.mail"} for name, names in tasks.items()} == {
        "celery": {"dynamic", "x" * 80},
        "e-mail": set(),
        "feeds": {"feed"},
        "reports": {"report"},
        "urgent": set(),
        "x-2nd": {"shop.tasks.scan"},
    }
    assert {name: item.concurrency for name, item in found.items() if not item.scale} == {
        "celery": 3
    }
    assert found["urgent"].concurrency == 0
    assert {item.python for item in found.values()} == {"{}.{}".format(*sys.version_info)}
    file, shell = found["urgent"].env_file
    assert file.path == str(project / ".env")
    assert {"shop_database", "SHOP_KEY", "UNRELATED_TOKEN"} - {*shell.shell} == {"UNRELATED_TOKEN"}
    for part in ("the route of dynamic", "a-b and a.b", "tasks get "):
        assert any(part in warning for warning in plan.warnings)

    export = recipe_reading.read("-", stdin=recipes.export(control, "my-shop").encode())
    assert applying.plan(control, export)[0].changes.is_empty
    monkeypatch.delenv("shop_database")
    with pytest.raises(Refused, match="have shop_database from an earlier apply"):
        applying.plan(control, python_flows.read("--celery shop.celery:app", control=control))


@pytest.mark.slow
def test_a_recipe_with_env_file_takes_nothing_from_the_shell(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = f"{SMALL}import os\napp.conf.task_default_queue = os.environ['Q'] + os.getenv('R', '')"
    recipe = "network: n\nsource: {project: ., celery: tasks}\nenv_file: prod.env"
    write(project, {"tasks.py": code, "prod.env": "Q=file", "recipe.yaml": recipe})
    monkeypatch.setenv("R", "shell")
    (found,) = python_flows.read("recipe.yaml")
    assert [(item.name, len(item.env_file)) for item in found.spec.processors] == [("file", 1)]
    assert [variable.name for variable in found.missing_variables] == ["R"]


LOADING = """
import local_settings
open(".env").read()
open("../site.ini").read()
import sys
sys.path.append("../conf")
import overrides
"""


@pytest.mark.slow
def test_settings_that_uploaded_tasks_would_miss_are_named(project: Path) -> None:
    recipe = "network: n\nsource: {project: ., celery: tasks}"
    write(project, {".gitignore": ".env\nlocal_*", "tasks.py": SMALL + LOADING, "r.yaml": recipe})
    write(
        project.parent,
        {"site.ini": "", "production": "MAIL=a", "shared.py": "", "conf/overrides.py": ""},
    )
    (project / ".env").symlink_to("../production")
    (project / "local_settings.py").symlink_to("../shared.py")
    (found,) = python_flows.read("r.yaml")
    warnings = "\n".join(found.warnings)
    assert (
        "cannot be imported in a copy of the project: no module local_settings (tasks.py:6)"
        in warnings
    )
    assert "tasks do not get .env as files" in warnings
    assert (
        "reads files that are not uploaded: local_settings.py, ../site.ini, ../conf/overrides.py"
        in warnings
    )


@pytest.mark.slow
def test_ignored_code_is_named_only_if_uploaded_code_imports_it(project: Path) -> None:
    lazy = """
def later():
    import local_rates
    from shop import views
    importlib.import_module("local_plugin")
"""
    files = {
        "r.yaml": "network: n\nsource: {project: ., celery: tasks}",
        ".gitignore": "build/\nlocal_*",
        "tasks.py": SMALL + lazy,
        "shop/__init__.py": "",
        "shop/views.py": "def view():\n    from . import local_keys",
        "shop/local_keys.py": "",
        "src/local_rates.py": "",
        "local_plugin/__init__.py": "",
        "local_script.py": "import local_helper",
        "local_helper.py": "",
        "build/lib/tasks.py": SMALL + lazy,
        "build/lib/shop/views.py": "from . import local_keys",
        "build/lib/shop/local_keys.py": "",
    }
    write(project, files)
    (found,) = python_flows.read("r.yaml")
    named = "local_plugin/__init__.py, shop/local_keys.py, src/local_rates.py"
    assert f"reads files that are not uploaded: {named};" in "\n".join(found.warnings)


@pytest.mark.slow
@pytest.mark.parametrize("ignored", ["/.env", "conf/.env", ".env"], ids=["link", "target", "both"])
def test_a_linked_file_of_variables_is_stored_once(project: Path, ignored: str) -> None:
    recipe = "network: n\nsource: {project: ., celery: tasks}"
    code = SMALL + "\nopen('.env').read()"
    write(project, {".gitignore": ignored, "tasks.py": code, "r.yaml": recipe, "conf/.env": "A=1"})
    (project / ".env").symlink_to("conf/.env")
    (found,) = python_flows.read("r.yaml")
    files = [file.path for file in found.spec.processors[0].env_file if file.path]
    assert [Path(file).read_text() for file in files] == ["A=1"]
    assert not any("are not uploaded" in warning for warning in found.warnings)


@pytest.mark.slow
def test_a_django_project_keeps_its_sqlite_database(project: Path, several_hosts: Control) -> None:
    settings = "INSTALLED_APPS = ['polls']\nDATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'db.sqlite3'}}"
    app = "import os, celery\nos.environ.setdefault('DJANGO_SETTINGS_MODULE', 'settings')\napp = celery.Celery('site')\napp.autodiscover_tasks()"
    task = "import celery\n@celery.shared_task\ndef count(): pass"
    recipe = "network: n\nsource: {project: ., celery: site_app}"
    write(project, {"settings.py": settings, "site_app.py": app, "polls/__init__.py": "", "polls/tasks.py": task, "r.yaml": recipe})  # fmt: skip
    processor = read_application("site_app", several_hosts)
    assert (processor.source.kind, processor.source.path) == ("path", str(project))
    assert "polls.tasks.count" in [socket.task for socket in processor.sockets]
    with pytest.raises(RecipeError) as raised:
        python_flows.read("r.yaml")
    assert "the database db.sqlite3 is a file of the project" in str(raised.value.problems[0])


@pytest.mark.slow
def test_tasks_in_their_directory_run_on_the_interpreter_of_the_import(
    project: Path, control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    venv.create(project / ".venv", symlinks=True)
    packages = project / ".venv/lib/python{}.{}/site-packages".format(*sys.version_info)
    write(packages, {"only_here.py": "", "celery.pth": sysconfig.get_path("purelib")})
    write(project, {"tasks.py": f"import only_here, named\n{SMALL}", "lib/named.py": ""})
    monkeypatch.setenv("PYTHONPATH", "lib")
    (plan,) = applying.plan(control, python_flows.read("--celery tasks", is_private=True))
    applying.carry_out(control, [plan])
    (processor,) = control.store.flows.processors("tasks")
    assert processor.spec.env["PYTHONPATH"] == str(project / "lib")
    assert str(packages) in processor.spec.source.watch
    deployment = structs.replace(assignment().deployment, network="tasks", processor="celery")
    (work,) = control.store.fleet.assignments_of([deployment])
    python = build(work, settings=control.settings).python
    assert python == str(project / ".venv/bin/python")
    export = recipe_reading.read("-", stdin=recipes.export(control, "tasks").encode())
    assert export[0].spec.processors[0].python == python

    with pytest.raises(BuildFailed, match=f'source "{python}" is not allowed'):
        build(work, settings=replace(control.settings, allowed_sources=(str(project),)))
    Path(python).unlink()
    with pytest.raises(BuildFailed, match="this host has no interpreter /"):
        build(work, settings=control.settings)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("python: '3.11'", "python is 3.11, but the tasks in .* need the packages of /"),
        ("python: /no/python", "there is no interpreter /no/python"),
    ],
)
def test_a_python_without_the_packages_is_refused(project: Path, keys: str, message: str) -> None:
    recipe = f"network: n\nprocessors: {{celery: {{source: {{path: ., celery: tasks}}, {keys}}}}}"
    write(project, {"tasks.py": SMALL, "r.yaml": recipe})
    with pytest.raises(InvalidInput, match=message):
        python_flows.read("r.yaml")


@pytest.mark.slow
def test_a_project_without_a_list_of_dependencies_runs_with_the_installed_ones(
    project: Path, several_hosts: Control
) -> None:
    (write(project, {"tasks.py": SMALL}) / "requirements.txt").unlink()
    processor = read_application("tasks", several_hosts)
    assert (processor.source.kind, processor.python) == ("path", sys.executable)


@pytest.mark.slow
def test_groups_and_extras_that_the_code_imports_are_installed(
    project: Path, several_hosts: Control
) -> None:
    pyproject = """
[project]
dependencies = ["celery"]
optional-dependencies = {env = ["python-dotenv"], of-celery = ["click"]}
[dependency-groups]
dev = ["pytest"]
unused = ["django"]
"""
    recipe = "network: n\nsource: {project: ., celery: tasks, extras: [env]}"
    code = f"import dotenv, pytest\n{SMALL}"
    write(project, {"pyproject.toml": pyproject, "tasks.py": code, "r.yaml": recipe})
    source = read_application("tasks", several_hosts).source
    assert (source.project, source.extras, source.groups) == (str(project), ("env",), ("dev",))
    (found,) = python_flows.read("r.yaml")
    assert found.spec.processors[0].source.groups == ()
    assert [text for text in found.warnings if " imports " in text] == [
        "tasks imports pytest of the group dev: add `groups: [dev]` to the source"
    ]


@pytest.mark.slow
def test_a_form_may_name_an_application(project: Path, control: Control) -> None:
    write(project, {"tasks.py": SMALL})
    text = (
        "network: n\nprocessors: {own: {source: {project: ., module: tasks}, sockets: {add: add}}}"
    )
    applying.carry_out(
        control, applying.plan(control, recipe_reading.read("-", stdin=text.encode()))
    )
    setting = Setting(("processors", "own", "source", "celery"), "tasks")
    edited = with_settings(control.store.flows.spec("n"), [setting])
    (processor,) = recipes.plan(
        control, recipe_reading.Recipe(spec=edited, source="")
    ).recipe.spec.processors
    assert (processor.name, processor.sockets[-1].task) == ("celery", "tasks.add")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("target", "code", "message"),
    [
        ("task", SMALL, "No module named 'task'"),
        ("tasks:ap", SMALL, 'module tasks has no "ap"'),
        ("tasks", "import celery\napp = celery.Celery()", "tasks has no tasks"),
        ("tasks", "\nraise ValueError('\\x1b[31mno')", r"ValueError: .*: no \(tasks.py:2\)"),
        ("tasks", "import os\nprint('bye', flush=True)\nos._exit(3)", "status 3: bye"),
    ],
)
def test_a_failing_import_is_explained(project: Path, target: str, code: str, message: str) -> None:
    write(project, {"tasks.py": code})
    with pytest.raises(InvalidInput, match=message):
        python_flows.read(f"--celery {target}")


@pytest.mark.slow
@pytest.mark.parametrize("place", ["--celery tasks", "recipe.yaml"])
def test_entries_of_beat_keep_their_schedules(project: Path, control: Control, place: str) -> None:
    def apply(*names: str) -> dict[str, object]:
        entries = f"""
from celery.schedules import crontab
times = crontab(17, 3)
app.conf.beat_schedule = {{n: dict(task="tasks.add", schedule=times, args=[n]) for n in {names}}}
"""
        recipe = "network: tasks\nsource: {path: ., celery: tasks}"
        write(project, {"tasks.py": SMALL + entries, "recipe.yaml": recipe})
        found = python_flows.read(place, control=control)
        applying.carry_out(control, applying.plan(control, found))
        sockets = control.store.flows.sockets("tasks")
        return {s.name: (s.spec.schedule, s.timed_at) for s in sockets if s.spec.schedule}

    before = apply("first", "second")
    after = apply("new", "second", "first")
    assert after.keys() == {"celery.tasks-add", "celery.second", "celery.new"}
    assert {name: after[name] for name in before} == before


def test_senders_find_the_running_instance_of_their_project(
    project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in [name for name in os.environ if name.startswith("FLOWCTL_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path / "home"))
    home, usual = dev_instances.home_of("shop"), dev_instances.sender_settings().state
    home.mkdir(parents=True)
    with dev_instances.running_alone("shop", project):
        assert dev_instances.sender_settings().paths.data == home / "data"
        with monkeypatch.context() as patch:
            patch.chdir(tmp_path)
            assert dev_instances.sender_settings().state == usual
        with monkeypatch.context() as patch:
            patch.setenv("FLOWCTL_STATE", usual)
            assert dev_instances.sender_settings().state == usual
    assert dev_instances.sender_settings().state == usual
