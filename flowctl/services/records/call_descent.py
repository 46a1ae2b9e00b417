"""Reads which calls of a run result from which, and so to which tag of the run a call belongs.

A tag belongs to a run, but one call has received the tag. If a task sends a call for each order,
one run has the tags of all orders. The call that received `order=12` belongs to that order, and so
do its descendants. `planning/descent.py` has the rules, and `planning/passed_tags.py` those
for the later steps of a pipeline.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence, Set
from itertools import batched

from msgspec import structs

from flowctl.model.calls.calls import Call
from flowctl.model.calls.joining import JOINED_BY
from flowctl.model.calls.tags import Selector, Tag
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
lazy from flowctl.planning import passed_tags, tagged_calls
lazy from flowctl.planning.descent import OF_TAGS, Descent, Wiring
lazy from flowctl.services.networks import renamed_queues

_RUNS_PER_QUERY = 500


def of_calls(control: Control, run_calls: Sequence[Call]) -> Descent:
    """Return how the calls of a run follow from each other, also those under former names."""
    values = [call.id for call in run_calls if call.status is CallStatus.JOINED]
    joined = dict(control.store.traffic.joins.links(values, JOINED_BY)) if values else {}

    names = renamed_queues.present_sockets(control, run_calls)
    networks = sorted({network for network, _ in names.values()})
    plugs = (plug for network in networks for plug in control.store.flows.plugs(network))
    generators = {plug.name: plug.spec.gather for plug in plugs if plug.spec.gather}

    present = [structs.replace(call, socket=names[call.id][1]) for call in run_calls]
    return Descent(present, Wiring(joined, generators))


def find_tagged(
    control: Control,
    traced: Sequence[Call],
    receivers: Sequence[tuple[Tag, str]],
    keyed_calls: Mapping[str, Set[str]],
) -> frozenset[str] | None:
    """Return the calls that match each term, themselves or by an ancestor.

    Returns None if that is not recorded.
    """
    traffic = control.store.traffic
    descent = of_calls(control, traced)
    recorded = {call.id for call in traced}
    by_term = []
    for term, with_key in keyed_calls.items():
        ids = [CallId(id_) for tag, id_ in receivers if tagged_calls.matches(tag, term)]
        # An earlier release recorded tags without the call that received them.
        if "" in ids:
            return None
        # A function gives its tag to the first ID of a key, which may have been used again.
        latest = traffic.keys.present(traced[0].network, ids).values() if traced else ids
        receiving = ({*ids} & {*latest}) | ({*ids, *latest} & recorded)
        by_term.append(descent.followers({*receiving, *with_key}, OF_TAGS))
    return frozenset(set.intersection(*by_term))


def inherit_tags(control: Control, replayed: Mapping[str, Call], socket: Socket) -> None:
    """Give new runs at a socket the tags of the runs whose calls they replay.

    If a run contains several orders, each with its own value of a tag, a replay gets only the tags
    of its order.
    """
    by_run = defaultdict[RunId, dict[str, Call]](dict)
    for run_id, call in replayed.items():
        by_run[call.run_id][run_id] = call
    inherited = {
        str(source): _tags_by_replay(control, source, replays) for source, replays in by_run.items()
    }
    control.store.tags.copy(inherited, socket.network, socket.name)


def _tags_by_replay(
    control: Control, source: RunId, replayed: Mapping[str, Call]
) -> dict[str, dict[Tag, str]]:
    """Return the tags of each new run with their receivers.

    A receiver is the first call of the new run, or the other call that has the tag.
    """
    received = defaultdict[str, set[Tag]](set)
    receivers = control.store.tags.receivers(source)
    for tag, call_id in receivers:
        received[call_id or source].add(tag)
    descent = Descent(())
    if received.keys() - {source}:
        run_calls = control.store.traffic.calls.run(source)
        descent = of_calls(control, run_calls)
        for tag, step in passed_tags.certain(passed_tags.passed(run_calls, receivers)):
            received[step].add(tag)

    of_others = {} if tagged_calls.has_several_values(receivers) else dict(receivers)
    inherited = {}
    for run_id, call in replayed.items():
        ancestors = descent.ancestors([call.id, source], OF_TAGS)
        inherited[run_id] = of_others | {tag: run_id for id_ in ancestors for tag in received[id_]}
    return inherited


def other_tags(control: Control, selector: Selector, selected: Sequence[Call]) -> list[str]:
    """Return the other values of a selector's tags to which some of the selected calls belong."""
    if not selector:
        return []

    by_run = defaultdict[RunId, set[str]](set)
    for call in selected:
        by_run[call.run_id].add(call.id)

    others: set[str] = set()
    receivers_by_run = control.store.tags.receivers_in(by_run)
    for run_id, ids in by_run.items():
        receivers = receivers_by_run[run_id]
        if not tagged_calls.other_tags({tag for tag, _ in receivers}, selector):
            continue

        descent = of_calls(control, control.store.traffic.calls.run(run_id))
        related = descent.followers(ids, OF_TAGS).union(descent.ancestors(ids, OF_TAGS))
        tags = {
            tag
            for tag, call_id in receivers
            if call_id in related or any(tagged_calls.matches(tag, term) for term in selector)
        }
        others.update(tagged_calls.other_tags(tags, selector))

    return sorted(others)


def with_other_work(control: Control, selector: Selector, selected: Sequence[Call]) -> set[str]:
    """Return the calls that a selector matches by their runs, but that serve other tags.

    For example, a task has sent a call for each order. For `order=12`, these are that task and the
    calls of all other orders.
    """
    by_run = tagged_calls.by_run(selected if selector else ())
    others: set[str] = set()
    pages = map(control.store.tags.receivers_in, batched(by_run, _RUNS_PER_QUERY, strict=False))
    for run_id, receivers in (pair for page in pages for pair in page.items()):
        if not (other_receivers := tagged_calls.other_receivers(receivers, selector)):
            continue

        run_calls = control.store.traffic.calls.run(RunId(run_id))
        with_steps = [*receivers, *passed_tags.certain(passed_tags.passed(run_calls, receivers))]
        tagged = find_tagged(control, run_calls, with_steps, dict.fromkeys(selector, frozenset()))
        shared = of_calls(control, run_calls).ancestors(other_receivers, OF_TAGS)
        own = (tagged or frozenset()).difference(shared)
        others.update(call.id for call in by_run[run_id] if call.id not in own)
    return others
