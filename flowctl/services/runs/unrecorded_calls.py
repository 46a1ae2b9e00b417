"""The processors at which a run leaves the records, so that its end cannot be seen."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.model.calls.calls import Call
from flowctl.model.networks.flow import PlugKind, Track
from flowctl.model.networks.naming import target_place
from flowctl.services.calls.run_progress import missing_calls
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues


def unrecorded_processors(control: Control, run: Sequence[Call]) -> list[str]:
    """Return the processors without `track: all` that may have the missing outputs of these calls."""
    if missing_calls(run) <= 0:
        return []
    flows = control.store.flows
    senders = [call for call in run if call.outputs]
    places = renamed_queues.present_sockets(control, senders)
    sources = {(*places[call.id], call.failure is not None) for call in senders}
    targets = set()
    for plug in flows.plugs():
        other, _, source = plug.spec.source.rpartition("/")
        if (other or plug.network, source, plug.spec.kind is PlugKind.ERROR) in sources:
            network, socket = target_place(plug.network, plug.spec)
            targets.add((network, socket.partition(".")[0]))
    return sorted(
        processor.name
        for processor in flows.processors()
        if (processor.network, processor.name) in targets and processor.spec.track is not Track.ALL
    )
