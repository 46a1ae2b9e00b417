"""Assignments: what a host needs in order to serve its deployments.

An assignment has a deployment with its processor, sockets, plugs and secrets; `Assignment` explains
each field. They are read once for each network, and then divided among its deployments.

During a rollout, the `spec` of a processor has the code of the canary (`networks/rollouts.py`).
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import groupby

from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.model.addresses import QueueName, socket_name
from flowctl.model.calls.queue_switches import read_successors
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.rollouts import CanarySide, Leftovers, Rollout, with_code_of
from flowctl.model.networks.file_variables import variables_of
from flowctl.model.networks.flow import (
    NetworkSpec,
    Plug,
    Processor,
    ProcessorSpec,
    Socket,
    SocketSpec,
    SourceKind,
)
from flowctl.model.networks.name_history import SocketNames
from flowctl.model.networks.naming import leaves_network, resolve_target
from flowctl.model.networks.secret import Secret
from flowctl.model.networks.waiting_cycles import waiting_cycle
from flowctl.model.states import Desired
from flowctl.portable.celery.names import shared_sockets
from flowctl.recipe.changes.canary_changes import canary_of, concerned
from flowctl.recipe.changes.rebase import rebase
from flowctl.state.db.database import Database
from flowctl.state.db.environments import Environments
from flowctl.state.db.rows import load, select
from flowctl.state.db.tables import (
    DeploymentRow,
    PlugRow,
    ProcessorRow,
    RolloutRow,
    SecretRow,
    SocketRow,
    WorkerRow,
)
from flowctl.state.db.value_tables import ValueStoreRow
from flowctl.state.networks.collectors import read_collectors
from flowctl.state.networks.queue_parts import parts
lazy from flowctl.state.networks import flow_queries, leftovers, name_changes, network_links


def assignments(
    database: Database, deployments: Sequence[Deployment], *, with_leftovers: bool = True
) -> list[Assignment]:
    """Return the assignment of each of these deployments."""
    left = leftovers.read(database) if with_leftovers and deployments else []
    ordered = sorted(deployments, key=lambda deployment: deployment.network)
    folders = _value_folders(database) if deployments else ()
    return [
        replace(assignment, value_folders=folders)
        for network, group in groupby(ordered, key=lambda deployment: deployment.network)
        for assignment in _of_network(database, network, list(group), left)
    ]


def _value_folders(database: Database) -> tuple[str, ...]:
    stores = select(database, [ValueStoreRow.url])
    return tuple(sorted(url for (url,) in stores if url.startswith("/")))


def _connected_plugs(database: Database, network: str, sockets: Sequence[str]) -> list[Plug]:
    is_connected = PlugRow.source.in_(sockets) | PlugRow.target.in_(sockets)
    return flow_queries.plugs(database, PlugRow.network == network, is_connected)


def _of_network(
    database: Database, network: str, deployments: list[Deployment], left: Sequence[Leftovers]
) -> list[Assignment]:
    names = sorted({deployment.processor for deployment in deployments})
    in_network = SocketRow.network == network
    known, canaries = _sides(database, network, names)
    waiting = [name for one in left for name in _add_withdrawn_sides(one, known, canaries)]
    stored = flow_queries.sockets(database, in_network, SocketRow.processor.in_(names))
    sockets = [socket for socket in stored if socket.name not in waiting]
    served = [socket.name for socket in sockets]
    plugs = _connected_plugs(database, network, served)

    others = network_links.from_network(database, network)
    by_field = {socket.name for socket in sockets if socket.spec.join.field}
    linked = network_links.filled_arguments(database, network) if by_field else {}
    collectors = read_collectors(database, network)
    unpaced = _unpaced_plugs(database, network, sockets)
    targets = _targets(database, network, [plug for plug in plugs if plug.spec.source in served])

    shares = _shares(database, network, names)
    to_kill, to_replace = _pids_to_end(database, network)
    of_canaries = [side.processor for side in canaries.values()]
    secrets = _secrets(database, network, [*known.values(), *of_canaries])
    commits = _running_commits(database, network, list(known.values()))
    queues = dict(select(database, [SocketRow.name, SocketRow.queue], in_network))
    tagging = _tagging_queues(database, network)
    other_names = _other_names(database, network)
    divided, switches = parts(database)
    environment = Environments(database).of(network)

    assigned = []
    for deployment in deployments:
        hosted = {socket.name for socket in sockets if socket.processor == deployment.processor}
        outbound = tuple(plug for plug in (*plugs, *others) if plug.spec.source in hosted)
        inbound = tuple(plug for plug in plugs if plug.spec.target in hosted)
        consumed = {queues[name] for name in hosted} | {plug.queue for plug in inbound}

        assigned.append(
            Assignment(
                deployment=deployment,
                processor=known[deployment.processor],
                sockets=tuple(socket for socket in sockets if socket.name in hosted),
                inbound=inbound,
                outbound=outbound,
                collectors=collectors,
                unpaced=unpaced,
                targets=_reached_by(outbound, network, targets),
                linked={name: linked[name] for name in hosted & by_field & linked.keys()},
                environment=environment,
                queues=queues,
                tagging=tagging,
                names=other_names,
                priorities={queue: divided[queue] for queue in consumed & divided.keys()},
                successors=read_successors(switches, consumed),
                secrets=secrets.get(deployment.processor, ()),
                canary=canaries.get(deployment.processor),
                workers=max(1, shares[deployment.processor]),
                doomed=to_kill.get(deployment.name, 0),
                superseded=to_replace.get(deployment.name, 0),
                commit=commits.get(deployment.processor, ""),
            )
        )
    return assigned


def _reached_by(
    plugs: Sequence[Plug], network: str, targets: Sequence[Socket]
) -> tuple[Socket, ...]:
    ends = {resolve_target(network, plug.spec) for plug in plugs}
    return tuple(socket for socket in targets if (socket.network, socket.name) in ends)


def _tagging_queues(database: Database, network: str) -> frozenset[QueueName]:
    has_tags = SocketRow.spec.cast("TEXT").contains('"tags":{"')
    rows = select(database, [SocketRow.queue], SocketRow.network == network, has_tags)
    return frozenset(queue for (queue,) in rows)


def _other_names(database: Database, network: str) -> SocketNames:
    """Return the former names of sockets, and those that they have in Celery's queues."""
    spec = SocketRow.spec.cast("TEXT")
    is_shared = spec.contains('"celery_queue":"') & ~spec.contains('"celery_queue":""')
    sockets = flow_queries.sockets(database, SocketRow.network == network, is_shared)
    shared = shared_sockets((s.name, s.spec.task, s.spec.celery_queue) for s in sockets)
    return replace(name_changes.socket_names(database, network), shared=shared)


def _sides(
    database: Database, network: str, names: list[str]
) -> tuple[dict[str, Processor], dict[str, CanarySide]]:
    """Return the stable side of each processor, and the canaries of those in a rollout, by name."""
    processors = flow_queries.processors(
        database, ProcessorRow.network == network, ProcessorRow.name.in_(names)
    )
    stable = {processor.name: processor for processor in processors}
    canaries = {}
    for new in (processor for processor in processors if processor.rollout):
        ((old,),) = select(database, [ProcessorRow.stable], ProcessorRow.id == new.id)
        where = RolloutRow.id == new.rollout
        (rollout,) = load(database, Rollout, RolloutRow, where, order=(RolloutRow.id,))
        spec = with_code_of(new.spec, old)
        version = rollout.previous[new.name]
        stable[new.name] = replace(new, spec=spec, network_version=version)

        tried = _canary_spec(new, rollout)
        removed = {s.name for s in new.spec.sockets} - {s.name for s in tried.sockets}
        canaries[new.name] = CanarySide(
            rollout=rollout.id,
            share=rollout.share,
            serving_at=rollout.serving_at,
            new_sockets=rollout.new_sockets,
            old_sockets=tuple(socket_name(new.name, name) for name in sorted(removed)),
            # The generation that the processor gets if the canary is promoted.
            processor=replace(
                new, spec=tried, generation=new.generation + 1, network_version=rollout.version
            ),
        )
    return stable, canaries


def _add_withdrawn_sides(
    left: Leftovers, stable: dict[str, Processor], canaries: dict[str, CanarySide]
) -> set[str]:
    """Let the code of a withdrawn canary serve its leftovers, and return those that must wait.

    A worker has only one canary, so they wait while their processor has a later one.
    """
    rollout = left.rollout
    tried = {change.name: change.after for change in rollout.tried if change.kind == "processor"}
    waiting = set[str]()

    for name in stable.keys() & {*rollout.previous, *tried}:
        processor = stable[name]
        specs: dict[str, SocketSpec] = {
            socket_name(name, one.name): one for one in processor.spec.sockets
        }
        own = tuple(socket for socket in left.sockets if socket in specs)
        if not own or processor.network != rollout.network or ("processor", name) in left.keys:
            continue
        if name in canaries:
            waiting.update(own)
            canaries[name] = replace(canaries[name], old_sockets=canaries[name].old_sockets + own)
            continue

        code = decoding.convert(tried[name], ProcessorSpec) if name in tried else processor.spec
        spec = replace(
            with_code_of(processor.spec, code), sockets=tuple(map(specs.__getitem__, own))
        )
        canaries[name] = CanarySide(
            # Another ID, so that workers end the calls of the canary as after any withdrawal.
            rollout=f"{rollout.id}-withdrawn",
            share=rollout.share,
            serving_at=None,
            new_sockets=own,
            old_sockets=tuple(socket for socket in specs if socket not in own),
            processor=replace(processor, spec=spec, network_version=rollout.version),
        )
    return waiting


def _canary_spec(processor: Processor, rollout: Rollout) -> ProcessorSpec:
    own = [change for change in rollout.deferred if concerned([change]) == {processor.name}]
    alone = NetworkSpec(name=processor.network, processors=(processor.spec,))
    (promoted,) = rebase(alone, own).processors
    return canary_of(processor.spec, promoted)


def _targets(database: Database, network: str, plugs: Sequence[Plug]) -> list[Socket]:
    """Return the sockets that plugs lead to, also those of other networks."""
    reached = sorted({plug.spec.target for plug in plugs})
    local = flow_queries.sockets(
        database, SocketRow.network == network, SocketRow.name.in_(reached)
    )
    others = sorted({plug.queue for plug in plugs if leaves_network(plug.spec)})
    if not others:
        return local
    return local + flow_queries.sockets(database, SocketRow.queue.in_(others))


def _secrets(
    database: Database, network: str, processors: Sequence[Processor]
) -> dict[str, tuple[Secret, ...]]:
    """Return the secrets that any side of these processors uses, by processor; most use none."""
    used: dict[str, set[str]] = defaultdict(set)
    for processor in processors:
        used[processor.name] |= processor.spec.secrets()
    if not (names := sorted(set().union(*used.values()))):
        return {}
    where = SecretRow.network == network, SecretRow.name.in_(names)
    secrets = load(database, Secret, SecretRow, *where)

    sources = (
        one for secret in secrets for one in variables_of(secret.fingerprint).restored.values()
    )
    if former := sorted({name for name, _ in sources}.difference(names)):
        secrets += load(database, Secret, SecretRow, where[0], SecretRow.name.in_(former))
    return {name: tuple(one for one in secrets if one.own_name in used[name]) for name in used}


def _unpaced_plugs(database: Database, network: str, sockets: Sequence[Socket]) -> frozenset[str]:
    """Return `unpaced` for the plugs from these sockets' streams and into their shared limits."""
    own_streams = {socket.name for socket in sockets if socket.spec.stream}
    own_limits = _named_limits(sockets)
    if not (own_streams or own_limits):
        return frozenset()

    all_sockets = flow_queries.sockets(database, SocketRow.network == network)
    streams = {socket.name for socket in all_sockets if socket.spec.stream}
    plugs = flow_queries.plugs(database, PlugRow.network == network)
    specs = [plug.spec for plug in plugs]

    limits = _named_limits(all_sockets)
    users = Counter(limits.values())
    sharing = {socket for socket, limit in own_limits.items() if users[limit] > 1}

    relevant = [
        plug for plug in plugs if plug.spec.source in own_streams or plug.spec.target in sharing
    ]
    return frozenset(
        plug.name for plug in relevant if waiting_cycle(specs, plug.spec, streams, limits)
    )


def _named_limits(sockets: Sequence[Socket]) -> dict[str, str]:
    """Return the names of the limits with places that other sockets may have, by socket."""
    limits = ((socket.name, socket.spec.limit) for socket in sockets)
    return {
        name: limit.name for name, limit in limits if limit and limit.name and limit.concurrency
    }


def _running_commits(
    database: Database, network: str, processors: Sequence[Processor]
) -> dict[str, str]:
    """Return the commits that workers run of the git sources whose plan could not fix one."""
    versions = {
        processor.name: [processor.generation, processor.restarts]
        for processor in processors
        if processor.spec.source.kind is SourceKind.GIT and not processor.spec.source.commit
    }
    if not versions:
        return {}

    fields = (
        WorkerRow.processor,
        WorkerRow.commit,
        WorkerRow.generation,
        WorkerRow.requested_restarts,
    )
    rows = select(database, fields, WorkerRow.network == network, WorkerRow.commit != "")
    return {
        name: commit.split()[0] for name, commit, *version in rows if versions.get(name) == version
    }


def _pids_to_end(database: Database, network: str) -> tuple[dict[str, int], dict[str, int]]:
    """Return the pids that are to be killed, and those that are to be replaced, by deployment."""
    fields = (WorkerRow.deployment, WorkerRow.doomed, WorkerRow.superseded)
    is_to_end = (WorkerRow.doomed > 0) | (WorkerRow.superseded > 0)
    rows = select(database, fields, WorkerRow.network == network, is_to_end)
    return {name: pid for name, pid, _ in rows}, {name: pid for name, _, pid in rows}


def _shares(database: Database, network: str, processors: list[str]) -> Counter[str]:
    """Return the number of deployments of each processor that may start calls."""
    rows = select(
        database,
        [DeploymentRow.processor],
        DeploymentRow.network == network,
        DeploymentRow.processor.in_(processors),
        DeploymentRow.requested_status.not_in([Desired.REMOVED, Desired.PAUSED]),
    )
    return Counter(name for (name,) in rows)
