"""One class for recording, reading, sending and joining calls."""

from __future__ import annotations

from flowctl.state.call_leases import CallLeases
from flowctl.state.calls import Calls
from flowctl.state.cancels import Cancels
from flowctl.state.confirmations import Confirmations
from flowctl.state.join_queries import JoinQueries
from flowctl.state.plug_reports import PlugReports
from flowctl.state.retried_calls import RetriedCalls
from flowctl.state.unrun_calls import UnrunCalls


class Traffic(
    RetriedCalls, UnrunCalls, Calls, Cancels, Confirmations, PlugReports, JoinQueries, CallLeases
):
    """Calls, results, outbox, claims, joins and canvases."""
