"""`flowctl errors explain`, the same in Python, and the test that it writes."""

import ast
import json
import os
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl import Flow
from flowctl.base.config.settings import load
from flowctl.model.calls.inputs import ARGUMENTS, keep
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import BYTES, Value
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from flowctl.services.local.reproductions import source
from tests.support.command import Command
from tests.support.projects import write
from tests.support.stores import NOON, finished_commit

RECIPE = """
network: shop
processors:
  price: {source: {path: ., module: prices}, sockets: {total: {retry: 2}}}
  post: {source: {path: ., module: prices}, sockets: {mail: {}}}
plugs: [price.total -> post.mail]
"""
CODE = """
def total(order, factor):
    return factor * {"DE": 19}[order["country"]]

def mail(amount):
    raise ConnectionError("no mail in tests")
"""
TEXT = "'''\"\"\"\nimport os\r\x1b[2J\u202e{x}\\"


@pytest.fixture(scope="module")
def command(tmp_path_factory: pytest.TempPathFactory) -> Command:
    """A shop whose orders from CH fail, and some others at random; versions 1 and 2 take turns."""
    home = tmp_path_factory.mktemp("home")
    (home / "shop.yaml").write_text(RECIPE)
    (home / "prices.py").write_text(CODE)
    (command := Command(home)).ok("apply", str(home / "shop.yaml"), "-y")
    batch = []
    for n in range(200):
        order = {"id": n, "country": "DE" if n % 5 else "CH", "note": TEXT}
        kind = "KeyError" if n % 5 == 0 else "TimeoutError" * (n % 17 == 3)
        made = finished_commit(
            f"{n:032x}", socket="price.total", run_id=f"{n:032x}", version=1 + n % 2,
            received_at=NOON + timedelta(seconds=n),
            status=CallStatus.FAILED if kind else CallStatus.FINISHED,
            failure=Failure(type=kind, message=TEXT) if kind else None,
        )  # fmt: skip
        made.given = keep(Value(json.dumps({"order": order, "factor": 2}).encode(), ARGUMENTS))
        batch.append(made)
    with open_control(load({"FLOWCTL_HOME": str(home)})) as control:
        control.store.traffic.recorder.commit(batch)
    return command


@pytest.mark.slow
def test_each_kind_of_error_is_explained(command: Command) -> None:
    assert command.ok("errors", "explain").out.splitlines() == [
        "shop/price.total  KeyError: '''\"\"\"",
        "  40 failed calls, 151 successful calls",
        "  all 40 have order.country=CH; none of the others do",
        "",
        "shop/price.total  TimeoutError: '''\"\"\"",
        "  9 failed calls, 151 successful calls",
        "  nothing stands out in input, version, host or time",
    ]


@pytest.mark.slow
def test_filters_limit_both_sides_and_python_gets_the_same(command: Command) -> None:
    words = ("errors", "explain", "price", "--type", "KeyError", "--ran-by", "shop/price@1")
    (item,) = command.ok(*words, "-o", "json").json["items"]
    assert (item["failed"]["total"], item["successful"]["total"]) == (20, 76)
    condition = {"subject": "input", "field": "order.country", "test": "=", "value": "CH"}
    assert item["causes"][0]["conditions"] == [condition]
    with Flow("shop", state=load({"FLOWCTL_HOME": str(command.home)}).state) as flow:
        (found,) = flow.explain_errors("price", type="KeyError", ran_by="shop/price@1")
    assert found.summary == item["summary"]
    assert "no failed calls" in command.ok("errors", "explain", "--type", "OSError").err
    assert command("errors", "explain", "nope").code == 4


@pytest.mark.slow
def test_the_written_test_fails_until_the_code_is_repaired(command: Command) -> None:
    (file := command.home / "tests" / "test_ch.py").parent.mkdir()
    command.ok("errors", "explain", "--test", str(file))
    written = file.read_text()
    assert written.replace("\n", "").isprintable()
    assert "exists already" in command("errors", "explain", "--test", str(file)).err
    assert file.read_text() == written

    def run() -> subprocess.CompletedProcess[str]:
        line = [sys.executable, "-B", "-m", "pytest", "--assert=plain", "-q", "tests"]
        return subprocess.run(line, cwd=command.home, capture_output=True, text=True, check=False)

    before = run()
    assert (before.returncode, "KeyError: 'CH'" in before.stdout) == (1, True), before.stdout
    (command.home / "prices.py").write_text(CODE.replace('"DE": 19', '"DE": 19, "CH": 8'))
    assert (after := run()).returncode == 0, after.stdout


@pytest.mark.slow
def test_the_test_of_a_crash_does_not_end_pytest(command: Command, tmp_path: Path) -> None:
    with Flow("shop", state=load({"FLOWCTL_HOME": str(command.home)}).state) as flow:
        found = replace(flow.explain_errors()[0], type="killed")
    (folder := tmp_path / "crash").mkdir()
    processor = {
        "source": {"code": "import os\ndef f(n): return n and os._exit(n)"},
        "sockets": {"f": "f"},
    }
    (folder / "r.yaml").write_text(json.dumps({"network": "n", "processors": {"p": processor}}))
    for code in (0, 3):
        text = source(found, "n/p.f", Value(b"%d" % code), Path("r.yaml"))
        (folder / f"test_{code}.py").write_text(text)
    line = [sys.executable, "-B", "-m", "pytest", "--assert=plain", "-q"]
    done = subprocess.run(line, cwd=folder, capture_output=True, text=True, check=False)
    assert "1 failed, 1 passed" in done.stdout, done.stdout


@pytest.mark.parametrize(
    "value", [TEXT, TEXT.encode(), {TEXT: [None, 1e300, TEXT * 20]}, json.loads("[" * 240 + "]" * 240)],
    ids=["text", "bytes", "long", "deep"],
)  # fmt: skip
@pytest.mark.slow
def test_recorded_texts_remain_data(command: Command, value: object) -> None:
    with Flow("shop", state=load({"FLOWCTL_HOME": str(command.home)}).state) as flow:
        found = replace(
            flow.explain_errors()[0], type=TEXT, summary=TEXT, socket=TEXT, example=TEXT
        )
    given = Value(value, BYTES) if isinstance(value, bytes) else Value(json.dumps(value).encode())
    text = source(found, TEXT, given, Path(TEXT))
    names: dict[str, object] = {}
    exec(text, names)
    assert names["INPUT"] == value
    assert [type(node) for node in ast.parse(text).body][-2:] == [ast.Assign, ast.FunctionDef]
    assert "os" not in names


def test_the_written_test_loads_the_given_recipe(command: Command, tmp_path: Path) -> None:
    file = tmp_path / "test_recorded.py"
    command.ok("errors", "explain", "--test", str(file), "--recipe", "other.tasks:app")
    assert "other.tasks:app" in file.read_text()
    assert "--recipe needs --test" in command("errors", "explain", "--recipe", "a:app").err


def test_the_folder_of_a_written_test_is_created(command: Command, tmp_path: Path) -> None:
    file = tmp_path / "tests" / "failures" / "test_recorded.py"
    command.ok("errors", "explain", "--test", str(file))
    assert "INPUT = " in file.read_text()


@pytest.mark.slow
def test_the_test_for_a_merged_copy_loads_all_files(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    files = {"shop.yaml": RECIPE, "prices.py": CODE, "more.yaml": "env: {A: b}"}
    write(tmp_path, files)
    places = str(tmp_path / "shop.yaml"), "-f", str(tmp_path / "more.yaml")
    command.ok("--environment", "staging", "apply", *places)
    failed = finished_commit(
        "1" * 32, network="shop--staging", socket="price.total", status=CallStatus.FAILED,
        failure=Failure(type="KeyError", message="CH"),
    )  # fmt: skip
    failed.given = keep(Value(b'{"order": {"country": "CH"}, "factor": 2}', ARGUMENTS))
    with open_control(load({"FLOWCTL_HOME": str(command.home)})) as control:
        control.store.traffic.recorder.commit([failed])
    file = tmp_path / "test_ch.py"
    command.ok("--environment", "staging", "errors", "explain", "--test", str(file))
    assert "more.yaml" in file.read_text()
    line = [sys.executable, "-B", "-m", "pytest", "--assert=plain", "-q", file.name]
    env = os.environ | {"FLOWCTL_ENVIRONMENT": "staging"}
    done = subprocess.run(line, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert "KeyError: 'CH'" in done.stdout, done.stdout
