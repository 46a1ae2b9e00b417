"""flowctl: run Python functions as distributed data flows and operate them from a terminal.

The public names are imported on first use, so `import flowctl` is fast.
"""

from flowctl import portable
lazy from flowctl.authoring import Route
lazy from flowctl.client import Flow, LocalFlow, funnel, parallel, pipeline, segment
lazy from flowctl.client.tasks import CLUSTER as _CLUSTER
lazy from flowctl.errors import CallFailed, FlowError, TimedOut
lazy from flowctl.portable.formats.failure_values import Failure
lazy from flowctl.portable.formats.file_copies import FileCopy
lazy from flowctl.portable.tasks.app import App, Context, Task
lazy from flowctl.portable.tasks.approvals import Approved
lazy from flowctl.portable.tasks.attempts import Fail, Retry
lazy from flowctl.portable.tasks.compositions import Composition
lazy from flowctl.portable.tasks.handles import Handle
lazy from flowctl.portable.tasks.pending_approvals import PendingApproval
lazy from flowctl.portable.tasks.run_summaries import RunSummary
lazy from flowctl.portable.tasks.runs import DeletedCalls, Run
lazy from flowctl.portable.tasks.schedules import ScheduleSummary
lazy from flowctl.portable.tasks.sending import Dispatcher

__version__ = "0.10.0"
__all__ = [
    "App",
    "Approved",
    "CallFailed",
    "Composition",
    "Context",
    "DeletedCalls",
    "Fail",
    "Failure",
    "FileCopy",
    "Flow",
    "FlowError",
    "Handle",
    "LocalFlow",
    "PendingApproval",
    "Retry",
    "Route",
    "Run",
    "RunSummary",
    "ScheduleSummary",
    "Task",
    "TimedOut",
    "__version__",
    "funnel",
    "parallel",
    "pipeline",
    "segment",
]


def _load_cluster_dispatcher() -> Dispatcher:
    return _CLUSTER


# In an executor, `agentd/runtime/authoring.py` supplies the `portable` of the executor's release.
portable.load_cluster_dispatcher = _load_cluster_dispatcher
