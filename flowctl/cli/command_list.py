"""Every command with its module, and the commands of daily use."""

from flowctl.cli.frame.lazy import LazyCommand


def _path(module: str) -> str:
    """Return the full name of a module of `cli/commands`, or of one that begins with `features`."""
    package = "flowctl" if module.startswith("features.") else "flowctl.cli.commands"
    return f"{package}.{module}"


def _section(title: str, *rows: tuple[str, str, str]) -> dict[str, LazyCommand]:
    return {
        name: LazyCommand(_path(module), text, title, hidden=not title)
        for name, module, text in rows
    }


COMMANDS = {
    **_section(
        "Develop",
        ("demo", "ui:demo_app", "Explore a running example in the cockpit."),
        ("init", "init", "Write a small project, or add tasks to an existing one."),
        ("dev", "ui:dev_app", "Run a project privately and apply each saved change."),
        ("try", "trial", "Try one input on this machine and show what each call did."),
        ("run", "run", "Run a whole job on this machine, print its results and stop."),
        (
            "library",
            "features.editor.commands.library",
            "Save processors and insert them into networks.",
        ),
        ("explain", "explain", "Explain recipe keys, exit codes and object kinds."),
        ("import", "import_recipe", "Convert a file of PYFI, the predecessor of flowctl."),
    ),
    **_section(
        "Deploy",
        ("up", "cluster:up_app", "Start a scheduler and agents on this machine."),
        ("down", "cluster:down_app", "Stop the daemons started by `flowctl up`."),
        ("plan", "recipe:plan_app", "Show what applying an app or a recipe would change."),
        ("apply", "recipe:apply_app", "Deploy an app or recipes."),
        ("rollout", "rollout", "Show, promote or abort the canary of an app."),
        ("versions", "versions:versions_app", "List the versions of an app or processor."),
        ("restore", "versions:restore_app", "Make an earlier version current again."),
        ("diff", "recipe:diff_app", "Compare two versions of an app."),
        ("export", "recipe:export_app", "Print an applied app as a recipe."),
    ),
    **_section(
        "Inspect",
        ("ui", "ui", "Open the cockpit, the full-screen interface."),
        (
            "status",
            "features.monitoring.commands.health:status_app",
            "Show an overview of the cluster and its problems.",
        ),
        ("ls", "show:ls_app", "List apps, tasks, runs, calls or other objects."),
        ("show", "show:show_app", "Show the details of objects."),
        (
            "why",
            "features.monitoring.commands.health:why_app",
            "Explain the state of a task.",
        ),
        ("logs", "logs", "Show logs of daemons, workers and calls."),
        ("trace", "traces", "Show the calls of a run as a tree, with timings."),
        ("periods", "periods", "Show the periods of a scheduled task as a grid."),
        ("find", "find", "Find runs by a tag or key, and show where they are."),
        (
            "top",
            "features.monitoring.commands.top",
            "Show resource usage of hosts, processors, queues and tasks.",
        ),
        ("graph", "features.graph.commands.graph", "Draw an app as a graph."),
        (
            "tree",
            "features.monitoring.commands.tree",
            "Show apps, processors and workers as a tree.",
        ),
        (
            "alerts",
            "features.alerts.commands.alerts",
            "List active alerts, and manage their rules and channels.",
        ),
        ("events", "events:events_app", "Show recent events, or follow new ones."),
        ("history", "history:history_app", "Show who changed what, and when."),
    ),
    **_section(
        "Calls and messages",
        ("send", "calls:send_app", "Send an input to a task without waiting for the result."),
        ("call", "calls:call_app", "Call a task and print its result."),
        ("result", "calls:result_app", "Print the result of a call."),
        ("errors", "repeats", "List failed calls and retry them."),
        ("replay", "repeats:replay_app", "Run calls again as new runs, also successful ones."),
        ("cancel", "cancel", "Cancel calls or whole runs."),
        ("approve", "approvals:approve_app", "Approve calls that wait for a decision."),
        ("reject", "approvals:reject_app", "Reject calls that wait for a decision."),
        ("queue", "queues", "Inspect queues and manage their messages."),
        ("data", "gates_and_data:data_app", "Send the values of data processors."),
        ("wait", "wait", "Wait for a condition on an object."),
    ),
    **_section(
        "Change",
        ("scale", "lifecycle:scale_app", "Set the concurrency of processors."),
        ("pause", "lifecycle:pause_app", "Pause tasks, processors or apps."),
        ("resume", "lifecycle:resume_app", "Resume paused tasks, processors or apps."),
        ("start", "lifecycle:start_app", "Start apps or processors."),
        (
            "stop",
            "lifecycle:stop_app",
            "Stop apps or processors; messages stay queued.",
        ),
        ("restart", "lifecycle:restart_app", "Restart the workers of apps or processors."),
        ("kill", "lifecycle:kill_app", "Kill workers; their agents start replacements."),
        ("add", "add", "Add a network, or a processor, socket, plug or deployment to it."),
        ("edit", "features.editor.commands.edit", "Edit a live object in $EDITOR."),
        ("copy", "features.editor.commands.copies", "Copy a processor or an app."),
        ("rename", "rename", "Rename a processor or an app."),
        ("delete", "delete", "Delete objects."),
        ("undo", "history:undo_app", "Undo the latest change."),
        ("redo", "history:redo_app", "Redo the latest undone change."),
        ("gate", "gates_and_data:gate_app", "Hold or release messages at gates."),
        ("schedule", "schedules", "Manage the schedules of tasks."),
        ("task", "task", "Show and override the code of tasks."),
        ("lock", "locks:lock_app", "Lock processors or apps against changes by others."),
        ("unlock", "locks:unlock_app", "Unlock processors or apps."),
    ),
    **_section(
        "Administration",
        ("doctor", "features.monitoring.commands.health:doctor_app", "Check this installation."),
        (
            "report",
            "features.reports.commands.incident",
            "Write an incident report for a colleague or maintainer.",
        ),
        (
            "backup",
            "features.backup.commands.backup",
            "Back up the database and the messages in queues.",
        ),
        (
            "recover",
            "features.backup.commands.backup:recover_app",
            "Restore a cluster from a backup.",
        ),
        ("gc", "retention", "Remove expired records."),
        ("db", "db", "Create, migrate, check, dump or drop the database."),
        ("config", "config", "Show the settings and paths, with their sources."),
        ("context", "contexts", "Manage contexts, which name clusters."),
        (
            "host",
            "features.hosts.commands.host",
            "Install and upgrade flowctl on other hosts over SSH.",
        ),
        ("agent", "agents", "Drain, resume, stop or remove agents."),
        ("service", "features.hosts.commands.service", "Manage the daemons as systemd services."),
        ("serve", "serve", "Serve the HTTP API."),
        ("secret", "secret", "Manage the secrets that functions receive."),
        ("store", "store", "Choose where large values are stored."),
        ("token", "tokens", "Manage the tokens of the HTTP API."),
        ("user", "users", "Manage the accounts of people and daemons."),
        ("whoami", "users:whoami_app", "Show your account, its rights and the context."),
        ("completion", "help:completion_app", "Print a shell completion script."),
        ("help", "help", "Show the help of a command, or list all commands."),
    ),
    **_section(
        "Other forms of these commands",
        ("get", "show:get_app", "List objects as `ls` does, or show one."),
        ("describe", "show:show_app", "Show the details of objects, as `show` does."),
        ("listen", "events:listen_app", "Stream events, as `events -f` does, by channel."),
        ("update", "update", "Change an object with options instead of `edit`."),
        ("info", "config:info_app", "Show the paths and addresses, as `config view` does."),
        ("version", "config:version_app", "Print the version, as `--version` does."),
    ),
    **_section(
        "",
        (
            "resident",
            "features.hosts.commands.resident",
            "Run the internal commands of `flowctl host`.",
        ),
    ),
}
"""The commands as `flowctl help --all` lists them; those without a section are internal."""

DAILY = (
    {
        "Develop": {
            "demo": "Explore a running example",
            "init": "Start or extend a project",
            "dev": "Run an app, apply each save",
            "try": "Try one input, step by step",
            "run": "Run a whole job locally",
        },
        "Deploy": {
            "up": "Start the daemons here",
            "down": "Stop them",
            "plan": "Show what apply would do",
            "apply": "Put an app live",
            "versions": "List earlier versions",
            "restore": "Return to a version",
            "undo": "Undo the latest change",
            "scale": "Set the concurrency",
            "pause": "Pause a task or an app",
            "resume": "Resume it",
        },
    },
    {
        "Inspect": {
            "ui": "Open the cockpit",
            "status": "Show health and problems",
            "top": "Show load and resources",
            "ls": "List apps, tasks, runs, ...",
            "show": "Show details of one of them",
            "why": "Explain why a task is stuck",
            "logs": "Show logs",
        },
        "Runs": {
            "send": "Start a run of a task",
            "call": "Send and print the result",
            "find": "Find runs by a tag or key",
            "trace": "Show the calls of a run",
            "errors": "List and retry failed calls",
            "approve": "Approve a waiting call",
            "reject": "Reject it",
            "cancel": "Cancel a call or a run",
        },
    },
)
"""The two columns of `flowctl --help`, which fits into 80x24."""
