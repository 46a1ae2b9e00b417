"""Trial runs return what each call did, end within limits, and leave the cluster as it is."""

import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flowctl.errors import Refused
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId
from flowctl.model.local_run import SocketInputs, Trial
from flowctl.model.states import CallStatus
from flowctl.output.render.calls.trials import call_tree
from flowctl.recipe.load.parse import parse
from flowctl.services.calls import calls
from flowctl.services.local import private_instances, trials
from flowctl.services.networks import sockets
from flowctl.services.queues import queues
from tests.support import screen
from tests.support.cluster import until
from tests.support.screen import Home

SHOP = """\
version: 1
network: shop
processors:
  price:
    source:
      code: |
        import os
        PRICES = {"tea": 4}

        def total(order):
            print("pricing", order["item"])
            os.system("echo from a program")
            return {**order, "amount": PRICES[order["item"]]}
    sockets: {total: total}
    track: none
  till:
    source: {code: "def receipt(order): return order['amount']"}
    sockets: {receipt: receipt}
plugs:
  - price.total -> till.receipt
"""


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with screen.home(tmp_path / "home") as made:
        yield made


def run_trial(home: Home, recipe: str, socket: str, value: Any, **options: Any) -> Trial:
    given = [SocketInputs(socket=socket, payloads=(calls.json_payload(value),))]
    environ = {"FLOWCTL_HOME": str(home.folder)}
    return trials.run(parse(recipe), given, environ=environ, **options)


def code_recipe(code: str, plugs: str = "[]", more: str = "") -> str:
    """Return a recipe whose processor `a` has the socket `f`."""
    lines = "".join(f"        {row}\n" for row in code.splitlines())
    return (
        "version: 1\nnetwork: n\nprocessors:\n  a:\n    source:\n      code: |\n"
        f"{lines}    sockets: {{f: f}}\n{more}plugs: {plugs}\n"
    )


def tree_lines(trial: Trial) -> list[str]:
    return [row.text.rstrip() for row in call_tree(trial.calls)]


@pytest.mark.slow
def test_each_call_has_its_input_output_and_result(home: Home) -> None:
    trial = run_trial(home, SHOP, "price.total", '{"item": "tea"}')
    first, second = tree_lines(trial)[0], tree_lines(trial)[5]
    assert first.startswith("price.total  finished  ")
    assert second.startswith("└─ till.receipt  finished  ")
    assert second.endswith("via price.total-till.receipt")
    assert tree_lines(trial)[1:5] == [
        '│  input   {"item": "tea"}',
        "│  output  pricing tea",
        "│          from a program",
        '│  result  {"item":"tea","amount":4}',
    ]
    assert tree_lines(trial)[6:] == ['      input   {"item":"tea","amount":4}', "      result  4"]
    assert trial.stopped == ""


@pytest.mark.slow
def test_a_failure_has_its_traceback(home: Home) -> None:
    trial = run_trial(home, SHOP, "price.total", '{"item": "pot"}')
    (records,) = trial.calls
    assert records.call.status is CallStatus.FAILED
    assert "KeyError: 'pot'" in tree_lines(trial)[-1]
    assert any("in total" in row for row in tree_lines(trial))
    assert records.call.output.startswith("pricing pot\n")


@pytest.mark.slow
def test_an_endless_loop_ends_after_a_number_of_calls(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trials, "MOST_CALLS", 5)
    plugs = "[a.f -> a.g, {from: a.g, to: a.f, allow_cycle: true}]"
    code = "def f(n): return n + 1\ndef g(n): return n + 1"
    recipe = code_recipe(code, plugs).replace("{f: f}", "{f: f, g: g}")
    trial = run_trial(home, recipe, "a.f", "0")
    assert [records.given.body for records in trial.calls if records.given] == [
        b"0", b"1", b"2", b"3", b"4",
    ]  # fmt: skip
    assert trial.stopped == "stopped after 5 calls, the limit of a run"


@pytest.mark.slow
def test_hung_call_shows_its_location(home: Home) -> None:
    endless = code_recipe("def f(n):\n    while True:\n        n += 1")
    trial = run_trial(home, endless, "a.f", "0", seconds=2.0)
    (records,) = trial.calls
    assert records.call.failure
    assert records.call.failure.type == "timeout"
    assert "in f\n" in records.call.failure.traceback
    assert "processor_runner" not in records.call.failure.traceback


@pytest.mark.slow
def test_a_run_is_cancelled_with_the_programs_that_it_started(home: Home, tmp_path: Path) -> None:
    file = tmp_path / "pid"
    code = (
        f"import os\ndef f(_): os.system('echo $$ > {file}.new; mv {file}.new {file}; sleep 600')"
    )
    cancelled, found = threading.Event(), []
    thread = threading.Thread(
        target=lambda: found.append(
            run_trial(home, code_recipe(code), "a.f", "0", cancelled=cancelled)
        )
    )
    thread.start()
    until(file.exists, "the program runs")
    cancelled.set()
    thread.join(60)
    (trial,) = found
    assert trial.stopped == "cancelled"
    assert [records.call.status for records in trial.calls] == [CallStatus.RUNNING]
    pid = int(file.read_text())
    until(lambda: not _is_alive(pid), "the program has ended")


def _is_alive(pid: int) -> bool:
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False


@pytest.mark.slow
def test_a_function_that_ends_its_process_is_named(home: Home) -> None:
    trial = run_trial(home, code_recipe("import os\ndef f(_): os._exit(3)"), "a.f", "0")
    assert trial.stopped == "the code of the flow ended the process with exit code 3"
    assert [(records.call.socket, records.call.status) for records in trial.calls] == [
        ("a.f", CallStatus.RUNNING)
    ]


@pytest.mark.slow
def test_code_that_cannot_be_loaded_is_explained(home: Home) -> None:
    with pytest.raises(Refused, match="No module named 'nothing_like_it'") as caught:
        run_trial(home, code_recipe("import nothing_like_it\ndef f(_): pass"), "a.f", "0")
    assert "line 1, in <module>" in caught.value.message


@pytest.mark.slow
def test_a_run_is_shown_while_it_lasts(home: Home, tmp_path: Path) -> None:
    code = (
        "import pathlib, time\n"
        "def f(n):\n    print('first')\n    return n\n"
        f"def g(n):\n    while not pathlib.Path({str(tmp_path / 'go')!r}).exists(): time.sleep(0.01)"
    )
    recipe = code_recipe(code, "[a.f -> a.g]").replace("{f: f}", "{f: f, g: g}")
    seen: list[list[tuple[str, str, str]]] = []

    def show(trial: Trial) -> None:
        assert trial.ending is None
        calls_ = [records.call for records in trial.calls]
        seen.append([(call.socket, call.status, call.output) for call in calls_])
        if any(call.socket == "a.g" for call in calls_):
            (tmp_path / "go").touch()

    trial = run_trial(home, recipe, "a.f", "1", show=show)
    assert seen[-1][0] == ("a.f", "finished", "first\n")
    assert ("a.g", "running", "") in [call for calls_ in seen for call in calls_]
    assert [records.call.status for records in trial.calls] == [CallStatus.FINISHED] * 2


@pytest.mark.slow
def test_a_join_takes_an_object_with_its_arguments(home: Home) -> None:
    trial = run_trial(home, code_recipe("def f(left, right, more=1): return left + right"), "a.f", '{"left": 1, "right": 2}')  # fmt: skip
    assert [records.result.body for records in trial.calls if records.result] == [b"3"]


@pytest.mark.slow
def test_a_value_within_a_scatter_is_gathered_alone(home: Home) -> None:
    code = "def f(n): yield from range(n)\ndef g(n): return n * 2\ndef h(found): return found"
    plugs = "[a.f -> a.g, {from: a.g, to: a.h, gather: a.f}]"
    recipe = code_recipe(code, plugs).replace("{f: f}", "{f: f, g: g, h: h}")
    trial = run_trial(home, recipe, "a.g", "4")
    assert [records.result.body for records in trial.calls if records.result][-1] == b"[8]"


def test_waiting_messages_are_offered_as_inputs_and_stay(home: Home) -> None:
    home.apply(screen.shop())
    control = home.control
    socket = sockets.find(control, "shop/store.do")
    (sent,) = calls.send(control, socket, [calls.json_payload("[1]")])
    plug = next(
        plug for plug in control.store.flows.plugs("shop") if plug.spec.target == "store.do"
    )
    queues.ensure(control, [plug.queue])
    message = Message(id=CallId("7" * 32), run_id=RunId("7" * 32), body=b"[2]")
    control.broker.publish([Outgoing(queue=plug.queue, message=message)])
    known = trials.known_inputs(control, "shop", "store.do")
    assert [(item.id, item.status, item.payload.body) for item in known] == [
        (sent, "queued", b"[1]"),
        (message.id, "queued", b"[2]"),
    ]
    feed = trials.input_of(control, sent)
    assert (feed.socket, feed.payloads[0].body) == ("store.do", b"[1]")
    assert queues.count_waiting(control, [socket.queue, plug.queue]) == {
        socket.queue: 1,
        plug.queue: 1,
    }


def test_a_private_home_ignores_credentials_of_a_service(tmp_path: Path) -> None:
    (tmp_path / "flowctl.state").write_text("postgresql://u@h/live")
    environ = {"FLOWCTL_HOME": str(tmp_path), "CREDENTIALS_DIRECTORY": str(tmp_path)}
    with private_instances.private_home(environ) as settings:
        assert settings.state.startswith("sqlite:")


@pytest.mark.slow
def test_nothing_is_left_in_the_temporary_folder(
    home: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "tmp"))
    run_trial(home, code_recipe("def f(n): return n"), "a.f", "1")
    assert list((tmp_path / "tmp").iterdir()) == []
