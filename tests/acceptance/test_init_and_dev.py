"""`flowctl init` and `flowctl dev`."""

import json
import os
import re
import signal
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import requests

from flowctl.base.config.paths import find_paths
from flowctl.base.system.polling import poll
from flowctl.errors import InvalidInput
from flowctl.services.daemons import distribution, local_daemons
from flowctl.services.local import projects
from tests.support.cluster import until
from tests.support.pages import ROOT

FLOWCTL = [sys.executable, "-m", "flowctl"]


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.mark.parametrize(
    ("name", "files", "created", "place"),
    [
        ("My Shop", {}, ".gitignore my_shop/__init__.py my_shop/tasks.py pyproject.toml tests/test_tasks.py", "my_shop.tasks:app"),
        ("email", {".gitignore": "", "setup.py": ""}, "app_email/__init__.py app_email/tasks.py tests/test_tasks.py", "app_email.tasks:app"),
        ("x", {"requirements.txt": "celery", "src/web/__init__.py": "", "src/web/tasks.py": "old"}, ".gitignore src/web/flowctl_tasks.py tests/test_flowctl_tasks.py", "web.flowctl_tasks:app"),
    ],
)  # fmt: skip
def test_init_only_adds_files(
    tmp_path: Path, name: str, files: dict[str, str], created: str, place: str
) -> None:
    root = tmp_path / name
    write(root, files)
    made = projects.init(root)
    assert [str(file.relative_to(root)) for file in made.files] == created.split()
    assert {file: (root / file).read_text() for file in files} == files
    command = f"pip install '{distribution.direct_requirement()}'"
    assert made.install == (command if files else "")
    assert (made.app.place, projects.find(root)) == (place, made.app)
    assert projects.init(root).files == []


def test_the_new_project_names_flowctl_only_with_its_origin(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def dependencies(name: str) -> list[str]:
        projects.init(tmp_path / name)
        text = (tmp_path / name / "pyproject.toml").read_text()
        return list(tomllib.loads(text)["project"]["dependencies"])

    assert dependencies("known") == [f"flowctl-cluster @ {ROOT.as_uri()}"]
    monkeypatch.setattr(distribution, "distributions", lambda **_: [])
    assert dependencies("unknown") == []


def test_dev_needs_one_app_or_recipe(tmp_path: Path) -> None:
    app = "from flowctl import App\napp = App('a')\n"
    write(tmp_path, {"compose.yaml": "services:", "tests/a.py": app, "ui.py": "app = App()"})
    with pytest.raises(InvalidInput, match="no App and no recipe"):
        projects.find(tmp_path)
    write(tmp_path, {"flow.yml": "processors:"})
    assert projects.find(tmp_path).place == "flow.yml"
    write(tmp_path, {"a.py": app, "b.py": app})
    with pytest.raises(InvalidInput, match="several"):
        projects.find(tmp_path)


def test_dev_follows_a_new_project(tmp_path: Path) -> None:
    root, home, log = tmp_path / "shop", tmp_path / "home", tmp_path / "log"
    write(home, {"config.toml": f'context = "live"\n[contexts.live]\nhome = "{tmp_path}/live"\n'})
    env = {k: v for k, v in os.environ.items() if not k.startswith("FLOWCTL_")}
    env |= {"FLOWCTL_HOME": str(home), "FLOWCTL_CACHE": str(tmp_path / "cache")}
    subprocess.run([*FLOWCTL, "init", str(root)], env=env, check=True)
    test = [sys.executable, "-m", "pytest", "-q", "-p", "flowctl.pytest_plugin"]
    subprocess.run(test, cwd=root, env=env | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}, check=True)
    tasks = root / "shop/tasks.py"
    code = tasks.read_text()

    def await_line(text: str, count: int = 1) -> None:
        assert any(log.read_text().count(text) >= count for _ in poll(0.05, timeout=180)), text

    def greet() -> str:
        command = [*FLOWCTL, "--context", "shop-dev", "call", "tasks.greet", '"Ada"']
        return subprocess.check_output(command, env=env, text=True).strip()

    def workers() -> set[str]:
        return set(
            re.findall(
                r"worker \S+ started, pid (\d+)",
                "".join(map(Path.read_text, home.glob("data/dev/shop/logs/*.log"))),
            )
        )

    missing = subprocess.run([*FLOWCTL, "dev", "shop.tsks:app"], cwd=root, env=env, timeout=120)
    assert missing.returncode == 2
    tasks.write_text(code + "def (")
    with log.open("w") as output:
        dev = subprocess.Popen([*FLOWCTL, "dev"], cwd=root, env=env, stdout=output, stderr=output)
    try:
        await_line("waiting for a change")
        tasks.write_text(code)
        await_line("is ready")
        tasks.write_text("import shop.words\n" + code)
        await_line("error: cannot import shop.tasks", 2)
        write(root, {"shop/words.py": "def ("})
        await_line("SyntaxError: invalid syntax (shop/words.py:1)")
        assert greet() == '"Hello, Ada!"'
        await_line("INFO shop.tasks: greeting Ada")
        assert re.search(
            r"tasks\.greet  \[run \w{12}\] INFO shop\.tasks: greeting", log.read_text()
        )
        await_line(" finished after ")
        write(tmp_path, {"saved": code.replace("Hello", "Hallo")})
        (tmp_path / "saved").rename(tasks)
        await_line("is ready", 2)
        assert greet() == '"Hallo, Ada!"'
        assert len(workers()) == 1
        tasks.write_text(
            code + "\n@app.task(webhook=True)\ndef paid(n: int) -> None: print('paid', n)\n"
        )
        await_line("webhook tasks.paid: POST ")
        (address,) = re.findall(r"POST (http://127\.0\.0\.1:\S+)", log.read_text())
        assert requests.post(address, json=7, timeout=60).status_code == 200
        await_line("paid 7")
        daemons = local_daemons.alive(find_paths({"FLOWCTL_HOME": f"{home}/data/dev/shop"}))
    finally:
        dev.send_signal(signal.SIGHUP)
        dev.wait(120)
    assert dev.returncode == 0
    with pytest.raises(requests.ConnectionError):
        requests.post(address, json=8, timeout=60)
    assert [local_daemons.is_alive(daemon) for daemon in daemons] == [False, False]
    assert not (tmp_path / "live").exists()
    assert 'context = "live"' in (home / "config.toml").read_text()


def test_each_start_of_dev_reads_its_secrets_again(tmp_path: Path) -> None:
    code = "import os\ndef length(): return len(os.environ['KEY'])"
    pay = {"source": {"code": code}, "sockets": {"length": {}}, "env": {"KEY": {"secret": "key"}}}
    root, log = tmp_path / "shop", tmp_path / "log"
    more = {"processors": {"pay": {"env": pay.pop("env")}}, "description": "${text}"}
    base = {"network": "shop", "processors": {"pay": pay}}
    write(root, {"flow.yaml": json.dumps(base), "more.yaml": json.dumps(more)})
    env = {k: v for k, v in os.environ.items() if not k.startswith("FLOWCTL_")}
    env |= {"FLOWCTL_HOME": str(tmp_path / "home")}
    call = [*FLOWCTL, "--context", "shop-dev", "call", "pay.length"]
    set_by_hand = [*FLOWCTL, "--context", "shop-dev", "secret", "set", "shop/key"]
    for key, length, warning in (
        ("first key", 9, ""),
        ("the second key", 14, ""),
        ("", 14, 'KEY is not set, so secret "key" keeps its earlier value'),
        ("the second key", 11, 'secret "key" keeps the value that was set for it'),
    ):
        with log.open("w") as output:
            dev = subprocess.Popen(
                [*FLOWCTL, "dev", "flow.yaml", "--file", "more.yaml", "--var", "text=a"],
                cwd=root,
                env=env | {"KEY": key},
                stdout=output,
                stderr=output,
            )
        try:
            until(lambda: "is ready" in log.read_text(), "dev is ready")
            assert int(subprocess.check_output(call, env=env)) == length
            assert warning in log.read_text()
            if not key:
                subprocess.run(set_by_hand, env=env, input=b"set by hand", check=True)
        finally:
            dev.send_signal(signal.SIGHUP)
            dev.wait(120)
