"""`plan --against` runs changed functions on recorded inputs, and leaves the cluster as it is."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flowctl import Flow
from flowctl.base import exit_codes
from flowctl.base.config.settings import load
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.local_run import SocketInputs
from flowctl.services.calls import calls
from flowctl.services.control import Control, open_control
from flowctl.services.local import local, recorded_samples
from flowctl.services.networks import recipe_reading, recipes, renaming
from tests.support import stores
from tests.support.command import Command

CODE = """
import os, time, uuid

def total(order):
    if order["n"] == 0: raise ValueError("empty")
    pass
    return {"amount": order["n"] * 2, "id": uuid.uuid4().hex, "at": int(time.time())}

def lines(n):
    yield from ({"line": i} for i in range(n))

def double(values):
    return [2 * value for value in values]

def blob(data):
    return data[:-1] + "a"

def mail(value):
    open(os.environ["MAILS"], "a").write("x")
"""
SOCKETS = {
    "total": {"pure": True, "retry": 0},
    "lines": {"pure": True, "stream": True},
    "double": {"pure": True, "batch": {"size": 3}},
    "blob": {"pure": True},
    "mail": "mail",
}
INPUTS: dict[str, list[Any]] = {
    "total": [*({"n": n} for n in range(8)), {"n": 1, "text": "x" * 70_000}],
    "lines": [1, 3],
    "double": [1, 2, 3, 4],
    "blob": ["x" * 2_000_000],
}


@pytest.fixture
def control(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Control]:
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path / "home"))
    settings = load()
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        stores.migrate(opened.store)
        yield opened


@pytest.fixture
def flowctl(tmp_path: Path) -> Command:
    return Command(tmp_path / "home")


def write(folder: Path, source: dict[str, str]) -> str:
    price = {"source": source, "sockets": SOCKETS, "env": {"MAILS": str(folder / "mails")}}
    values = {"network": "shop", "processors": {"p": price}, "plugs": ["p.total -> p.mail"]}
    (folder / "shop.yaml").write_text(json.dumps(values))
    return str(folder / "shop.yaml")


def record(control: Control, recipe: str) -> None:
    given = [
        SocketInputs(
            socket=f"p.{name}", payloads=tuple(calls.json_payload(json.dumps(v)) for v in values)
        )
        for name, values in INPUTS.items()
    ]
    local.execute(control, recipe_reading.read(recipe)[0], given)


def counts(socket: dict[str, Any]) -> dict[str, int]:
    keys = ("same", "different", "failing", "fixed", "still_failing", "untried")
    return {key: socket[key] for key in keys if socket[key]}


@pytest.mark.slow
def test_new_code_runs_beside_the_applied_one(
    control: Control, flowctl: Command, tmp_path: Path
) -> None:
    record(control, write(tmp_path, {"code": CODE}))
    before = control.store.traffic.calls.count(CallFilter()), (tmp_path / "mails").read_text()
    code = (
        CODE.replace('== 0: raise ValueError("empty")', "== 1: os._exit(3)")
        .replace("pass", 'if order["n"] == 2: return float("nan")')
        .replace('order["n"] * 2', 'min(12, order["n"] * 2)')
        .replace('"line": i', '"line": i % 2')
        .replace('"a"\n', '"b"\n')
    )
    done = flowctl("plan", write(tmp_path, {"code": code}), "--against", "24h", "-o", "json")
    assert done.code == exit_codes.DIFFERENT, done
    found = {s["socket"]: s for s in done.json["items"][0]["against"]["sockets"]}
    total = found["p.total"]
    assert counts(total) == {"same": 4, "different": 1, "failing": 3, "fixed": 1}
    example = total["fields"][0]["examples"][0]
    assert (example["path"], example["before"], example["after"]) == ("amount", "14", "12")
    assert [group["name"] for group in total["failures"]] == ["killed", "result"]
    assert "id" in total["varying"]
    assert total["duration"]["side_by_side"]
    assert [group["name"] for group in found["p.lines"]["fields"]] == ["(yielded)[].line"]
    assert counts(found["p.double"]) == {"same": 4}
    assert found["p.blob"]["fields"][0]["examples"][0]["after"].endswith('xb"')
    assert "pure" in found["p.mail"]["skipped"]
    words = ("--against", "24h", "--sample", "2", "-o", "json")
    few = flowctl("plan", write(tmp_path, {"code": code}), *words).json["items"][0]["against"]
    assert {s["socket"]: counts(s) for s in few["sockets"]}["p.double"] == {"same": 2}
    after = control.store.traffic.calls.count(CallFilter()), (tmp_path / "mails").read_text()
    assert after == before


@pytest.mark.slow
def test_files_edited_in_place_are_compared_with_records(
    control: Control, flowctl: Command, tmp_path: Path
) -> None:
    module = tmp_path / "prices.py"
    module.write_text(CODE)
    record(control, recipe := write(tmp_path, {"path": str(tmp_path), "module": "prices"}))
    module.write_text(CODE.replace('"line": i', '"line": i % 2'))
    with Flow("shop") as flow:
        comparison = flow.plan_against(recipe, "1h")
    found = {socket.socket: socket for socket in comparison.sockets}
    assert not comparison.passed
    assert (found["p.total"].same, found["p.total"].still_failing) == (8, 1)
    assert (found["p.lines"].same, found["p.lines"].different) == (1, 1)
    assert found["p.blob"].same == 1
    assert found["p.total"].against_records == "the applied files are not stored"

    module.write_text("import missing_package\n" + CODE)
    done = flowctl("plan", recipe, "--against", "24h")
    assert done.code == exit_codes.DIFFERENT, done
    assert "the new code cannot be loaded: ModuleNotFoundError" in done.out


@pytest.mark.slow
def test_another_error_of_a_failed_call_is_listed(
    control: Control, flowctl: Command, tmp_path: Path
) -> None:
    record(control, write(tmp_path, {"code": CODE}))
    done = flowctl(
        "plan", write(tmp_path, {"code": CODE.replace("ValueError", "OSError")}), "--against", "1h"
    )
    assert done.code == 0, done
    assert "1 still fail, but now with OSError" in done.out
    assert "; only a hint, from 1 call" in done.out


@pytest.mark.slow
def test_a_tick_of_the_clock_between_the_versions_is_no_change(
    control: Control, flowctl: Command, tmp_path: Path
) -> None:
    # For each input, a clock with whole seconds ticks directly after the first run.
    code = f"""{CODE}
def lines(n):
    start = os.path.join({str(tmp_path)!r}, f"start{{n}}")
    if not os.path.exists(start):
        open(start, "w").close()
        yield {{f"at{{n}}": -1}}
    else:
        yield {{f"at{{n}}": int(time.time() - os.stat(start).st_mtime)}}
"""
    record(control, write(tmp_path, {"code": code}))
    for start in tmp_path.glob("start*"):
        start.unlink()
    done = flowctl("plan", write(tmp_path, {"code": code + "# edited"}), "--against", "1h")
    assert done.code == 0, done


def test_nothing_to_try_is_no_success(control: Control, flowctl: Command, tmp_path: Path) -> None:
    recipe = write(tmp_path, {"code": CODE})
    recipes.apply(control, recipes.plan(control, recipe_reading.read(recipe)[0]))
    assert flowctl("plan", recipe, "--against", "24h").code == exit_codes.OK
    write(tmp_path, {"code": CODE + "RATE = 2\n"})
    done = flowctl("plan", recipe, "--against", "24h", "--exit-code")
    assert done.code == exit_codes.UNTRIED
    assert "no call is recorded in this period" in done.out
    assert flowctl("plan", recipe, "--against", "").code == exit_codes.USAGE
    done = flowctl("plan", recipe, "--against", "24h", "--socket", "p.mial")
    assert (done.code, 'did you mean "p.mail"' in done.err) == (exit_codes.NOT_FOUND, True)


@pytest.mark.slow
def test_calls_under_former_names_are_sampled_once(control: Control, tmp_path: Path) -> None:
    since = control.clock.now()

    def call_in(processor: str) -> None:
        spec = {"source": {"code": "def f(x): return x"}, "sockets": {"f": {}}}
        file = tmp_path / "shop.yaml"
        file.write_text(json.dumps({"network": "shop", "processors": {processor: spec}}))
        given = SocketInputs(socket=f"{processor}.f", payloads=(calls.json_payload("1"),))
        local.execute(control, recipe_reading.read(str(file))[0], [given])

    def sample(network: str, socket: str) -> tuple[list[str], int]:
        chosen, total = recorded_samples.choose(control, network, socket, since, 10)
        return sorted(call.socket for call in chosen), total

    call_in("a")
    call_in("b")
    after_move = sample("shop", "b.f")
    renaming.rename_processor(control, "shop/b", "c")
    after_renaming = sample("shop", "c.f")
    renaming.rename_network(control, "shop", "store")
    assert [after_move, after_renaming, sample("store", "c.f")] == 3 * [(["a.f", "b.f"], 2)]


COMPOSING = """
from flowctl import App, Composition, Failure

app = App("shop")

@app.task
def parse(n: int, strict: bool = False) -> int: return n

@app.task
def merge(parts: list[int | Failure]) -> int: return len(parts)

@app.task
def undo(failure: Failure) -> int: return 0

@app.task(pure=True)
def split(n: int) -> Composition[int]:
    return (parse.map(range(n)) | merge).options(deadline="10m")
"""


@pytest.mark.slow
def test_a_returned_composition_is_compared_in_steps(
    control: Control, flowctl: Command, tmp_path: Path
) -> None:
    def version(code: str) -> str:
        (tmp_path / "app").mkdir(exist_ok=True)
        (tmp_path / "app/steps.py").write_text(code)
        source = {"project": "app", "module": "steps", "dependencies": "none"}
        sockets = {"parse": {}, "merge": {}, "undo": {}, "split": {"pure": True}}
        tasks = {"source": source, "typed": True, "sockets": sockets}
        values = {"network": "shop", "processors": {"tasks": tasks}}
        (tmp_path / "shop.yaml").write_text(json.dumps(values))
        return str(tmp_path / "shop.yaml")

    given = SocketInputs(socket="tasks.split", payloads=(calls.json_payload("3"),))
    local.execute(control, recipe_reading.read(version(COMPOSING))[0], [given])
    changed = (
        COMPOSING.replace("range(n))", 'range(1, n + 1), on_failure="keep")')
        .replace("| merge)", '| merge.options(delay="5s")).catch(undo)')
        .replace("10m", "2m")
    )
    done = flowctl("plan", version(changed), "--against", "24h", "-o", "json")
    assert done.code == exit_codes.DIFFERENT, done
    (split,) = (s for s in done.json["items"][0]["against"]["sockets"] if s["different"])
    examples = {group["name"]: group["examples"][0] for group in split["fields"]}
    found = {name: (example["before"], example["after"]) for name, example in examples.items()}
    assert found.pop("(steps).undo")[0] == "(missing)"
    assert found == {
        "(composition)": (
            '"([3 x parse] | merge).deadline"',
            '"([3 x parse].keep | merge).catch(undo).deadline"',
        ),
        "(steps).parse[].arguments.n": ("0", "1"),
        "(steps).merge[].delay": ("null", '"5s"'),
        "(deadlines)[]": ('"10m"', '"2m"'),
    }


MOVING = """
from flowctl import App, Composition

app = App("shop")

@app.task(processor="{processor}")
def inc(n: int) -> int: return n + 1

@app.task(pure=True)
def compose(n: int) -> Composition[int]: return inc.s({argument}) | inc

@app.task(pure=True)
def send(n: int) -> None: inc.send({argument})
"""


@pytest.mark.slow
def test_the_move_of_a_called_task_is_no_difference(
    control: Control, flowctl: Command, tmp_path: Path
) -> None:
    def version(processor: str, argument: str) -> str:
        (tmp_path / "app").mkdir(exist_ok=True)
        code = MOVING.format(processor=processor, argument=argument)
        (tmp_path / "app/steps.py").write_text(code)
        source = {"project": "app", "module": "steps", "dependencies": "none"}
        sockets = {"tasks": {"compose": {"pure": True}, "send": {"pure": True}}}
        sockets.setdefault(processor, {})["inc"] = {}
        processors = {
            name: {"source": source, "typed": True, "sockets": sockets[name]} for name in sockets
        }
        recipe = tmp_path / "shop.yaml"
        recipe.write_text(json.dumps({"network": "shop", "processors": processors}))
        return str(recipe)

    names = "tasks.compose", "tasks.send"
    payloads = calls.json_payload("1"), calls.json_payload("-1")
    given = [SocketInputs(socket=name, payloads=payloads) for name in names]
    local.execute(control, recipe_reading.read(version("tasks", "n"))[0], given)
    done = flowctl("plan", version("other", "abs(n)"), "--against", "24h", "-o", "json")
    found = {s["socket"]: s for s in done.json["items"][0]["against"]["sockets"]}
    assert [counts(found[name]) for name in names] == 2 * [{"same": 1, "different": 1}]
    fields = [group["name"] for name in names for group in found[name]["fields"]]
    assert fields == ['(steps)["other.inc"][].arguments.n', "(sent)[].arguments.n"]
