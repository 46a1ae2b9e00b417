"""The command line with everything running: up, call, send, trace, scale, logs, down."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from datetime import datetime

import pytest

from flowctl.base.config.settings import load
from flowctl.services.daemons import local_daemons
from tests.support.cluster import until
from tests.support.command import ROOT, TIMEOUT, Command, processes_in

RECIPE = """\
version: 1
network: talk
processors:
  words:
    source:
      code: |
        def shout(text):
            print("shouting", text)
            return text.upper()

        def ask(text):
            return text + "?"

        def boom(value):
            raise ValueError(f"no {value}")

        def split(text):
            yield from text.split()

        def add(left, right):
            return left + right
    sockets: {shout: shout, ask: ask, boom: boom, split: split, add: add, size: ask}
plugs:
  - words.split -> words.size
"""


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Command]:
    """A home where everything runs and the network `talk` is ready."""
    command = Command(tmp_path_factory.mktemp("live"))
    result = command.ok("up", "-d", "--cpus", "2")
    assert "ready: a scheduler and 1 agent" in result.err
    try:
        answer = command.ok("apply", "-", "--wait", "--timeout", "120s", stdin=RECIPE)
        assert "waiting: " in answer.err
        yield command
    finally:
        command.ok("down")
        assert processes_in(command.home) == []


def test_call_prints_the_result_alone(live: Command) -> None:
    answer = live.ok("call", "words.shout", '"hello"', "--timeout", "120s")
    assert answer.out == '"HELLO"\n'
    # After two seconds it tells what it waits for.
    lines = [line for line in answer.err.splitlines() if not line.startswith("waiting: ")]
    assert lines == []


def test_text_goes_through_a_pipe_of_calls(live: Command) -> None:
    flowctl = f"{sys.executable} -m flowctl"
    line = f"echo HI | {flowctl} call words.ask - --text | {flowctl} call words.shout -"
    done = subprocess.run(
        ["bash", "-c", line], cwd=ROOT, env=live.environment, capture_output=True, text=True, timeout=TIMEOUT, check=True
    )  # fmt: skip
    assert done.stdout == '"HI?"\n'


def test_a_failed_call_fails_the_command_and_shows_where(live: Command) -> None:
    answer = live("call", "words.boom", "5", "--timeout", "120s")
    assert answer.code == 1
    assert answer.out == ""
    assert "ValueError: no 5" in answer.err
    assert 'raise ValueError(f"no {value}")' in answer.err
    assert "flowctl/" not in answer.err.partition("error: ")[0]
    listed = live.ok("errors", "words", "-o", "json").json["items"]
    assert listed[0]["type"] == "ValueError"


def test_a_dead_letter_that_is_sent_again_has_an_outcome(live: Command) -> None:
    call_id = live.ok("send", "words.boom", "6").out.strip()
    assert live("result", call_id, "--wait", "--timeout", "120s").code == 1
    live.ok("wait", "queue", "words.boom", "--for", "empty", "--timeout", "120s")
    assert call_id in live.ok("queue", "peek", "words.boom.dead", "-o", "jsonl").out
    live.ok("queue", "retry", "words.boom", call_id)
    assert live("result", call_id, "--wait", "--timeout", "120s").code == 1
    live.ok("wait", "queue", "words.boom", "--for", "empty", "--timeout", "120s")
    assert call_id in live.ok("queue", "peek", "words.boom.dead", "-o", "jsonl").out
    actions = [
        item["action"] for item in live.ok("events", "call", call_id, "-o", "json").json["items"]
    ]
    assert actions == ["failed", "sent again", "failed"]


def test_send_is_recorded_once_for_one_key(live: Command) -> None:
    first = live.ok("send", "words.shout", '"once"', "--key", "order-1").out.strip()
    again = live.ok("send", "words.shout", '"once"', "--key", "order-1").out.strip()
    assert first == again
    assert live.ok("result", first, "--wait", "--timeout", "120s").out == '"ONCE"\n'
    live.ok("wait", "queue", "words.shout", "--for", "empty", "--timeout", "120s")
    calls = live.ok("ls", "calls", "-t", first, "-r", "100", "-o", "json").json["items"]
    assert len(calls) == 1


def test_many_calls_are_sent_from_input_lines(live: Command) -> None:
    lines = "".join(json.dumps(f"t{number}") + "\n" for number in range(50))
    ids = live.ok("send", "words.shout", "-", "--each", stdin=lines).out.split()
    assert len(set(ids)) == 50
    assert live.ok("result", ids[-1], "--wait", "--timeout", "120s").out == '"T49"\n'


def test_a_trace_is_the_tree_of_the_run(live: Command) -> None:
    call_id = live.ok("send", "words.split", '"one two three"').out.strip()
    live.ok("result", call_id, "--wait", "--timeout", "120s")
    live.ok("wait", "run", call_id, "--for", "done", "--timeout", "120s")
    lines = live.ok("trace", call_id[:14]).out.splitlines()
    assert lines[0] == f"run {call_id}"
    assert lines[1].startswith("words.split  finished")
    assert [line.split()[1] for line in lines[2:5]] == ["words.size"] * 3
    assert lines[4].startswith("└─ ")
    assert lines[5].startswith("4 calls, ")
    assert len(live.ok("trace", call_id, "-o", "json").json["calls"]) == 4


def test_arguments_meet_in_a_join(live: Command) -> None:
    answer = live("call", "words.add", "--arg", "left=1", "--arg", "right=2", "--timeout", "120s")
    assert answer.out == "3\n", answer


def test_paged_calls_show_their_position(live: Command) -> None:
    for text in ("x", "y"):
        live.ok("call", "words.ask", json.dumps(text), "--timeout", "120s")
    answer = live.ok("ls", "calls", "-r", "1")
    assert answer.err.startswith("Page 1 of ")
    assert len(answer.out.splitlines()) == 2
    assert "pages exist." in live.ok("ls", "calls", "-r", "1", "-p", "9999").err


def test_function_output_is_in_the_logs(live: Command) -> None:
    live.ok("call", "words.shout", '"marker-in-the-log"', "--timeout", "120s")
    text = live.ok("logs", "words", "--grep", "marker-in-the-log").out
    assert "shouting marker-in-the-log" in text
    every = live.ok("logs", "-o", "json", "--limit", "0").json["items"]
    assert {"schedulerd", "words.shout"} <= {line["source"] for line in every}
    times = [datetime.fromisoformat(line["at"]) for line in every]
    assert times == sorted(times)


def test_status_and_wait_and_scale(live: Command) -> None:
    answer = live.ok("scale", "words=+1", "--wait", "--timeout", "120s")
    assert "scaled to concurrency 2" in answer.err
    status = live.ok("status", "-o", "json").json
    assert status["healthy"] is True
    assert status["processors"][0]["running_concurrency"] == 2
    live.ok("scale", "words=1", "--wait", "--timeout", "120s")


def test_unplaceable_processor_reports_the_reason_and_times_out(live: Command) -> None:
    answer = live("scale", "words=50", "--wait", "--timeout", "2s")
    assert answer.code == 124
    assert "error: after 2 s: words is " in answer.err
    live.ok("scale", "words=1", "--wait", "--timeout", "120s")


def test_stop_keeps_incoming_messages_and_start_processes_them(live: Command) -> None:
    live.ok("stop", "words", "--wait", "--timeout", "120s")
    call_id = live.ok("send", "words.shout", '"later"').out.strip()
    assert live("call", "words.ask", "1", "--timeout", "5s").code == 124
    live.ok("start", "words", "--wait", "--timeout", "120s")
    assert live.ok("result", call_id, "--wait", "--timeout", "120s").out == '"LATER"\n'


def test_events_record_user_actions(live: Command) -> None:
    text = live.ok("events", "processor", "words", "--limit", "1000").out
    assert "status" in text
    line = live.begin("events", "-f", "-o", "jsonl")
    assert line.stdout is not None
    first = json.loads(line.stdout.readline())
    assert first["kind"]
    line.terminate()
    line.communicate(timeout=TIMEOUT)


def test_second_up_reports_running_daemons_and_starts_nothing(live: Command) -> None:
    record = local_daemons.record_file(load(live.environment).paths)
    before = record.read_bytes()
    assert "already up: a scheduler and 1 agent" in live.ok("up", "-d").err
    for words in (("up",), ("up", "-d", "--agents", "2"), ("up", "-d", "--cpus", "99")):
        answer = live(*words)
        assert (answer.code, answer.err.startswith("error: already up")) == (5, True)
    assert record.read_bytes() == before


def test_up_brings_back_a_daemon_that_was_killed(live: Command) -> None:
    record = local_daemons.record_file(load(live.environment).paths)
    before = {item["name"]: item["pid"] for item in json.loads(record.read_bytes())}
    name = live.ok("ls", "agents", "-o", "name").out.strip()
    os.kill(before[name], signal.SIGKILL)
    until(lambda: local_daemons.start_of(before[name]) == "", "the agent is gone")
    assert f"{name} was started by `up` and is no longer running" in live("doctor").out
    assert live("up").code == 5
    assert f"({name})" in live.ok("up", "-d").err
    after = {item["name"]: item["pid"] for item in json.loads(record.read_bytes())}
    assert after[name] != before[name]
    assert after["scheduler"] == before["scheduler"]
    answer = live.ok("call", "words.shout", '"back"', "--timeout", "120s")
    assert answer.out == '"BACK"\n'


def test_agents_can_be_drained_and_resumed(live: Command) -> None:
    name = live.ok("ls", "agents", "-o", "name").out.strip()
    live.ok("agent", "drain", name)
    assert live.ok("show", "agent", name, "-o", "json").json["desired"] == "paused"
    live.ok("agent", "resume", name)
    live.ok("wait", "agent", name, "--timeout", "120s")
    refused = live("agent", "rm", name, "-y")
    assert refused.code == 5
