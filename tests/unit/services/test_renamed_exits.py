"""A call of a network that is used as a processor gets its result, although the network is renamed meanwhile."""

import pytest
from msgspec import structs

from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.embedding import EntrySocket
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec
from flowctl.recipe.load.nodes import no_source
from flowctl.services.control import Control
from flowctl.services.networks import embedded, renaming, sockets, undo
from tests.support.stores import apply, finished_commit, processor

TAX = NetworkSpec(
    name="tax",
    processors=(processor("rate", "find"), processor("sum", "add")),
    plugs=(PlugSpec(source="rate.find", target="sum.add"),),
)
VAT = ProcessorSpec(name="vat", source=no_source("vat"), network="tax", concurrency=0)


@pytest.mark.parametrize("is_undone", [False, True])
def test_a_result_under_a_new_name_is_found(control: Control, is_undone: bool) -> None:
    me = control.for_user("cli", "flowctl test")
    for spec in (TAX, NetworkSpec(name="kiosk", processors=(VAT,))):
        apply(me.store, spec)
    socket = sockets.find(me, "kiosk/vat.find")
    assert isinstance(socket, EntrySocket)
    renaming.rename_processor(me, "tax/sum", "total")
    if is_undone:
        undo.undo(me)
    for name, place in (
        ("one", "vat-rate.find"),
        ("two", f"vat-{'sum' if is_undone else 'total'}.add"),
    ):
        done = finished_commit(
            name, socket=place, network="kiosk", run_id=RunId("one"), result=b"7"
        )
        done.call = structs.replace(done.call, outputs=int(name == "one"))
        me.store.traffic.recorder.commit([done])
    answer = embedded.outcome(me, socket, [CallId("one")])
    assert answer
    assert (answer.id, answer.result.body) == ("two", b"7")


@pytest.mark.parametrize("exit_name", ["vat-sum.add", "duty-sum.add"])
def test_the_result_of_a_call_from_before_the_renaming_is_found(
    control: Control, exit_name: str
) -> None:
    me = control.for_user("cli", "flowctl test")
    for spec in (TAX, NetworkSpec(name="kiosk", processors=(VAT,))):
        apply(me.store, spec)
    first = finished_commit("one", socket="vat-rate.find", network="kiosk", run_id=RunId("one"))
    last = finished_commit(
        "two", socket=exit_name, network="kiosk", run_id=RunId("one"), result=b"7"
    )
    me.store.traffic.recorder.commit([first, last])
    renaming.rename_processor(me, "kiosk/vat", "duty")
    renaming.rename_network(me, "kiosk", "stall")
    socket = embedded.find_entry_socket(me, first.call)
    assert socket
    answer = embedded.outcome(me, socket, [CallId("one")])
    assert answer
    assert (answer.id, answer.result.body) == ("two", b"7")
