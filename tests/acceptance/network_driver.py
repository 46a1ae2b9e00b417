"""One network on a cluster: driven through the command line as a person does, watched through the state."""

import contextlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import psutil

from flowctl.model.addresses import is_parked
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus, WorkerStatus
from flowctl.services.control import Control
from tests.support.cluster import TIMEOUT, Cluster, until

STEPS = '''
import os, pathlib, time

def note(word):
    """Append a line in one write, so that executions can be counted."""
    file = os.open(os.environ["JOURNAL"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    os.write(file, (str(word) + "\\n").encode())
    os.close(file)

def step(n):
    note(n)
    return n

def gated(n):
    """Run until the test opens the gate."""
    note(n)
    while not pathlib.Path(os.environ["JOURNAL"] + ".open").exists():
        time.sleep(0.02)
    return n
'''


class Stage:
    """A network by its name; every call of it is on record."""

    def __init__(self, cluster: Cluster, control: Control, name: str) -> None:
        self.cluster, self.control, self.name = cluster, control, name
        self.journal = cluster.home / f"{name}.journal"

    def code_processor(self, code: str, *sockets: str, **spec: Any) -> dict[str, Any]:
        """Return a processor that runs `code`; each socket is the function of its name."""
        env = {"JOURNAL": str(self.journal), **spec.pop("env", {})}
        return {
            "source": {"code": code}, "sockets": {name: name for name in sockets}, "env": env, **spec,
        }  # fmt: skip

    def write(self, processors: Mapping[str, Any], plugs: Sequence[Any] = ()) -> Path:
        """Write the recipe; JSON is YAML, too."""
        file = self.cluster.home / f"{self.name}.yaml"
        recipe = {"version": 1, "network": self.name, "processors": processors, "plugs": plugs}
        file.write_text(json.dumps({k: v for k, v in recipe.items() if v}))
        return file

    def apply(self, processors: Mapping[str, Any], plugs: Sequence[Any] = ()) -> None:
        """Apply, and wait until everything serves."""
        file = self.write(processors, plugs)
        self.cluster.flowctl("apply", str(file), "-y", "--wait", "--timeout", f"{TIMEOUT:.0f}s")

    def command(self, *words: str, stdin: str = "") -> str:
        """Run a command about this network."""
        return self.cluster.flowctl("-n", self.name, *words, stdin=stdin)

    def send(self, socket: str, values: Sequence[Any], *options: str) -> list[CallId]:
        """Send each value and return the ids."""
        lines = "".join(json.dumps(value) + "\n" for value in values)
        return [
            CallId(i)
            for i in self.command("send", socket, "-", "--each", *options, stdin=lines).split()
        ]

    def wait_for_end(self, ids: Sequence[CallId]) -> dict[CallId, Call]:
        """Return the calls once all of them have come to an end."""

        def look() -> dict[CallId, Call]:
            found = {call.id: call for call, _ in self.control.store.traffic.calls.outcomes(ids)}
            return {i: found[i] for i in ids} if len(found) == len(ids) else {}

        return until(look, f"{len(ids)} calls of {self.name} end")

    def call(self, call_id: CallId) -> Call | None:
        """Return a call as it is on record."""
        calls, _ = self.control.store.traffic.calls.page(CallFilter(text=call_id, limit=2))
        return next((call for call in calls if call.id == call_id), None)

    def values(self, ids: Sequence[CallId]) -> list[Any]:
        """Return the results of calls, in their order."""
        ended = self.wait_for_end(ids)
        assert {call.status for call in ended.values()} == {CallStatus.FINISHED}, ended
        found = {call.id: result for call, result in self.control.store.traffic.calls.outcomes(ids)}
        return [json.loads(result.body) if (result := found[i]) else self.value(i) for i in ids]

    def value(self, call_id: CallId) -> Any:
        """Return the result of a finished call."""
        return json.loads(self.control.store.traffic.calls.result(call_id).body)

    def calls(self, socket: str, *status: CallStatus) -> list[Call]:
        """Return the calls of a socket on record, oldest first."""
        call_filter = CallFilter(
            network=self.name, socket=socket, status=status, limit=5000, ascending=True
        )
        return self.control.store.traffic.calls.page(call_filter)[0]

    def wait_for_finished(self, socket: str, count: int) -> list[Call]:
        """Return the finished calls of a socket once there are `count`."""
        one = CallFilter(network=self.name, socket=socket, status=(CallStatus.FINISHED,), limit=1)
        until(
            lambda: self.control.store.traffic.calls.page(one)[1] >= count,
            f"{count} calls of {socket} finish",
        )
        return self.calls(socket, CallStatus.FINISHED)

    def executions(self) -> list[str]:
        """Return what the functions noted, in order."""
        return self.journal.read_text().split() if self.journal.exists() else []

    def await_executions(self, count: int) -> None:
        """Wait until the functions noted so many words."""
        until(lambda: len(self.executions()) >= count, f"{count} executions")

    def open_gate(self) -> None:
        """Let the gated calls go on."""
        Path(f"{self.journal}.open").touch()

    def pids(self, processor: str) -> dict[str, int]:
        """Return the living workers of a processor with their pids."""
        found = self.control.store.fleet.workers(network=self.name, processor=processor)
        return {
            worker.name: worker.pid
            for worker in found
            if psutil.pid_exists(worker.pid) and worker.status is not WorkerStatus.FAILED
        }

    def pid(self, processor: str) -> int:
        """Return the pid of the only worker of a processor."""

        def only() -> int:
            found = list(self.pids(processor).values())
            return found[0] if len(found) == 1 else 0

        return until(only, f"one worker of {processor}")

    def until_executors(self, processor: str, count: int) -> list[int]:
        """Wait until a processor has so many executors; return their pids."""

        def look() -> list[int]:
            found = self.executors(processor)
            return found if len(found) == count else []

        return until(look, f"{count} executors of {processor}")

    def executors(self, processor: str) -> list[int]:
        """Return the pids of the executors of a processor."""
        found = []
        for pid in self.pids(processor).values():
            with contextlib.suppress(psutil.Error):
                found += [child.pid for child in psutil.Process(pid).children()]
        return found

    def ready(self, queue: str) -> int:
        """Return how many messages wait in a queue of this network."""
        name = f"{self.name}.{queue}"
        if is_parked(name):
            return self.control.store.traffic.parked.counts([name]).get(name, 0)
        return self.control.broker.depth([name])[name].ready

    def until_processor(self, name: str, condition: Callable[[Any], Any], what: str) -> Any:
        """Wait until a processor is as the condition says, and return it."""

        def look() -> Any:
            found = self.control.store.flows.processor(name, self.name)
            return found if condition(found) else None

        return until(look, f"{name} {what}")


@contextlib.contextmanager
def stage(cluster: Cluster, name: str) -> Iterator[Stage]:
    """Give a test a network of its own, and take it away at the end."""
    with cluster.control() as control:
        made = Stage(cluster, control, name)
        try:
            yield made
        finally:
            made.open_gate()
            if any(network.name == name for network in control.store.flows.networks()):
                cluster.flowctl("delete", "network", name, "-y", "--purge")
