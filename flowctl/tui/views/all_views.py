"""The views of the cockpit. `VIEWS` registers them with their tabs; the first is the start view."""

from flowctl.features.alerts.views.alerts import Alerts
from flowctl.features.editor.views.library import LibraryView
from flowctl.features.graph.views.graph import Graph
from flowctl.features.graph.views.past import Past
from flowctl.features.graph.views.path import Path
from flowctl.features.monitoring.views.clusters import Clusters
from flowctl.features.monitoring.views.errors import Failures
from flowctl.features.monitoring.views.flows import Networks
from flowctl.features.monitoring.views.hosts import HostsView
from flowctl.features.monitoring.views.monitor import Monitor
from flowctl.features.monitoring.views.overview import OverviewView
from flowctl.features.monitoring.views.queues import Queues
from flowctl.features.monitoring.views.tasks import Tasks
from flowctl.features.monitoring.views.tree import Tree
from flowctl.tui.core.view_tabs import About, ViewTab, view_of
from flowctl.tui.views.approvals import Approvals
from flowctl.tui.views.calls import CallsView
from flowctl.tui.views.details import CommandOutput, Describe
from flowctl.tui.views.events import Events, History
from flowctl.tui.views.lists import Listing
from flowctl.tui.views.logs import Logs
from flowctl.tui.views.periods import Periods
from flowctl.tui.views.queued import Messages
from flowctl.tui.views.run_list import Runs
from flowctl.tui.views.source import SourceView
from flowctl.tui.views.timeline import Trace
from flowctl.tui.views.versions import Versions
from flowctl.tui.views.workers import Workers

VIEWS = (
    view_of(
        ViewTab(
            "overview", OverviewView, "Overview: problems and causes, runs, load, queues, hosts"
        )
    ),
    view_of(
        ViewTab(
            "graph", Graph, "Watch and build a flow: rates, backlogs, bottleneck", About.OPTIONAL
        )
    ),
    view_of(
        ViewTab(
            "tasks",
            Tasks,
            "Tasks: rate, failures, durations, waiting calls, share of the time",
            key="#",
        ),
        ViewTab(
            "processors", Listing, "Processors: desired and running concurrency, errors", key="^"
        ),
        ViewTab("sockets", Listing, "Sockets of processors: task, schedule, queue"),
        ViewTab("plugs", Listing, "Plugs: connections between sockets"),
        ViewTab("schedules", Listing, "Schedules: next and last call, input, state"),
    ),
    view_of(
        ViewTab("runs", Runs, "Runs: status, tags, progress, and what each waits for", key="$"),
        ViewTab("approvals", Approvals, "Calls that wait for a decision"),
    ),
    view_of(
        ViewTab(
            "errors", Failures, "Failed calls by task and exception, with their inputs", key="!"
        )
    ),
    view_of(
        ViewTab("queues", Queues, "Queues and dead letters: depth, rates, time to empty"),
        ViewTab("waits", Listing, "Who waits for what: held calls, missing values and delays"),
    ),
    view_of(
        ViewTab("hosts", HostsView, "Hosts: their resources, servers, schedulers and backups"),
        ViewTab("workers", Workers, "Worker processes: host, state, memory, calls"),
        ViewTab("deployments", Listing, "Deployments: concurrency assigned to each agent"),
        ViewTab("schedulers", Listing, "Schedulers: the leader and its standbys"),
    ),
    view_of(
        ViewTab("logs", Logs, "Logs of daemons, workers and functions on all hosts", About.OPTIONAL)
    ),
    view_of(
        ViewTab(
            "calls", CallsView, "Recent calls: status, duration and errors", About.OPTIONAL, key="9"
        )
    ),
    view_of(
        ViewTab(
            "monitor",
            Monitor,
            "Charts of an app or network, and its pinned pages",
            About.OPTIONAL,
            key="%",
        ),
        ViewTab(
            "stats",
            Monitor,
            "Charts of the metrics of one object",
            About.ALWAYS,
            own_scopes=frozenset({"object"}),
        ),
    ),
    view_of(
        ViewTab("networks", Networks, "All apps and networks: waiting messages, problems", key="~"),
        ViewTab(
            "versions",
            Versions,
            "Versions of networks: who changed what and why, compare, restore",
            About.OPTIONAL,
        ),
        ViewTab("rollouts", Listing, "Rollouts of canaries: both versions, and the verdict"),
        ViewTab("clusters", Clusters, "All clusters: connection, problems, waiting messages"),
    ),
    view_of(
        ViewTab("events", Events, "Events, newest first", About.OPTIONAL, key='"'),
        ViewTab("history", History, "Changes made by users, with command; undo and redo"),
        ViewTab("alerts", Alerts, "Active alerts; `flowctl alerts rules` lists the rules"),
        ViewTab("channels", Listing, "Channels that receive alerts"),
    ),
    view_of(
        ViewTab("tree", Tree, "Object tree: processors, sockets, plugs, workers", About.OPTIONAL),
        ViewTab("users", Tree, "Upstream sockets and plugs of an object", About.ALWAYS),
    ),
    view_of(
        ViewTab(
            "library", LibraryView, "Ready-made processors: read them, and add them to a network"
        )
    ),
    view_of(
        ViewTab(
            "trace",
            Trace,
            "One run as a timeline: what failed, what waits, and what took the time",
            About.ALWAYS,
        ),
        ViewTab("path", Path, "One run on the graph: outcomes and durations", About.ALWAYS),
    ),
    view_of(
        ViewTab("describe", Describe, "All details of one object, call or message", About.ALWAYS),
        ViewTab("yaml", Describe, "One object as YAML", About.ALWAYS),
    ),
    view_of(
        ViewTab(
            "peek", Messages, "Messages in a queue, oldest first; none is removed", About.ALWAYS
        )
    ),
    view_of(
        ViewTab("periods", Periods, "The grid of a schedule: periods and their steps", About.ALWAYS)
    ),
    view_of(ViewTab("past", Past, "Graph of a network at a past moment", About.ALWAYS)),
    view_of(
        ViewTab(
            "source",
            SourceView,
            "Commits and tags of a git source, their code, and which one runs",
            About.ALWAYS,
        )
    ),
    view_of(ViewTab("output", CommandOutput, "The output of a command", About.ALWAYS)),
)
"""All views, each as its tabs."""
VIEW_TABS = tuple(tab for view in VIEWS for tab in view)
