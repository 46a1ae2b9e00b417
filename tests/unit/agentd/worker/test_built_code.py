"""Executors keep the code that is built until the agent has built the next."""

from msgspec import structs

from agentd.worker.executors.executor_setup import with_built_code
from flowctl.model.networks.flow import Source, SourceKind
from tests.support.agent_transcript import make_assignment


def at_commit(commit, generation):
    assignment = make_assignment()
    source = Source(kind=SourceKind.GIT, url="file:///shop", commit=commit, module="shop")
    spec = structs.replace(assignment.processor.spec, source=source)
    processor = structs.replace(assignment.processor, spec=spec, generation=generation)
    return structs.replace(assignment, processor=processor)


def test_executors_keep_their_checkout_and_its_functions_but_follow_the_scale():
    running = at_commit("a", 1)
    deployment = structs.replace(running.deployment, concurrency=7)
    desired = structs.replace(at_commit("b", 2), sockets=(), deployment=deployment)
    assert with_built_code(running, desired) == structs.replace(running, deployment=deployment)


def test_a_change_within_one_checkout_applies_at_once():
    desired = structs.replace(at_commit("a", 2), sockets=())
    assert with_built_code(at_commit("a", 1), desired) == desired
