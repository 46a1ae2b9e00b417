"""Programs behind `command` sources: which line answers which call."""

import json
import os
import select
import sys
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Frame, Kind, pack
from agentd.system import linux
from tests.support.inbox import TIMEOUT
from tests.unit.executors import Bench, printed_text

ECHO = """
import json, sys
for line in sys.stdin:
    value = json.loads(line)
    print("heard", file=sys.stderr, flush=True)
    if value == "die": sys.exit(7)
    if value == "bad": print("{oops", flush=True); continue
    if value == "two": print("1\\n2", flush=True); continue
    if value == "big": print(json.dumps("x" * 5_000_000), flush=True); continue
    print(json.dumps([value, len(line), __import__("os").getpid()]), flush=True)
"""


@pytest.fixture
def program(benches: Any, tmp_path: Path) -> Any:
    """An executor around a program that answers lines."""
    (tmp_path / "echo.py").write_text(ECHO)

    def make(*command: str, **setup: Any) -> Bench:
        words = command or (sys.executable, str(tmp_path / "echo.py"))
        return benches(kind="command", command=words, cwd=str(tmp_path), tasks=["any"], **setup)  # type: ignore[no-any-return]

    return make


def test_a_program_answers_line_by_line_and_is_kept(program: Any) -> None:
    bench = program()
    ready = bench.next()
    assert ready.head["tasks"] == [{"name": "any", "module": "", "arguments": [], "source": ""}]
    first = bench.call("any", body=b'{\n "a": [1,\n 2]}')
    assert printed_text(first, "stderr") == "heard\n"
    value, _, pid = json.loads(first[-1].body)
    assert value == {"a": [1, 2]}
    assert json.loads(bench.call("any", "ä" * 100_000)[-1].body)[1:] == [100_003, pid]
    assert json.loads(bench.call("any", None)[-1].body)[0] is None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("value", "kind", "expected"),
    [
        ("die", "command", "exited with 7"),
        ("bad", "command", "{oops"),
        ("big", "TooLarge", "1048576"),
    ],
)
def test_a_program_that_fails_is_restarted(
    program: Any, value: str, kind: str, expected: str
) -> None:
    bench = program()
    bench.next()
    pid = json.loads(bench.call("any", 1)[-1].body)[2]
    failure = bench.failure("any", value)
    assert failure["type"] == kind
    assert expected in failure["message"]
    assert json.loads(bench.call("any", 1)[-1].body)[2] != pid


def test_extra_program_output_cannot_shift_the_responses(program: Any) -> None:
    bench = program()
    bench.next()
    assert json.loads(bench.call("any", "two")[-1].body) == 1
    frames = bench.call("any", "after")
    assert json.loads(frames[-1].body)[0] == "after"
    assert "more than one line" in printed_text(frames, "stderr")


@pytest.mark.slow
def test_program_that_responds_early_gets_the_next_request_intact(
    program: Any,
) -> None:
    code = """
import sys
while start := sys.stdin.read(2):
    print(start[1], flush=True)
    sys.stdin.readline()
"""
    bench = program(sys.executable, "-c", code)
    bench.next()
    assert [bench.result("any", digit * 900_000) for digit in "123"] == [1, 2, 3]


@pytest.mark.slow
def test_a_program_ends_with_its_executor(program: Any) -> None:
    bench = program("sh", "-c", "read line; setsid sleep 300 & echo $$; sleep 300")
    bench.next()
    pid = json.loads(bench.call("any", 1)[-1].body)
    fd = linux.pidfd_open(pid)
    bench.send(Kind.STOP)
    assert bench.launched.process.wait(TIMEOUT) == 0
    assert select.select([fd], [], [], TIMEOUT)[0]
    os.close(fd)


def test_missing_program_is_reported_immediately(program: Any) -> None:
    frame = program("/nowhere/at/all").next()
    assert frame.kind is Kind.BROKEN
    assert 'no program "/nowhere/at/all"' in frame.head["message"]


# Programs that write more than their answers


def send_calls(bench: Bench, count: int) -> list[Frame]:
    """Send calls with the inputs 0, 1, 2... at once; return how each ended."""
    frames = b"".join(
        pack(Kind.CALL, {"id": f"c{n}", "task": "any"}, b"%d" % n) for n in range(count)
    )
    bench.launched.link.sendall(frames)
    ended: list[Frame] = []
    while len(ended) < count:
        frame = bench.next()
        if frame.kind in (Kind.DONE, Kind.FAILED):
            ended.append(frame)
    return ended


LOGS = """
import json, sys, time
for line in sys.stdin:
    order = json.loads(line)
    print(json.dumps({"price": 10 * order}), flush=True)
    time.sleep(PAUSE)
    print(json.dumps({"msg": f"order {order} stored"}), flush=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize("pause", ["0", "0.0001", "0.02"])
def test_a_log_line_is_never_the_answer_of_another_call(program: Any, pause: str) -> None:
    bench = program(sys.executable, "-c", LOGS.replace("PAUSE", pause))
    bench.next()
    ended = send_calls(bench, 8)
    for number, frame in enumerate(ended):
        if frame.kind is Kind.DONE:
            assert json.loads(frame.body) == {"price": 10 * number}
        else:
            assert frame.head["type"] == "command"
            assert "write logs to stderr" in frame.head["message"]
    assert sum(frame.kind is Kind.FAILED for frame in ended) <= 1, "then it has a process for each"


@pytest.mark.slow
def test_a_program_with_a_process_for_each_call_may_finish_its_work(
    program: Any, tmp_path: Path
) -> None:
    code = LOGS.replace("time.sleep(PAUSE)", "time.sleep(0.05); open('stored', 'a').write(line)")
    bench = program(sys.executable, "-c", code)
    bench.next()
    done = [frame for frame in send_calls(bench, 5) if frame.kind is Kind.DONE]
    assert len(done) >= 4
    assert (tmp_path / "stored").read_text().split() == ["0", "1", "2", "3", "4"]


@pytest.mark.slow
def test_a_program_that_writes_only_answers_keeps_its_process(program: Any) -> None:
    code = "import os, sys\nfor line in sys.stdin: print([int(line), os.getpid()])"
    bench = program(sys.executable, "-c", code)
    bench.next()
    ended = [json.loads(frame.body) for frame in send_calls(bench, 3000)]
    assert [number for number, _ in ended] == list(range(3000))
    assert len({pid for _, pid in ended}) == 1


@pytest.mark.slow
def test_a_program_that_ends_after_each_answer_loses_no_call(program: Any) -> None:
    bench = program("sh", "-c", "read line; echo $line")
    bench.next()
    assert [frame.body for frame in send_calls(bench, 10)] == [b"%d" % n for n in range(10)]


@pytest.mark.slow
def test_a_program_that_reads_nothing_answers_each_call(program: Any) -> None:
    bench = program("sh", "-c", "echo 7")
    bench.next()
    assert [frame.body for frame in send_calls(bench, 10)] == [b"7"] * 10


WITH_IDS = """
import json, os, sys, threading
def write(record): os.write(1, json.dumps(record).encode() + b"\\n")
print("starting", flush=True)
for line in sys.stdin:
    call = json.loads(line)
    order = call["input"]
    write({"id": call["id"], "msg": f"order {order}"})
    if order == 3:
        write({"id": call["id"], "error": "out of tea"})
        continue
    write({"id": call["id"], "result": [order, os.getpid()]})
    write({"id": call["id"], "result": "again"})
    threading.Timer(0.0005, write, [{"msg": "stored", "result": order}]).start()
"""


def test_program_using_ids_may_write_other_output(program: Any) -> None:
    bench = program(sys.executable, "-c", WITH_IDS, env={"FLOWCTL_ANSWERS": "ids"})
    bench.next()
    ended = send_calls(bench, 50)
    assert (ended[3].head["type"], ended[3].head["message"]) == ("command", "out of tea")
    answers = [json.loads(frame.body) for frame in ended if frame.kind is Kind.DONE]
    assert [order for order, _ in answers] == [n for n in range(50) if n != 3]
    assert len({pid for _, pid in answers}) == 1
    assert '"msg": "order 8"' in printed_text(bench.call("any", 8))


def test_unknown_response_mode_is_rejected(program: Any) -> None:
    frame = program("cat", env={"FLOWCTL_ANSWERS": "id"}).next()
    assert frame.kind is Kind.BROKEN
    assert frame.head["message"] == 'FLOWCTL_ANSWERS is "id"; expected "ids" or "lines"'


@pytest.mark.slow
@pytest.mark.parametrize("text", ["1\\n", "1"])
def test_endless_program_output_fails_only_its_call(program: Any, text: str) -> None:
    code = f"""
import sys
for line in sys.stdin:
    sys.stdout.write(line)
    while "7" in line: sys.stdout.write("{text}" * 10000)
"""
    bench = program(sys.executable, "-c", code)
    bench.next()
    assert bench.result("any", 7) == 7
    bench.call("any", 1)
    assert json.loads(bench.call("any", 2)[-1].body) == 2


@pytest.mark.slow
def test_print_needs_no_flush(program: Any) -> None:
    code = "import json, sys\nfor line in sys.stdin: print(json.dumps(json.loads(line) + 1))"
    bench = program("python3", "-c", code)
    bench.next()
    assert bench.result("any", 1) == 2
