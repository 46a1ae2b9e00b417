"""`--each` with inputs that stay open, are long, or contain a bad line."""

import json
import select
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any

from flowctl.cli.frame.sending import BATCH
from tests.support.cluster import TIMEOUT
from tests.support.command import ROOT, Command

RECIPE = """
version: 1
network: lines
processors:
  a:
    source: {code: "def f(n): return 2 * n"}
    sockets: {
      pipe: f, file: f, long: f, large: f, twice: f, keyed: f, read: f,
      short: {task: f, queue: {max_length: 3}},
    }
"""


@contextmanager
def start_command(
    shop: Command, *words: str, stdin: IO[bytes] | int = subprocess.PIPE
) -> Iterator[Any]:
    with subprocess.Popen(
        [sys.executable, "-m", "flowctl", *words], cwd=ROOT, env=shop.environment, bufsize=0,
        stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    ) as process:  # fmt: skip
        try:
            yield process
        finally:
            process.kill()


def answer_to(process: Any, line: bytes) -> bytes:
    process.stdin.write(line)
    assert select.select([process.stdout], [], [], TIMEOUT)[0], "no output while the input is open"
    return process.stdout.readline().strip()


def count_queued(shop: Command, socket: str) -> int:
    items = shop.ok("ls", "queues", "-o", "json").json["items"]
    return sum(item["ready"] for item in items if item["name"] == f"lines.a.{socket}")


def test_lines_of_a_pipe_are_sent_as_they_arrive(shop: Command) -> None:
    with start_command(shop, "send", "a.pipe", "-", "--each", "--key", "k") as process:
        ids = [answer_to(process, line) for line in (b"1\n", b"2\n")]
        assert count_queued(shop, "pipe") == 2
        out, err = process.communicate(b"3\nbad\n5\n", TIMEOUT)
    assert (process.returncode, count_queued(shop, "pipe")) == (2, 3)
    assert b"line 4: the data is not JSON" in err
    assert b"3 lines sent before" in err
    at_once = shop.ok("send", "a.pipe", "-", "--each", "--key", "k", stdin="1\n2\n3\n")
    assert at_once.out.encode().split() == [*ids, *out.split()]


def test_a_bad_line_late_in_a_file_changes_nothing(shop: Command, tmp_path: Path) -> None:
    (file := tmp_path / "lines").write_bytes(b"1\n" * (BATCH + 1) + b"bad")
    with (
        file.open("rb") as stream,
        start_command(shop, "send", "a.file", "-", "--each", stdin=stream) as process,
    ):
        out, err = process.communicate(timeout=TIMEOUT)
    assert (process.returncode, out, count_queued(shop, "file")) == (2, b"", 0)
    assert b"line %d" % (BATCH + 2) in err
    assert b"not JSON" in err


def test_several_batches_are_one_document_with_different_keyed_calls(shop: Command) -> None:
    sent = shop.ok(
        "send", "a.long", "--each", "--key", "k", "-o", "json", stdin="1\n" * (BATCH + 1)
    )
    assert len({item["id"] for item in json.loads(sent.out)["items"]}) == BATCH + 1
    shop.ok("queue", "purge", "a.long", "-y")


def test_an_empty_key_sends_nothing(shop: Command) -> None:
    for command in ("send", "call"):
        assert "the key is empty" in shop(command, "a.large", "1", "--key", "").err
    assert count_queued(shop, "large") == 0


def test_a_value_that_is_too_deep_names_the_limit(shop: Command) -> None:
    deep = shop("send", "a.large", "[" * 5000 + "]" * 5000)
    assert "nested more than 250 levels" in deep.err
    assert count_queued(shop, "large") == 0


def test_results_are_printed_while_the_input_is_open(shop: Command) -> None:
    shop.ok("up", "-d")
    with start_command(shop, "call", "a.twice", "-", "--each") as process:
        assert [answer_to(process, line) for line in (b"1\n", b"2\n")] == [b"2", b"4"]
    shop.ok("down")


def test_lines_that_are_called_together_keep_their_order_and_their_keys(shop: Command) -> None:
    numbers = [n % 70 for n in range(200)]
    lines = "".join(f"{n}\n" for n in numbers)
    each = ("call", "a.keyed", "-", "--each", "--key", "k")
    shop.ok("up", "-d")

    for _ in range(2):
        assert shop.ok(*each, stdin=lines).out.split() == [str(2 * n) for n in numbers]
    replaced = shop(*each, stdin="1000\n" + lines[2:])
    unreadable = shop("call", "a.twice", "-", "--each", stdin="1\n2\nbad\n4\n")
    calls = shop.ok("ls", "calls", "-r", "1000", "-o", "jsonl")
    shop.ok("down")

    assert "lacks an earlier value" in replaced.err
    assert [json.loads(line)["socket"] for line in calls.out.splitlines()].count("a.keyed") == len(
        numbers
    )
    assert (unreadable.out.split(), "line 3" in unreadable.err) == (["2", "4"], True)


def test_results_that_are_read_together_keep_their_order(shop: Command) -> None:
    shop.ok("up", "-d")
    values = [*range(100), "null", 100]
    sent = shop.ok("send", "a.read", "-", "--each", stdin="".join(f"{n}\n" for n in values)).out
    ids = sent.split()
    shop("result", ids[-1], "--wait")

    mixed = shop("result", "-", "--wait", stdin="\n".join([*ids, ids[1][:12], "{", ids[2]]))
    with start_command(shop, "result", "-") as process:
        assert answer_to(process, f"{ids[3]}\n".encode()) == b"6"
    shop.ok("down")

    assert mixed.out.split() == [*(str(2 * n) for n in range(101)), "2"]
    assert "input 101" in mixed.err
    assert "expected a call ID" in mixed.err


def test_a_full_queue_refuses_only_the_lines_that_do_not_fit(shop: Command) -> None:
    refused = shop("call", "a.short", "-", "--each", stdin="1\n2\n3\n4\n5\n")
    assert "full; nothing was sent (3 lines sent before)" in refused.err
    assert shop.ok("queue", "peek", "a.short", "-o", "jsonl").out.count("\n") == 3
