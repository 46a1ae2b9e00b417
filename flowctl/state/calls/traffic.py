"""One class for recording, reading, sending and joining calls."""

from __future__ import annotations

from flowctl.state.calls.call_leases import CallLeases
from flowctl.state.calls.calls import Calls
from flowctl.state.calls.cancels import Cancels
from flowctl.state.calls.confirmations import Confirmations
from flowctl.state.calls.join_queries import JoinQueries
from flowctl.state.calls.plug_reports import PlugReports
from flowctl.state.calls.retried_calls import RetriedCalls
from flowctl.state.calls.unrun_calls import UnrunCalls


class Traffic(
    RetriedCalls, UnrunCalls, Calls, Cancels, Confirmations, PlugReports, JoinQueries, CallLeases
):
    """Calls, results, outbox, claims, joins and canvases."""
