"""Builders of fleets for tests: every field has a value, the test names those it is about."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

import msgspec

from flowctl.model.cluster.fleet import Agent, Deployment, Resources, Worker
from flowctl.model.cluster.placement import Create, Fleet, PlacementStep, Resize, Resume, Retire
from flowctl.model.networks.flow import Processor, ProcessorSpec, Source, SourceKind
from flowctl.model.states import (
    AgentStatus,
    DeploymentStatus,
    Desired,
    ProcessorStatus,
    WorkerStatus,
)

START = datetime(2026, 1, 1, tzinfo=UTC)
SOURCE = Source(kind=SourceKind.CODE, module="m", code="def f(): pass")


def _record(name: str, age: int = 0) -> dict[str, object]:
    at = START + timedelta(seconds=age)
    return {"id": name, "name": name, "receipt": "r", "created_at": at, "updated_at": at}


def processor(name: str = "parse", *, age: int = 0, network: str = "shop", **spec) -> Processor:
    requested = spec.pop("requested", Desired.RUNNING)
    status = spec.pop("status", ProcessorStatus.READY)
    return Processor(
        **_record(name, age),
        network=network,
        spec=ProcessorSpec(name=name, source=SOURCE, **spec),
        generation=1,
        restarts=0,
        requested_status=requested,
        status=status,
    )


def agent(name: str = "h1", slots: int = 4, **fields) -> Agent:
    return Agent(
        **{
            **_record(name),
            "node": f"{name}.node",
            "slots": slots,
            "labels": {},
            "resources": Resources(),
            "heartbeat_at": START,
            "sentence": "",
            "port": 0,
            "pid": 1,
            "version": "0",
            "requested_status": Desired.RUNNING,
            "status": AgentStatus.RUNNING,
            **fields,
        }
    )


def deployment(name: str, agent: str = "h1", concurrency: int = 1, **fields) -> Deployment:
    return Deployment(
        **{
            **_record(name),
            "network": "shop",
            "processor": name.partition(".")[0],
            "agent": agent,
            "concurrency": concurrency,
            "requested_status": Desired.RUNNING,
            "status": DeploymentStatus.RUNNING,
            **fields,
        }
    )


def worker(deployment: str, executors: int = 1, **fields) -> Worker:
    return Worker(
        **{
            **_record(f"h1.shop.{deployment}.worker.1"),
            "deployment": deployment,
            "agent": "h1",
            "processor": deployment.partition(".")[0],
            "network": "shop",
            "pid": 1,
            "executors": executors,
            "busy": 0,
            "restarts": 0,
            "cpu_percent": 0.0,
            "memory": 0,
            "commit": "",
            "reason": "",
            "heartbeat_at": START,
            "status": WorkerStatus.RUNNING,
            **fields,
        }
    )


def fleet(
    processors: Iterable[Processor] = (),
    agents: Iterable[Agent] = (),
    deployments: Iterable[Deployment] = (),
    workers: Iterable[Worker] = (),
    strategy: str = "BALANCED",
) -> Fleet:
    processors = tuple(processors)
    return Fleet(
        revision=1,
        processors=processors,
        agents=tuple(agents),
        deployments=tuple(deployments),
        workers=tuple(workers),
        strategies={processor.network: strategy for processor in processors},
        copies=frozenset(one.network for one in processors if "--" in one.network),
    )


def apply_steps(snapshot: Fleet, steps: Iterable[PlacementStep], *, finish: bool = False) -> Fleet:
    """Return the fleet after the steps; with `finish` retired deployments are gone as well."""
    claims = {
        (deployment.network, deployment.name): deployment for deployment in snapshot.deployments
    }
    for step in steps:
        key = (step.network, step.deployment)
        match step:
            case Create():
                claims[key] = deployment(
                    step.deployment,
                    step.agent,
                    step.concurrency,
                    network=step.network,
                    processor=step.processor,
                    requested_status=Desired.PAUSED if step.is_standby else Desired.RUNNING,
                )
            case Resize():
                claims[key] = msgspec.structs.replace(claims[key], concurrency=step.concurrency)
            case Resume():
                claims[key] = msgspec.structs.replace(claims[key], requested_status=Desired.RUNNING)
            case Retire():
                claims[key] = msgspec.structs.replace(claims[key], requested_status=Desired.REMOVED)
    left = [
        claim
        for claim in claims.values()
        if not (finish and claim.requested_status is Desired.REMOVED)
    ]
    return msgspec.structs.replace(snapshot, deployments=tuple(left))
