"""Reads which calls of a run result from which, and gives a replay the tags of its own ancestors."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec import structs

from flowctl.model.calls.calls import Call
from flowctl.model.calls.joining import JOINED_BY
from flowctl.model.calls.tags import Tag
from flowctl.model.ids import RunId
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.planning import tagged_calls
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues


def links(control: Control, found: Sequence[Call]) -> list[tagged_calls.Link]:
    """Return the `tagged_calls.descent` of the calls of a run."""
    values = [call.id for call in found if call.status is CallStatus.JOINED]
    joined = dict(control.store.traffic.joins.links(values, JOINED_BY)) if values else {}
    return tagged_calls.descent(found, joined, _gathering_calls(control, found))


def _gathering_calls(control: Control, found: Sequence[Call]) -> dict[str, str]:
    """Return the `tagged_calls.gathering_calls`, also among calls that are recorded under former names."""
    names = renamed_queues.present_sockets(control, found)
    networks = sorted({network for network, _ in names.values()})
    plugs = (plug for network in networks for plug in control.store.flows.plugs(network))
    generators = {plug.name: plug.spec.gather for plug in plugs if plug.spec.gather}
    present = [structs.replace(call, socket=names[call.id][1]) for call in found]
    return tagged_calls.gathering_calls(present, generators)


def inherit_tags(control: Control, replayed: Mapping[str, Call], socket: Socket) -> None:
    """Give new runs at a socket the tags of the calls that they replay.

    If a run contains several orders, each with its own value of a tag, a replay gets only the value of its order.
    """
    by_run = defaultdict[str, dict[str, Call]](dict)
    for run_id, call in replayed.items():
        by_run[call.run_id][run_id] = call
    inherited = {source: _tags_by_replay(control, source, some) for source, some in by_run.items()}
    control.store.tags.copy(inherited, socket.network, socket.name)


def _tags_by_replay(
    control: Control, source: str, replayed: Mapping[str, Call]
) -> dict[str, set[Tag]]:
    receivers = control.store.tags.receivers(source)
    divided = tagged_calls.tags_of_several(receivers)
    common = {tag for tag, call_id in receivers if tag.name not in divided or not call_id}
    if not divided:
        return dict.fromkeys(replayed, common)
    received = defaultdict[str, set[Tag]](set)
    for tag, call_id in receivers:
        received[call_id].add(tag)
    earlier = tagged_calls.earlier_calls(
        links(control, control.store.traffic.calls.run(RunId(source)))
    )
    inherited = {}
    for run_id, call in replayed.items():
        ancestors = tagged_calls.reachable([call.id], earlier)
        inherited[run_id] = common.union(*(received[id_] for id_ in ancestors))
    return inherited
