"""What commands print is fit for the log of a CI job."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load, redact_urls
from flowctl.model.networks.flow import Task
from flowctl.services.control import open_control
from flowctl.services.networks import applying, recipe_reading
from tests.options.trials import Trials, open_trials
from tests.support import stores

WITH_URLS = """
network: shop
processors:
  price:
    source: {code: "def do(x):\\n  return 'redis://:SECRET@cache'"}
    description: amqp://a:SECRET@mq.example.org/shop
    env: {DATABASE: "postgresql://shop:SECRET@db/shop"}
    sockets: {do: {task: do, every: 1h, payload: {urls: ["https://a:SECRET@web"]}}}
"""
NOISY = """
import ctypes, io, os, subprocess, sys
from flowctl import App

print("by print")
os.write(1, b"by descriptor\\n")
subprocess.run(["echo", "by subprocess"])
ctypes.CDLL(None).puts(b"by C")
sys.__stdout__.write("by the first stream\\n")
sys.stdout = io.TextIOWrapper(sys.stdout.detach(), line_buffering=True)
print("by a new stream")

app = App("shop")

@app.task
def price(x: int) -> int:
    return x
"""


@pytest.fixture
def trials(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Trials]:
    with open_trials(tmp_path_factory.mktemp("logged")) as opened:
        stores.migrate_home(opened.folder / "home")
        yield opened


def printed(trials: Trials, line: str) -> str:
    _, out, err = trials._execute(line)
    return out + err


def write_hooks(processor: str, sockets: str) -> None:
    source = '{code: "def do(x): return x"}'
    Path("shop.yaml").write_text(
        f"network: shop\nprocessors: {{{processor}: {{source: {source}, sockets: {{{sockets}}}}}}}"
    )


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("--db=postgresql://a:p/s#@db/x -v", "--db=postgresql://a:***@db/x -v"),
        ("amqp://a:one@h:1,amqp://b:t/wo@h:2", "amqp://a:***@h:1,amqp://b:***@h:2"),
        ("f('postgresql://db?password=p&a=1')", "f('postgresql://db?password=***&a=1')"),
        ('["https://web?token=t"]', '["https://web?token=***"]'),
        ("http://web:80/a, ann@example.org", "http://web:80/a, ann@example.org"),
    ],
)
def test_urls_in_a_text_lose_only_their_secrets(text: str, shown: str) -> None:
    assert redact_urls(text) == shown


@pytest.mark.slow
def test_plans_mask_passwords_and_data_keeps_them(trials: Trials) -> None:
    for name, secret in (("old", "hunter1"), ("new", "hunter2")):
        Path(f"{name}.yaml").write_text(WITH_URLS.replace("SECRET", secret))
    trials.prepare("apply old.yaml -y")

    def assert_masked(line: str) -> None:
        text = printed(trials, line)
        assert "redis://:***@cache" in text, line
        assert "hunter" not in text, line

    for line in ("plan new.yaml --out saved.plan", "diff new.yaml", "apply new.yaml"):
        assert_masked(line)
    assert "hunter2" in printed(trials, "plan new.yaml -o json")

    trials.prepare("apply --plan saved.plan -y")
    for line in ("diff shop@1 shop@2", "restore shop@1 --dry-run", "restore shop@1"):
        assert_masked(line)
    exported = printed(trials, "export shop")
    assert "redis://:hunter2@cache" in exported
    assert "hunter2@db" not in exported  # the variable has become a secret

    summaries = printed(trials, "history 2") + printed(trials, "undo")
    assert "description changed" in summaries
    assert "hunter" not in summaries


@pytest.mark.slow
def test_without_a_terminal_only_new_addresses_are_printed(
    trials: Trials, monkeypatch: pytest.MonkeyPatch
) -> None:
    def announced(processor: str, sockets: str) -> list[str]:
        write_hooks(processor, sockets)
        code, _, err = trials._execute("apply shop.yaml -y")
        assert code == 0, err
        return re.findall(r"webhook (\S+): POST /hooks/", err)

    assert announced("a", "one: {task: do, webhook: true}, two: do") == ["a.one"]
    assert announced("a", "one: {task: do, webhook: true}, two: do") == []
    both = "one: {task: do, webhook: true, priority: high}, two: {task: do, webhook: true}"
    assert announced("a", both) == ["a.two"]
    assert announced("moved", both) == []

    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    with open_control(load()) as control:
        (planned,) = applying.plan(control, recipe_reading.read("shop.yaml"))
        notes = applying.apply(control, planned).notes
    assert sum("POST /hooks/" in note for note in notes) == 2


@pytest.mark.slow
def test_a_task_shows_its_address(trials: Trials) -> None:
    write_hooks("a", "hook: {task: do, webhook: true}, plain: do")
    (path,) = re.findall(r"/hooks/\w+", printed(trials, "apply shop.yaml -y"))
    with open_control(load()) as control:
        task = Task(name="do", processor="a", module="m", arguments=())
        control.store.flows.save_tasks("shop", "a", [task])

    assert f"POST {path} (socket a.hook)" in printed(trials, "show task do")
    assert json.loads(printed(trials, "show task do -o json"))["webhook"] == path


@pytest.mark.slow
@pytest.mark.parametrize("line", ["export --from noisy:app", "try noisy:app --input price=1"])
def test_what_a_module_prints_at_import_goes_to_stderr(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    project = tmp_path / "project"
    project.mkdir()
    (project / "noisy.py").write_text(NOISY)
    monkeypatch.chdir(project)
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path / "home"))

    # A new process, since the buffers of C and Python are written at its exit.
    command = [sys.executable, "-m", "flowctl", *line.split(), "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)

    assert json.loads(done.stdout)
    assert set(re.findall(r"by [\w ]+", NOISY)) <= set(done.stderr.splitlines())
