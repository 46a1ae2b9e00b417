"""Which executors may share an import, and the end of a fork for beat."""

import signal
import socket
import subprocess
import sys
from typing import Any

from msgspec.structs import replace

from agentd.execution.identity import Identity
from agentd.worker.executors.executor_setup import _shared_import_path
from agentd.worker.executors.process import ProcessOptions
from flowctl.model.networks.flow import Original, Source, SourceKind
from tests.support.agent_transcript import make_assignment

SOURCE = Source(kind=SourceKind.CODE, celery="shop")
FORK = """
import socket, sys
from agentd.runtime.shared_import import BeatRequest
BeatRequest(socket.socket(fileno=int(sys.argv[1])), "", [], {}).confirm()
print(input(), flush=True)
input()
"""


def path_of(network: str = "shop", options: dict[str, Any] | None = None, **keys: Any) -> str:
    spec = replace(make_assignment().processor.spec, **{"source": SOURCE, **keys})
    identity = Identity(
        worker=spec.name, deployment=spec.name, network=network, agent="a1",
        python=sys.executable, status=f"/run/workers/{spec.name}.status", token=spec.name,
    )  # fmt: skip
    return _shared_import_path(spec, identity, ProcessOptions(sys.executable, **options or {}))


def test_only_processors_with_the_same_code_variables_and_queues_share_an_import() -> None:
    assert path_of(name="celery") == path_of(name="celery-beat")
    copy = Original(network="billing", name="celery", user="bills", concurrency=1)
    paths = [
        path_of(),
        path_of("staging"),
        path_of(original=copy),
        path_of(source=replace(SOURCE, celery="mail")),
        path_of(options={"env": {"TOKEN": "a"}}),
    ]
    assert len(set(paths) - {""}) == len(paths)
    assert path_of(options={"memory": 1 << 30}) == ""


def test_the_fork_is_killed_when_its_relay_ends() -> None:
    relay, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    command = [sys.executable, "-c", FORK, str(theirs.fileno())]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with relay, theirs, subprocess.Popen(command, pass_fds=[theirs.fileno()], **pipes) as fork:
        theirs.close()
        assert int(relay.recv(32)) == fork.pid
        fork.stdin.write(b"alive\n")
        fork.stdin.flush()
        assert fork.stdout.readline() == b"alive\n"
        relay.close()
        assert fork.wait(timeout=60) == -signal.SIGKILL
