"""Functions send by the name of a target, also after it was renamed."""

import socket
from dataclasses import replace

import pytest
from msgspec import structs

from agentd.runtime.outputs import Emitter
from agentd.runtime.values import Fault
from agentd.runtime.wire import Wire
from agentd.worker.call.builtin_processors import call_extras
from agentd.worker.call.routing import CallOutput, route_outcome
from agentd.worker.executors.executor import call_head
from flowctl.model.networks.flow import PlugSpec
from flowctl.model.networks.naming import kept_name
from tests.support.flows import NOW, item, message, outcome, plug, route

BEFORE = PlugSpec(source="parse.rows", target="report.sessions", argument="visits")
AFTER = structs.replace(BEFORE, target="summary.sessions")
RENAMED = plug("parse.rows", "summary.sessions", argument="visits", name=kept_name(BEFORE, AFTER))
OTHER = plug("parse.rows", "store.save")


@pytest.mark.parametrize(
    "name", ["report.sessions", "report", "summary.sessions", "summary", RENAMED.name]
)
def test_the_former_and_the_present_name_lead_to_the_target(name: str) -> None:
    through = route(RENAMED, OTHER)
    extras = call_extras(through.processor.spec, through.socket, through.outbound)
    through = replace(through, extras=extras)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        emitter = Emitter(Wire(ours), call_head(item(through)), {"plugs": {name: 5}}, 1000)
        emitter.finish(None, generator=False)
        assert b'"plug":"' + name.encode() in theirs.recv(1000).replace(b'": "', b'":"')
        with pytest.raises(Fault):
            Emitter(Wire(ours), call_head(item(through)), {"plugs": {"rep": 5}}, 1000).finish(
                None, generator=False
            )
    sent = route_outcome(
        through, message(), outcome(outputs=[CallOutput(b"5", plug=name)]), NOW, 0.5
    )
    assert [out.queue for out in sent.outgoing] == [RENAMED.queue]
    chosen = route_outcome(through, message(), outcome(routes=[name]), NOW, 0.5)
    assert [out.queue for out in chosen.outgoing] == [RENAMED.queue]


def test_a_name_follows_the_source_and_ends_with_the_old_target() -> None:
    kept = structs.replace(AFTER, name=kept_name(BEFORE, AFTER))
    assert kept.name == "parse.rows-report.sessions.visits"
    assert kept_name(kept, structs.replace(kept, source="read.rows")) == (
        "read.rows-report.sessions.visits"
    )
    assert kept_name(kept, structs.replace(kept, target=BEFORE.target)) == ""
    named = structs.replace(BEFORE, name="fee")
    assert kept_name(named, structs.replace(named, target="summary.sessions")) == "fee"


def test_a_name_with_a_former_source_leads_to_the_former_target() -> None:
    """Plugs that are joined by their name keep the former source in it."""
    joined = structs.replace(BEFORE, argument="")
    for change in ({"target": "summary.sessions"}, {"source": "read.rows"}):
        after = structs.replace(joined, **change)
        joined = structs.replace(after, name=kept_name(joined, after, is_argument=True))
    assert joined.name == "parse.rows-report.sessions"
    through = route(plug(joined.source, joined.target, name=joined.name))
    sent = route_outcome(
        through, message(), outcome(outputs=[CallOutput(b"5", plug="report")]), NOW, 0.5
    )
    assert len(sent.outgoing) == 1
