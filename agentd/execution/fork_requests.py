"""What an agent sends to its preloaded process and to spare workers.

The preloaded process (`worker/preloaded.py`) forks a spare worker before the worker has a
deployment, so that an idle deployment starts quickly.
"""

import msgspec

from agentd.execution.sandbox import Sandbox
from flowctl.model.networks.flow import ProcessorSpec

MAX_REQUEST = 65536
READY = b"ready"
"""What the preloaded process sends when it can fork workers."""
UNKNOWN = b"unknown"
PADDING = 4096
"""Bytes of the argument that makes room for the arguments of workers."""


class SpareKind(msgspec.Struct, frozen=True):
    """What a spare executor is started with."""

    python: str = ""
    """Empty for no executor."""
    sandbox: Sandbox | None = None


class ForkRequest(msgspec.Struct, frozen=True, tag=True):
    """Fork a worker; the answer is its process ID."""

    agent: str
    token: str
    """Identifies the worker and all processes that its executors start."""
    executor: SpareKind
    log: str = ""
    """The log of the deployment that it gets at once; empty for a spare worker.

    A spare worker prepares until it gets a deployment.
    """


class ExitRequest(msgspec.Struct, frozen=True, tag=True):
    """Return the exit code of an ended worker, or `UNKNOWN` if another process forked it."""

    pid: int


class BeginRequest(msgspec.Struct, frozen=True):
    """Serve the deployment of an assignment file, and write into a log."""

    assignment: str
    log: str


def allows_spare(spec: ProcessorSpec) -> bool:
    """Return whether to start a spare executor for a processor; its worker checks that it suits."""
    return not (spec.env or spec.memory or spec.container.image or spec.resources.gpu)
