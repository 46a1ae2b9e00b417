"""Finds the failures that an error plug has passed on, and warns of a retry behind them.

The target of such a plug may have cleaned up. A retry then continues a run whose earlier steps are
undone. The failure of a step goes over the plugs of the outermost task or canvas around it.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import Denied
from flowctl.model.calls.calls import Call
from flowctl.model.networks.flow import Plug, PlugKind
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.repairs import earlier_replays, overlapping_retries


def handlers(control: Control, calls: Sequence[Call]) -> list[tuple[Call, Plug]]:
    """Return the error plugs that these failures have gone over, each with the call that sent one.

    A plug of another network only reports a failure, so it does not count.
    """
    failed = [call for call in calls if call.status is CallStatus.FAILED]
    if not (failed and (plugs := _error_plugs(control))):
        return []
    ids = [call.id for call in failed]
    carriers = control.store.traffic.retries.find_reports(ids, ids).keys() - set(ids)
    failed += control.store.traffic.calls.ended_calls(sorted(carriers))
    senders = [call for call in failed if _may_have_used_plugs(call)]
    sockets_by_call = renamed_queues.present_sockets(control, senders)
    return [
        (call, plug)
        for call in senders
        for plug in plugs.get(sockets_by_call[call.id], ())
        if call.finished_at and plug.created_at <= call.finished_at
    ]


def _may_have_used_plugs(call: Call) -> bool:
    return call.status is CallStatus.FAILED and call.outputs > 0 and not call.canvas


def _error_plugs(control: Control) -> dict[tuple[str, str], list[Plug]]:
    """Return the error plugs by their network and source."""
    by_source = defaultdict[tuple[str, str], list[Plug]](list)
    for plug in control.store.flows.plugs():
        if plug.spec.kind is PlugKind.ERROR:
            by_source[plug.network, plug.spec.source].append(plug)
    return by_source


def retry_warning(control: Control, calls: Sequence[Call]) -> str:
    """Return the warning before a retry of these calls.

    It is empty if none was handled or replayed, and no runs of a schedule would overlap.
    """
    replayed = earlier_replays.of_calls(control, calls)
    others = [call for call in calls if call.id not in replayed]
    warnings = (
        earlier_replays.warning(control, calls, replayed),
        _plug_warning(control, others),
        overlapping_retries.warning(control, calls),
    )
    return "; ".join(filter(None, warnings))


def _plug_warning(control: Control, calls: Sequence[Call]) -> str:
    handled: list[tuple[Call, Plug]] = []
    with suppress(Denied):  # an account may be allowed to retry, but not to read canvases
        handled = handlers(control, calls)
    if not handled:
        return ""
    runs = sorted({call.run_id for call, _ in handled})
    sources = first_of(sorted({plug.spec.source for _, plug in handled}))
    targets = first_of(sorted({plug.spec.target for _, plug in handled}))
    subject = f"run {runs[0][:12]}" if len(runs) == 1 else plural(len(runs), "run")
    return (
        f"an error plug has already passed the failure of {sources} to {targets}, in {subject}; "
        "a retry does not repeat the earlier steps, even if that has undone them; "
        f"to start from the beginning: flowctl replay {runs[0] if len(runs) == 1 else 'RUN'}"
    )
