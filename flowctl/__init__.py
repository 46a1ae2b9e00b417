"""flowctl: run Python functions as distributed data flows and operate them from a terminal.

The public names are imported on first use, so `import flowctl` is fast.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from flowctl.authoring import Route
    from flowctl.client import Flow, LocalFlow, funnel, parallel, pipeline, segment
    from flowctl.errors import CallFailed, FlowError, TimedOut
    from flowctl.portable.formats.failure_values import Failure
    from flowctl.portable.formats.file_copies import FileCopy
    from flowctl.portable.tasks.app import App, Context, Task
    from flowctl.portable.tasks.approvals import Approved
    from flowctl.portable.tasks.attempts import Fail, Retry
    from flowctl.portable.tasks.compositions import Composition
    from flowctl.portable.tasks.handles import Handle
    from flowctl.portable.tasks.pending_approvals import PendingApproval
    from flowctl.portable.tasks.run_summaries import RunSummary
    from flowctl.portable.tasks.runs import DeletedCalls, Run
    from flowctl.portable.tasks.schedules import ScheduleSummary
    from flowctl.portable.tasks.sending import Dispatcher

__version__ = "0.9.0"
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

_PLACES = {
    "App": "flowctl.portable.tasks.app",
    "Approved": "flowctl.portable.tasks.approvals",
    "CallFailed": "flowctl.errors",
    "Composition": "flowctl.portable.tasks.compositions",
    "Context": "flowctl.portable.tasks.app",
    "DeletedCalls": "flowctl.portable.tasks.runs",
    "Fail": "flowctl.portable.tasks.attempts",
    "Failure": "flowctl.portable.formats.failure_values",
    "FileCopy": "flowctl.portable.formats.file_copies",
    "Flow": "flowctl.client",
    "FlowError": "flowctl.errors",
    "Handle": "flowctl.portable.tasks.handles",
    "LocalFlow": "flowctl.client",
    "PendingApproval": "flowctl.portable.tasks.pending_approvals",
    "Retry": "flowctl.portable.tasks.attempts",
    "Route": "flowctl.authoring",
    "Run": "flowctl.portable.tasks.runs",
    "RunSummary": "flowctl.portable.tasks.run_summaries",
    "ScheduleSummary": "flowctl.portable.tasks.schedules",
    "Task": "flowctl.portable.tasks.app",
    "TimedOut": "flowctl.errors",
    "funnel": "flowctl.client",
    "parallel": "flowctl.client",
    "pipeline": "flowctl.client",
    "segment": "flowctl.client",
}
"""The module of each public name."""


def __getattr__(name: str) -> object:
    if name not in _PLACES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module

    value = getattr(import_module(_PLACES[name]), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


def _load_cluster_dispatcher() -> Dispatcher:
    from flowctl.client.tasks import CLUSTER

    return CLUSTER


# In an executor, `agentd/runtime/authoring.py` supplies the `portable` of the executor's release.
# It corrects `_PLACES` during this import, which must therefore come last.
from flowctl import portable  # noqa: E402

# An assignment, not a call: in an executor, `portable` may be that of an older release.
portable.load_cluster_dispatcher = _load_cluster_dispatcher
if not portable.__path__[0].startswith(__path__[0]):
    from flowctl.base import added_modules

    added_modules.install()
