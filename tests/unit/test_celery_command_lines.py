"""The command lines of workers decide which queues share a processor."""

import subprocess
import sys
import tomllib
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from flowctl.errors import InvalidInput, RecipeError
from flowctl.model.networks.flow import NetworkSpec
from flowctl.output.render.networks.changes import plan_text
from flowctl.portable.celery.command_lines import Command, lines_of, problem_of
from flowctl.portable.celery.layout import Layout
from flowctl.portable.celery.support import Harmless
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.changes.renames import renames
from flowctl.recipe.load.applications import Application
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse
from flowctl.services.networks import python_flows
from flowctl.services.networks.renamed_queues import move_notes
from flowctl.services.sources import celery_plans
from flowctl.services.sources.probes import Description
from tests.support.projects import write

CONF = SimpleNamespace(worker_pool="prefork", worker_concurrency=None)
SOURCE = "source: {path: ., celery: [celery -A shop worker -c 2, celery -A shop beat]}"
LAUNCHERS = {
    "shop.py": "from celery import Celery\napp = Celery(broker='memory://')",
    "direct.py": "from shop import app\napp.Worker().start()",
    "clock.py": """
from celery import beat
from shop import app
beat.Scheduler.tick = lambda _: exit(open("started", "w").close())
app.Beat().run()
""",
    "wrapper.py": "import os, sys\nos.execvp(sys.argv[1], sys.argv[1:])",
    "reloader.py": "import subprocess, sys\nsubprocess.run(['touch', 'started', *sys.argv[1:]])",
}


def layout(*workers: dict[str, Any], queues: tuple[str, ...] = ("celery", "mail")) -> Layout:
    return Layout(CONF, [Command("worker", options) for options in workers], queues)


def network(processors: dict[str, Any], text: str = "") -> NetworkSpec:
    application = Application(processors, {}, lambda _warning: None)
    return parse(f"network: shop\n{SOURCE}\n{text}", folder="/shop", discover=lambda _: application)


@pytest.mark.parametrize(
    ("workers", "expected"),
    [
        ([], {"celery": "celery", "mail": "mail"}),
        ([{}], {"celery": "celery", "mail": "celery"}),
        ([{"hostname": "all@host"}], {"celery": "all", "mail": "all"}),
        ([{"exclude_queues": ["mail"]}], {"celery": "celery", "mail": "mail"}),
        ([{"queues": ["mail", "bulk"]}], {"celery": "celery", "mail": "mail", "bulk": "mail"}),
        ([{}, {"queues": ["bulk"]}], {"celery": "celery", "mail": "celery", "bulk": "bulk"}),
        (
            [{"queues": ["celery", "mail"]}, {"queues": ["mail"]}],
            {"celery": "celery", "mail": "mail"},
        ),
    ],
)
def test_each_queue_runs_in_the_processor_of_its_worker(workers, expected) -> None:
    result = layout(*workers)
    assert {queue: result.processor_of(queue) for queue in result.queues} == expected
    assert result.processors.keys() == set(expected.values())


@pytest.mark.parametrize(
    ("options", "keys"),
    [
        ({"concurrency": 3}, {"concurrency": 3}),
        ({"pool": "threads", "concurrency": 20}, {"concurrency": 20, "calls_per_executor": 20}),
        ({"pool": "solo", "concurrency": 3}, {"concurrency": 1}),
        ({"autoscale": (9, 2)}, {"concurrency": 2, "scale": {"min": 2, "max": 9, "queue": 1}}),
    ],
)
def test_the_pool_becomes_keys_of_the_processor(options, keys) -> None:
    processor = layout(options).processors["celery"]
    assert {key: value for key, value in processor.items() if key != "sockets"} == keys


def test_an_excluded_queue_runs_only_in_another_worker() -> None:
    excluding = {"exclude_queues": ["mail", "gpu"]}
    result = layout(excluding, {"queues": ["gpu"], "concurrency": 1})
    sizes = {name: keys.get("concurrency") for name, keys in result.processors.items()}
    assert sizes == {"celery": None, "gpu": 1, "mail": 0}
    (warning,) = result.remarks([])
    assert warning.startswith("no worker takes mail (-X), so tasks wait")


def test_a_queue_that_no_worker_lists_is_a_danger_if_it_has_tasks() -> None:
    result = layout({"queues": ["celery"]})
    assert [type(*result.remarks(routed)) for routed in (["mail"], ["celery"])] == [str, Harmless]


def test_a_worker_without_queues_is_refused() -> None:
    with pytest.raises(LookupError, match="only the queues of others"):
        layout({"queues": ["mail"], "concurrency": 1}, {"queues": ["mail"], "concurrency": 2})


@pytest.mark.parametrize(
    ("target", "problem"),
    [
        ("shop/celery", "neither a name nor a command"),
        ("celery -A 'shop worker", "quote"),
        ("celery -A shop worker\ncelery -A mail worker", "different applications"),
        ("celery -A shop worker\npython run.py", 'needs the word "worker"'),
        ("celery -A shop worker -Q ${QUEUES:-mail}", 'no shell reads "${QUEUES:-mail}"'),
        ("python manage.py migrate && celery -A shop worker", 'no shell reads "&&"'),
        ("celery -A shop worker >log", 'no shell reads ">log"'),
        ("celery -A shop worker -Q \u201cmail,bulk\u201d", "typographic"),
        ("celery -A shop worker \u2013Q mail", "typographic"),
        ("celery -A shop purge -f", "neither a worker nor beat"),
        ("python -m celery multi start worker -A shop", "neither a worker nor beat"),
        ("celery -A shop --workdir=/srv/shop worker", "remove --workdir"),
        ("venv/bin/celery -b redis://old -A shop worker", "remove --broker"),
    ],
)
def test_invalid_values_are_explained(target: str, problem: str) -> None:
    assert problem in problem_of(target)


@pytest.mark.parametrize(
    "target",
    ["celery -A multi worker -n 'a@%h' -Q 'a, b'", "shopctl -b x celery worker", "shopctl celery"],
)
def test_unusual_commands_are_valid(target: str) -> None:
    assert problem_of(target) == ""


def test_a_pasted_command_may_continue_on_the_next_line() -> None:
    (line,) = lines_of("celery -A shop worker \\\r\n  -Q mail\r\n")
    assert line.arguments == ["-Q", "mail"]


def test_messages_follow_their_queue_into_a_shared_processor_and_back() -> None:
    apart = network(layout().processors)
    shared = network(layout({}).processors)
    assert renames(diff(apart, shared), shared) == {"mail.other-tasks": "celery.other-tasks-mail"}
    assert renames(diff(shared, apart), apart) == {"celery.other-tasks-mail": "mail.other-tasks"}
    assert parse(dump(shared)) == shared


def test_the_tasks_that_move_to_a_worker_share_one_warning() -> None:
    sockets = {name: {"task": name} for name in "abcde"}
    changes = diff(network({"mail": {"sockets": sockets}}), network({"all": {"sockets": sockets}}))
    (note,) = move_notes(changes)
    assert note.startswith("mail.a, mail.b, mail.c and 2 more move to all, ")


def test_a_recipe_cannot_refine_a_queue_that_shares_a_processor() -> None:
    with pytest.raises(RecipeError) as raised:
        network(layout({}).processors, "processors: {mail: {concurrency: 8}}")
    assert raised.value.problems[0].message == "the queue mail runs in the processor celery"


@pytest.mark.parametrize("workers", [[], [{}]])
def test_a_queue_that_the_code_does_not_name_stays_until_a_worker_lists_the_queues(workers) -> None:
    applied = network(layout(*workers, queues=("celery", "mail", "bulk")).processors).processors
    processors = layout().processors
    assert [*celery_plans.added_queues(Description(processors=processors), applied)] == ["bulk"]
    listed = Description(processors=processors, lists_queues=True)
    assert celery_plans.added_queues(listed, applied) == {}


def test_a_plan_shows_a_change_of_all_processors_once() -> None:
    processors = layout(queues=("a", "b", "c")).processors
    before = network(processors, "env: {A: a, B: a, C: a, D: a}")
    text = plan_text(diff(before, network(processors, "env: {A: b, B: b, C: b, D: b}")), {})
    assert text.count("env.D: a -> b") == 1
    assert text.count("  as a\n") == 2


def test_repeats_are_reported_until_the_tasks_prevent_them() -> None:
    def warnings(keys: dict[str, bool]) -> list[str]:
        spec = network({"celery": {"sockets": {"pay": {"task": "pay", **keys}}}})
        return list(celery_plans.task_warnings(Description(unrepeated_tasks=["pay"]), spec))

    (repeated,) = warnings({})
    assert "runs again after a crash (pay)" in repeated
    assert warnings({"at_most_once": True}) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("celery -A shop worker --concurrency many", "got 'many'"),
        ("celery -A shop worker --queus mail", "No such option"),
        ("celery -A shop worker\ncelery -A shop worker -Q mail bulk", '"bulk" is no option'),
        ("celery -A shpo worker", "No module named 'shpo'"),
        ("./start.sh worker", '"./start.sh" is no Python file'),
        ("python shop.py", "starts no Celery worker"),
        ("python direct.py", "without Celery's command line"),
        ("python clock.py", "without Celery's command line"),
        ("python wrapper.py touch started worker", "starts another process"),
        ("python reloader.py run", "starts another process"),
    ],
)
def test_a_command_that_starts_no_worker_is_refused(command, message, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write(tmp_path, LAUNCHERS)
    with pytest.raises(InvalidInput) as raised:
        python_flows.read(f"--celery {command}")
    assert message in f"{raised.value.message} {raised.value.remedy}"
    assert not Path("started").exists()


@pytest.mark.slow
def test_the_plugin_of_kombu_adds_only_the_url(control, tmp_path):
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    value = project["entry-points"]["kombu.serializers"]["flowctl"]
    (package := tmp_path / "plugin-1.dist-info").mkdir()
    (package / "METADATA").write_text("Name: plugin\nVersion: 1\n")
    (package / "entry_points.txt").write_text(f"[kombu.serializers]\nflowctl = {value}\n")
    code = (
        "import celery, kombu.serialization\n"
        "assert 'kombu' in kombu.Connection.__init__.__code__.co_filename.split('/')\n"
        "celery.Celery(broker='flowctl://').send_task('a')"
    )
    environ = {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": control.settings.state}
    command = [sys.executable, "-c", code]
    sender = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, check=False)
    assert "no Celery application is applied" in sender.stderr.decode()


@pytest.mark.slow
def test_plan_ends_with_the_warnings_of_the_import_and_its_own(control, tmp_path):
    (project := tmp_path / "project").mkdir()
    (project / "requirements.txt").write_text("celery\n")
    (project / "shop.py").write_text(
        "import celery, warnings\n"
        "warnings.warn('unsupported broker')\n"
        "app = celery.Celery('shop', broker='flowctl://', backend='flowctl://')\n"
        "@app.task(name='pay')\ndef pay(): pass\n"
    )
    environ = {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": control.settings.state}
    command = [sys.executable, "-m", "flowctl", "plan", "--celery", "shop"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    output = subprocess.run(command, cwd=project, env=environ, text=True, check=False, **pipes)
    assert output.returncode == 0, output.stdout
    plan, _, remarks = output.stdout.partition(" to remove\n")
    assert "warning" not in plan
    assert "warning: the import warns at shop.py:2: unsupported broker\n" in remarks
    assert "a task runs again after a crash (pay)" in remarks
