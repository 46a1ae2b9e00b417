"""Nothing that a message, an error or a print contains can control the terminal of who looks at it."""

import json
import os
import pty
import subprocess
import sys
from collections.abc import Sequence

import pytest

from tests.acceptance.network_driver import stage
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

SEQUENCES = ("\x1b]2;", "\x1b[2J", "\x9b", "\x07")
"""The title, clear, report the state, ring."""
TEXT = "\x1b]2;owned\x07\x1b[2J\x9b5nloud"
CODE = f"""
import sys

def fine(value):
    print({TEXT!r})
    print({TEXT!r}, file=sys.stderr)
    return value

def wrong(value):
    raise ValueError({TEXT!r})
"""
BROKEN = f"""
def task(value):
    return value

raise ValueError({TEXT!r})
"""
LOOKS = """\
status
why broken
show processor broken
ls workers -o wide
ls deployments -o wide
ls events
events
logs
logs t
ls calls -o wide
show call {fine}
show call {wrong}
show call {wrong} -o json
ls calls -o jsonl
ls calls -o csv
show call {wrong} --jq ..|strings
result {fine}
result {wrong}
call t.fine {sent}
call t.fine {sent} -o json
call t.wrong 1
trace {wrong}
errors
errors --full
queue peek off.task
queue peek off.task --full
queue peek t.wrong --dead --full
"""
RUN = """\
import json, sys
from flowctl.cli.app import run

for words in json.loads(sys.argv[1]):
    try:
        run(words)
    except SystemExit:
        print("@@@", flush=True)
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, slots=8)


def terminal_output(cluster: Cluster, looks: Sequence[Sequence[str]]) -> list[str]:
    """Run commands on a terminal and return what each of them wrote."""
    terminal, end = pty.openpty()
    process = subprocess.Popen(
        [sys.executable, "-c", RUN, json.dumps(looks)],
        env=cluster.env | {"TERM": "xterm", "NO_COLOR": "1"},
        stdin=subprocess.DEVNULL, stdout=end, stderr=end,
    )  # fmt: skip
    os.close(end)
    written = b""
    try:
        while part := os.read(terminal, 65536):
            written += part
    except OSError:  # the program has ended
        os.close(terminal)
    process.wait()
    return written.decode().split("@@@")[:-1]


def test_no_command_passes_control_sequences_on(cluster: Cluster) -> None:
    with stage(cluster, "sequences") as net:
        off = {**net.code_processor("def task(value): return value", "task"), "enabled": False}
        net.apply({"t": net.code_processor(CODE, "fine", "wrong"), "off": off})
        fine, wrong = *net.send("t.fine", [TEXT]), *net.send("t.wrong", [{TEXT: TEXT}])
        net.send("off.task", [TEXT])
        net.wait_for_end([fine, wrong])
        file = net.write({"t": net.code_processor(CODE, "fine", "wrong"), "off": off, "broken": net.code_processor(BROKEN, "task")})  # fmt: skip
        net.command("apply", str(file), "-y")
        until(lambda: "loud" in cluster.invoke("-n", net.name, "why", "broken").stdout, "an error")

        sent = json.dumps(TEXT)
        lines = [line.split() for line in LOOKS.splitlines()]
        looks = [
            ["-n", net.name, *(word.format(fine=fine, wrong=wrong, sent=sent) for word in line)]
            for line in lines
        ]
        outputs = terminal_output(cluster, looks)
        assert len(outputs) == len(looks)
        silent = [
            look[2:] for look, output in zip(looks, outputs, strict=True) if "loud" not in output
        ]
        assert not silent
        passed = {
            " ".join(look[2:]): found
            for look, output in zip(looks, outputs, strict=True)
            if (found := [sequence for sequence in SEQUENCES if sequence in output])
        }
        assert not passed
