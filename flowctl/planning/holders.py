"""Who uses the agents that a processor without room could run on, in one clause."""

from collections import Counter, defaultdict
from functools import cached_property

from flowctl.base.text.formatting import first_of
from flowctl.model.addresses import address_of
from flowctl.model.cluster.placement import Fleet
from flowctl.model.networks.flow import Processor, ProcessorSpec
from flowctl.planning.free_capacity import Constraint, FreeCapacity, constraint_of

_NAMED = 3
"""The networks or processors that a clause names."""
_SUBJECTS = {"": "slots are held by", "memory": "memory is reserved by", "gpu": "GPUs are held by"}


class Holders:
    """The executors on each agent, in one snapshot."""

    def __init__(self, fleet: Fleet, capacity: FreeCapacity) -> None:
        self._fleet = fleet
        self._capacity = capacity
        self._networks: dict[tuple[Constraint, str], dict[str, Counter[str]]] = {}
        self._clauses: dict[tuple[Constraint, str, str], str] = {}

    def describe(self, processor: Processor) -> str:
        """Return who has the most executors there; empty if there are none.

        Other networks are named as a whole, because the user may have no right to see their
        processors. If a slot is free, only the executors that reserve what is lacking count.
        """
        spec = processor.spec
        reserves = self._lacking_resource(spec)
        key = constraint_of(spec), reserves
        if key not in self._networks:
            self._networks[key] = self._count(spec, reserves)

        networks = self._networks[key]
        own = processor.network if processor.network in networks else ""
        if (*key, own) not in self._clauses:
            names = _names(networks, own)
            subject = _SUBJECTS[reserves]
            self._clauses[*key, own] = f"{subject} {first_of(names, _NAMED)}" if names else ""

        return self._clauses[*key, own]

    def _lacking_resource(self, spec: ProcessorSpec) -> str:
        """Return the field of `resources` that is in the way; empty if slots are."""
        largest = self._capacity.largest(spec) if spec.resources else None
        if largest is None:
            return ""

        return "gpu" if spec.resources.gpu > largest.gpus[0] else "memory"

    def _count(self, spec: ProcessorSpec, reserves: str) -> dict[str, Counter[str]]:
        """Return the executors on the suitable agents by processor, the largest network first."""
        networks: dict[str, Counter[str]] = defaultdict(Counter)
        for agent in self._capacity.candidates(spec):
            for processor, executors in self._by_agent[agent.name]:
                if not reserves or getattr(processor.spec.resources, reserves):
                    networks[processor.network][processor.name] += executors

        return dict(sorted(networks.items(), key=lambda item: (-item[1].total(), item[0])))

    @cached_property
    def _by_agent(self) -> dict[str, list[tuple[Processor, int]]]:
        processors = {(one.network, one.name): one for one in self._fleet.processors}

        by_agent: dict[str, list[tuple[Processor, int]]] = defaultdict(list)
        for deployment in self._fleet.deployments:
            if processor := processors.get((deployment.network, deployment.processor)):
                executors = processor.spec.executors_for(deployment.concurrency)
                by_agent[deployment.agent].append((processor, executors))

        return by_agent


def _names(networks: dict[str, Counter[str]], own: str) -> list[str]:
    """Return the holders with their executors; those beyond `_NAMED` are only placeholders."""
    names: list[str] = []
    for network, processors in networks.items():
        if len(names) >= _NAMED:
            names.append(network)
        elif network == own:
            names += (f"{address_of(own, name)} ({n})" for name, n in processors.most_common())
        else:
            names.append(f"{network} ({processors.total()})")

    return names
