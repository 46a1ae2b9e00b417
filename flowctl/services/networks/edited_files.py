"""Code files that were edited after executors loaded them, and copies that tasks wrote into.

Agents report both.

The folder of a `path` source is on the hosts of the agents, and can differ between them.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.errors import Denied
from flowctl.model.cluster.fleet import WrittenCopy
from flowctl.model.cluster.requests import CodeQuery, RequestKind
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.states import AgentStatus
from flowctl.recipe.changes.diff import Changes, with_edited
from flowctl.services.control import Control
from flowctl.services.daemon_requests import OpenRequest, from_agents
lazy from flowctl.planning import written_copies
lazy from flowctl.services.networks.plans import Plan
lazy from flowctl.services.sources.planned_code import Origin

ANSWER_TIMEOUT = 5.0
"""Seconds to wait for the answers of agents."""


class Code(Struct, frozen=True, kw_only=True):
    """The code of a processor on one host."""

    processor: str
    edited: tuple[str, ...] = ()
    """Paths of the files that changed after executors loaded them."""
    digest: str = ""
    """Equal if the files are equal."""


class AgentResponse(Struct, frozen=True, kw_only=True):
    """The answer of one agent."""

    agent: str
    codes: list[Code] = []
    copies: tuple[WrittenCopy, ...] | None = None
    """None unless it has searched them."""


class Edited(Struct, frozen=True, kw_only=True):
    """The answers of all agents."""

    files: dict[str, tuple[str, ...]] = {}
    """Paths of the files that changed after executors loaded them, by processor."""
    differing: dict[str, tuple[str, ...]] = {}
    """Agents whose hosts have different files, by processor."""
    silent: tuple[str, ...] = ()
    """Agents that did not answer in time."""

    def warnings(self) -> Iterator[str]:
        """Yield warnings about differing files and missing answers."""
        for processor, agents in self.differing.items():
            yield f"the code files of {processor} differ between the hosts of {first_of(agents)}"
        if self.silent:
            yield f"{first_of(self.silent)} did not report whether code files were edited"


def find_edited(control: Control, network: str, processors: Iterable[ProcessorSpec]) -> Edited:
    """Return which code files of these processors changed after executors loaded them."""
    names = {processor.name for processor in processors if processor.source.is_in_place}
    agents = _serving_agents(control, network, names) if names else set()
    if not agents:
        return Edited()
    answers = _request(control, CodeQuery(network), agents)
    silent = agents - {answer.agent for answer in answers}
    return _summarize(answers, names, silent)


def written_copy_warnings(control: Control, changes: Changes) -> Iterator[str]:
    """Yield the copies of a network's code into which tasks have written.

    Hosts search those that the changes leave behind now; for the others, their last report counts.
    """
    network = changes.network
    left = set(_leaving_their_copy(changes))
    copies = {agent.name: agent.resources.written_copies for agent in control.store.fleet.agents()}
    if left and (agents := _serving_agents(control, network, left)):
        with suppress(Denied):
            answers = _request(control, CodeQuery(network, with_copies=True), agents)
            copies |= {
                answer.agent: answer.copies for answer in answers if answer.copies is not None
            }
    for agent, written in sorted(copies.items()):
        of_network = [copy for copy in written if copy.network == network]
        yield from (finding.sentence for finding in written_copies.of_agent(agent, of_network))


def _leaving_their_copy(changes: Changes) -> Iterator[str]:
    for change in changes.of("processor"):
        before = change.before
        after = change.after.source if isinstance(change.after, ProcessorSpec) else None
        if (
            isinstance(before, ProcessorSpec)
            and before.source.has_checkout
            and after != before.source
        ):
            yield before.name


def _request(control: Control, query: CodeQuery, agents: set[str]) -> list[AgentResponse]:
    kind = RequestKind.EDITED_CODE
    request = OpenRequest(
        control.store, control.clock, kind, query, AgentResponse, lifetime=2 * ANSWER_TIMEOUT
    )
    return from_agents(request, agents, ANSWER_TIMEOUT)


def _serving_agents(control: Control, network: str, names: set[str]) -> set[str]:
    """Return the running agents that have workers of these processors."""
    workers = [
        worker for worker in control.store.fleet.workers(network) if worker.processor in names
    ]
    agents = control.store.fleet.agents() if workers else []
    running = {agent.name for agent in agents if agent.status is AgentStatus.RUNNING}
    return running & {worker.agent for worker in workers}


def _summarize(answers: Iterable[AgentResponse], names: set[str], silent: set[str]) -> Edited:
    files: dict[str, set[str]] = defaultdict(set)
    digests: dict[str, dict[str, str]] = defaultdict(dict)
    for answer in answers:
        for code in answer.codes:
            files[code.processor].update(code.edited)
            digests[code.processor][answer.agent] = code.digest

    return Edited(
        files={name: tuple(sorted(files[name])) for name in sorted(names) if files[name]},
        differing={
            name: tuple(sorted(digests[name]))
            for name in sorted(names)
            if len(set(digests[name].values())) > 1
        },
        silent=tuple(sorted(silent)),
    )


def review(control: Control, planned: Plan) -> Plan:
    """Add to the plan of a recipe the running code that differs from that recipe."""
    if planned.revision is None or planned.origin is Origin.EDIT:
        return planned

    spec = planned.recipe.spec
    edited = find_edited(control, spec.name, spec.processors)
    return replace(
        planned,
        changes=with_edited(planned.changes, spec, edited.files),
        warnings=(
            *written_copy_warnings(control, planned.changes),
            *planned.warnings,
            *edited.warnings(),
            *_overridden_sockets(control, spec),
        ),
    )


def _overridden_sockets(control: Control, spec: NetworkSpec) -> Iterator[str]:
    names = {processor.name for processor in spec.processors}
    for socket in control.store.flows.sockets(spec.name):
        if socket.task and socket.task.code and socket.processor in names:
            yield f"{socket.name} runs code that overrides its function, not that of the recipe"
