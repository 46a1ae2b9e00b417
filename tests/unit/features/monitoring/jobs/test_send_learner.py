"""The graph draws which task sends to which, learned from the calls."""

from functools import partial

import pytest
from msgspec import structs

from flowctl.features.graph.drawing import exports
from flowctl.features.graph.drawing.picture import PictureOptions, draw, text
from flowctl.features.monitoring.jobs.send_learner import REMEMBERED
from flowctl.features.monitoring.jobs.stats import Sampler
from flowctl.features.monitoring.rules.build import VertexKind, build
from flowctl.features.monitoring.rules.live import Overlay
from flowctl.features.monitoring.services import flow_graphs
from flowctl.model.states import CallStatus
from flowctl.portable.celery.entries import DELETED, Entry
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.networks import renaming
from tests.support import stores

SENT = ("parse.tick", "store.save")


@pytest.fixture
def learn(control, clock):
    """Return a function that commits calls, runs the scheduler, and returns the network."""
    stores.apply(control.store, stores.shop())
    sampler = Sampler(control, SnapshotReader(control, FlowCache(control), good_for=0))
    sampler.run(clock.now())

    def run(*outcomes):
        if outcomes:
            control.store.traffic.recorder.commit(outcomes)
        sampler.run(clock.now())
        return flow_graphs.with_sends(control, control.store.flows.topology("shop"))

    return run


parent = partial(stores.finished_commit, socket="parse.tick")
child = partial(stores.finished_commit, socket="store.save")


def test_send_is_learned_in_the_commit_of_its_sender_or_long_after(learn) -> None:
    assert learn(parent("a", stores.outgoing("b")), child("b", parent="a")).sends == (SENT,)
    late = child("c", parent="b", socket="parse.rows")
    assert learn(late).sends == (SENT, ("store.save", "parse.rows"))


def test_send_is_learned_if_its_call_ends_before_its_sender_is_recorded(learn) -> None:
    assert learn(child("b", parent="a")).sends == ()
    assert learn(parent("a")).sends == (SENT,)


def test_plugs_replays_and_steps_of_canvases_are_no_sends(learn) -> None:
    pattern = parent("p", worker="", started_at=None, status=CallStatus.WAITING)
    others = [child("b", parent="a", plug="x"), child("c", parent="a", replays="b")]
    assert learn(parent("a"), pattern, *others, child("d", parent="p")).sends == ()


def test_send_follows_a_renaming_and_ends_with_its_socket(learn, control) -> None:
    learn(parent("a"), child("b", parent="a"))
    renaming.rename_processor(control, "shop/store", "keep")
    assert learn().sends == (("parse.tick", "keep.save"),)
    stores.apply(control.store, stores.shop(processors=stores.shop().processors[:1], plugs=()))
    assert learn().sends == ()
    assert control.store.learned_sends.read() == {}


def test_send_is_forgotten_long_after_its_last_call(learn, clock) -> None:
    learn(parent("a"), child("b", parent="a"))
    clock.pass_(REMEMBERED - 1)
    learn(child("c", parent="a"))
    clock.pass_(REMEMBERED)
    assert learn().sends == (SENT,)
    clock.pass_(1)
    assert learn().sends == ()


def test_sends_differ_from_plugs_in_all_formats(learn) -> None:
    inner = ("parse.tick", "parse.tick")
    network = structs.replace(learn(), sends=(SENT, inner, ("gone.x", "store.save")))
    graph = build(network)
    assert [vertex.rows for vertex in graph.vertices] == [("tick sends itself",), ()]
    assert [edge["sends"] for edge in exports.document(graph)["edges"]] == [(), (SENT,)]
    assert '"parse" -> "store" [label="sends", style=dotted, arrowhead=open];' in exports.dot(graph)
    assert 'v0 -.-o|"sends"| v1' in exports.mermaid(graph)
    for is_live in (False, True):
        picture = "\n".join(text(draw(graph, PictureOptions(has_numbers=is_live)), Overlay()))
        assert "┈ sends ┈" in picture
    assert build(network, VertexKind.SOCKET).edges[-1].name == "parse.tick sends store.save"


def test_body_of_a_chord_follows_from_all_its_parts(learn) -> None:
    chord = "chord-" + "0" * 32

    def with_entry(outcome, entry):
        return structs.replace(outcome, entries=[entry])

    first = with_entry(parent("a"), Entry(f"{chord}/part/0", number=-1))
    last = with_entry(parent("b", socket="parse.rows"), Entry(f"{chord}/part/1", number=-1))
    joining = with_entry(parent("j", parent="b"), Entry(chord, DELETED))
    assert learn(first).sends == ()
    assert learn(last, joining).sends == ()
    assert learn(child("c", parent="j")).sends == (("parse.rows", "store.save"), SENT)
