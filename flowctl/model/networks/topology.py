"""The records that a network has once its spec is applied. Pure."""

from datetime import datetime
from typing import Any

from flowctl.model.addresses import socket_name, socket_queue
from flowctl.model.networks.flow import Network, NetworkSpec, Plug, Processor, Socket, Topology
from flowctl.model.networks.naming import plug_name, plug_queue
from flowctl.model.states import Desired, ProcessorStatus


def topology_of(spec: NetworkSpec, at: datetime) -> Topology:
    """Return the records of a network that is described by its spec; none has been observed yet."""
    record: dict[str, Any] = {"id": "", "receipt": "", "created_at": at, "updated_at": at}
    processors = [
        Processor(
            **record,
            network=spec.name,
            name=processor.name,
            spec=processor,
            generation=0,
            restarts=0,
            requested_status=Desired.RUNNING,
            status=ProcessorStatus.READY,
        )
        for processor in spec.processors
    ]

    sockets = [
        Socket(
            **record,
            network=spec.name,
            name=socket_name(owner.name, socket.name),
            processor=owner.name,
            spec=socket,
            timed_at=at,
            queue=socket_queue(spec.name, owner.name, socket.name),
        )
        for owner in spec.processors
        for socket in owner.sockets
    ]

    plugs = [
        Plug(
            **record,
            network=spec.name,
            name=plug_name(plug),
            spec=plug,
            queue=plug_queue(spec.name, plug),
        )
        for plug in spec.plugs
    ]

    return Topology(
        network=Network(**record, name=spec.name, strategy=spec.strategy, revision=0),
        processors=tuple(processors),
        sockets=tuple(sockets),
        plugs=tuple(plugs),
    )
