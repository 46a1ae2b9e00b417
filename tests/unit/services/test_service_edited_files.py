"""Agents are asked which code files were edited; hosts may differ, and some do not answer."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest

from agentd.log_server import LogServer
from agentd.provisioning.codefiles import LoadedRecord, read
from flowctl.base import decoding
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.cluster.requests import FOR_AGENTS, RequestKind
from flowctl.model.networks.flow import NetworkSpec, Source, SourceKind
from flowctl.model.states import DeploymentStatus, WorkerStatus
from flowctl.services.control import Control, open_control
from flowctl.services.logs import remote_logs
from flowctl.services.logs.logs import Filter
from flowctl.services.networks import applying, edited_files, recipe_reading, recipes
from flowctl.services.networks.plans import Plan
from tests.support import stores
from tests.support.cluster import until


class Host:
    """An agent that serves `store`, whose code is in a folder of this host."""

    def __init__(self, control: Control, folder: Path, name: str, text: str) -> None:
        self.control, self.name, self.module = control, name, folder / name / "job.py"
        self.module.parent.mkdir()
        self.module.write_text(text)
        self._serve()
        path = Source(kind=SourceKind.PATH, path=str(self.module.parent), module="job")
        code = read(path)
        assert code is not None
        record = LoadedRecord(processor="store", network="shop", source=path, code=code)
        (self.module.parent / "w.code").write_bytes(msgspec.json.encode(record))

    def _serve(self) -> None:
        fleet, deployment = self.control.store.fleet, f"store.deploy{self.name[1:]}"
        stores.beat(self.control.store, self.name)
        claim = Create(
            network="shop", processor="store", agent=self.name, deployment=deployment, concurrency=1
        )
        assert fleet.place([claim], term=None) == []
        fleet.report(deployment, "shop", DeploymentStatus.RUNNING, "")
        fleet.beat_worker(
            WorkerBeat(
                name=f"{self.name}.shop.store.worker.1", network="shop", processor="store", deployment=deployment, agent=self.name,
                pid=1, executors=1, busy=0, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="", status=WorkerStatus.RUNNING,
            )
        )  # fmt: skip

    @contextmanager
    def answers(self) -> Iterator[None]:
        """Hear of questions as the agent's link does."""

        def opener() -> object:
            return open_control(self.control.settings, name=self.name)

        folder, over = self.module.parent, threading.Event()
        server = LogServer(opener, self.name, logs=folder, workers=folder)

        def serve() -> None:
            with opener() as control:
                while not over.wait(0.02):
                    server.set_requests(
                        control.store.requests.open(FOR_AGENTS, control.clock.now())
                    )

        thread = threading.Thread(target=serve)
        thread.start()
        yield
        over.set()
        thread.join()


@pytest.fixture
def spec(control: Control, tmp_path: Path) -> NetworkSpec:
    source = Source(kind=SourceKind.PATH, path=str(tmp_path), module="job")
    served = msgspec.structs.replace(
        stores.processor("store", "save", concurrency=2), source=source
    )
    found = stores.shop(processors=(stores.processor("parse", "rows"), served))
    stores.apply(control.store, found)
    return found


def plan(control: Control, spec: NetworkSpec) -> Plan:
    recipe = recipe_reading.Recipe(spec=control.store.flows.spec(spec.name), source="")
    return applying.plan(control, [recipe])[0]


@pytest.mark.slow
def test_an_edit_on_one_host_is_a_change_that_replaces_executors(
    control: Control, spec: NetworkSpec, tmp_path: Path
) -> None:
    first, second = (Host(control, tmp_path, name, "a = 1") for name in ("h1", "h2"))
    with first.answers(), second.answers():
        assert plan(control, spec).changes.is_empty
        second.module.write_text("a = 2")
        planned = plan(control, spec)
    (change,) = planned.changes.changes
    assert (change.name, change.restarts, change.edited) == ("store", True, (str(second.module),))
    before = control.store.flows.processor("store", "shop").generation
    recipes.apply(control, planned)
    assert control.store.flows.processor("store", "shop").generation == before + 1
    assert control.store.flows.processor("parse", "shop").generation == 1


def test_hosts_with_different_files_are_named() -> None:
    answers = [
        edited_files.AgentResponse(
            agent=agent, codes=[edited_files.Code(processor="store", digest=digest)]
        )
        for agent, digest in (("h1", "a"), ("h2", "b"), ("h3", "a"))
    ]
    found = edited_files._summarize(answers, {"store"}, set())
    assert list(found.warnings()) == [
        "the code files of store differ between the hosts of h1, h2, h3"
    ]
    assert edited_files._summarize(answers[::2], {"store"}, set()) == edited_files.Edited()


def test_a_silent_agent_is_named_and_does_not_hold_the_plan_up(
    control: Control, spec: NetworkSpec, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    Host(control, tmp_path, "h1", "a = 1")
    monkeypatch.setattr(edited_files, "ANSWER_TIMEOUT", 0.1)
    planned = plan(control, spec)
    assert planned.changes.is_empty
    assert "h1 did not report whether code files were edited" in planned.warnings
    assert control.store.requests.open(FOR_AGENTS, control.clock.now()) == []


def test_log_requests_are_still_answered(
    control: Control, spec: NetworkSpec, tmp_path: Path
) -> None:
    host = Host(control, tmp_path, "h1", "a = 1")
    (control.settings.paths.logs / "agentd-h1.log").write_text("hello\n")
    body = msgspec.json.encode(Filter()).decode()
    made = stores.add_request(control.store, RequestKind.LOGS, body)
    with host.answers():
        answers = until(lambda: control.store.requests.take(made), "an answer")
        control.store.requests.end(made, RequestKind.LOGS)
    (line,) = decoding.decode(answers[0], remote_logs.Report).lines
    assert line.text == "hello"
