"""The grammar of recipes as tables of keys with their types, defaults and descriptions.

The parser uses these tables, and `describe` converts them to a JSON Schema for editors and
`flowctl explain`. Rules across keys (plugs to unknown sockets, cycles) are in `check`.

`keys` derives the keys of a struct of the model, in the order of its fields. The assignments that
unpack its result depend on that order.
"""

from dataclasses import replace

from flowctl.model.calls.canvas import CanvasKeys
from flowctl.model.networks.flow import (
    AgentSpec,
    DeploymentSpec,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
)
from flowctl.model.networks.pages import Pin
from flowctl.model.networks.schedule import Schedule
from flowctl.recipe.syntax import scalars
from flowctl.recipe.syntax.kinds import (
    Anything,
    Forms,
    Json,
    Key,
    ListOf,
    MapOf,
    RecordKind,
    Variants,
)
from flowctl.recipe.syntax.struct_keys import keys
lazy from flowctl.recipe.syntax import kinds

_MODULE = Key(
    "module",
    scalars.MODULE,
    "Module with the functions, or a class as module:Class.",
    required=True,
)
_MODULE_OR_APPLICATION = (
    replace(_MODULE, required=False),
    Key(
        "celery",
        Forms(scalars.CELERY, ListOf(scalars.CELERY)),
        "Instead of module: a Celery application as for `celery -A`, or the command lines of its "
        "workers. apply finds its queues and tasks.",
    ),
    Key(
        "django",
        scalars.APPLICATION,
        "Settings module of a Django project, instead of module: apply finds its django.tasks.",
    ),
)
CODE_KEYS = tuple(key.name for key in _MODULE_OR_APPLICATION)


_PACKAGES = (
    Key(
        "dependencies",
        scalars.DEPENDENCIES,
        "File that lists the packages to install, or none. auto: the first of uv.lock, "
        "poetry.lock, "
        "pylock.toml, pyproject.toml, requirements.txt and setup.py.",
        default="auto; for git without extras and groups, none",
    ),
    Key(
        "extras", ListOf(scalars.PACKAGE_PART), "Optional dependencies of the code to install too."
    ),
    Key(
        "groups",
        ListOf(scalars.PACKAGE_PART),
        "Dependency groups to install too.",
        default="none, not even dev",
    ),
)
_ENV_FILE = RecordKind(
    "a file of environment variables",
    (
        Key("path", scalars.FILE, "File in dotenv syntax, relative to the recipe."),
        Key(
            "shell",
            ListOf(scalars.VARIABLE),
            "Instead of path: variables to take from the shell that applies the recipe.",
        ),
        Key(
            "secret",
            scalars.NAMED,
            "Secret that stores its values.",
            default="derived from the path",
        ),
    ),
    either=("path", "shell"),
)
ENV_FILE_LIST = Forms(scalars.ENV_FILES, ListOf(Forms(scalars.ENV_FILE, _ENV_FILE)))
_ENV_FILE_HELP = (
    "Files of environment variables in dotenv syntax{}; stored as secrets. env overrides them."
)
PROJECT = RecordKind(
    "a project that is uploaded",
    (
        Key(
            "project",
            scalars.FOLDER,
            "Directory to upload, relative to the recipe: at most 100 MiB in 20,000 files, without "
            "what .gitignore lists, .git, virtual environments and env_file.",
            True,
        ),
        Key(
            "snapshot",
            scalars.SNAPSHOT,
            "Uploaded files to run, as exports name them.",
            default="the directory as it is when it is applied",
        ),
        Key("exclude", ListOf(scalars.SOME_TEXT), "Further files to leave out, as in .gitignore."),
        Key(
            "path",
            scalars.INNER_PATH,
            "Folder that contains the code, inside of the project or repository if there is one.",
        ),
        *_MODULE_OR_APPLICATION,
        *_PACKAGES,
    ),
    either=CODE_KEYS,
)
GIT = RecordKind(
    "code in a git repository",
    (
        Key("git", scalars.URL, "URL of the repository: https, ssh, file or user@host:path.", True),
        Key("ref", scalars.REF, "Branch, tag or commit.", default="the default branch"),
        Key(
            "commit",
            scalars.COMMIT,
            "Commit to run.",
            default="the latest of ref when it is applied",
        ),
        Key("path", scalars.INNER_PATH, "Folder of the repository that contains the code."),
        _MODULE,
        *_PACKAGES,
    ),
)
CODE = RecordKind(
    "code in the recipe itself",
    (
        Key("code", scalars.SOME_TEXT, "Source code of the module.", True),
        Key("module", scalars.MODULE, "Name of the module.", default="the processor's name"),
    ),
)
COMMAND = RecordKind(
    "a program that reads and writes one JSON line per call",
    (
        Key(
            "command",
            Forms(scalars.COMMAND, ListOf(scalars.TEXT)),
            "Command line of the program.",
            True,
        ),
        Key("path", scalars.FOLDER, "Working directory, relative to the recipe."),
    ),
)
PATH = RecordKind(
    "code in a folder of the host",
    (
        Key(
            "path",
            scalars.FOLDER,
            "Folder to add to the import path, relative to the recipe.",
            True,
        ),
        *_MODULE_OR_APPLICATION,
        Key(
            "watch",
            ListOf(scalars.SOME_TEXT),
            "Further files, folders of code and folders of installed packages, relative to path; "
            "apply replaces the executors after they have changed.",
            default="what the import of a Celery or Django application uses",
        ),
    ),
    either=CODE_KEYS,
)
SOURCE = Variants(
    "the source of the code",
    (("project", PROJECT), ("git", GIT), ("code", CODE), ("command", COMMAND), ("path", PATH)),
)

ARGUMENT = RecordKind(
    "an argument",
    (Key("schema", Anything(), "JSON Schema of the value."),),
)
_task, _join, _queue, _wait, _routes, *_limits = keys(SocketSpec)
SOCKET_KEYS = (
    _task,
    *keys(Schedule),
    _join,
    _wait,
    _routes,
    *_limits,
    Key("arguments", MapOf(scalars.ARGUMENT, ARGUMENT), "Schemas of the arguments, by name."),
    Key("schema", Anything(), "JSON Schema of the input."),
    Key("json", Anything(), "data: the object as JSON."),
    Key("csv", scalars.SOME_TEXT, "data: the object as CSV text with a header row."),
    Key("url", scalars.WEB, "data: URL to fetch the object from."),
    _queue,
)
SOCKET = Forms(scalars.SOCKET, RecordKind("a socket", SOCKET_KEYS))
_type, *_settings = keys(ProcessorSpec)
_env = next(key for key in _settings if key.name == "env")
_settings.insert(
    _settings.index(_env) + 1, Key("env_file", ENV_FILE_LIST, _ENV_FILE_HELP.format(""))
)
PROCESSOR = RecordKind(
    "a processor",
    (
        _type,
        Key("source", SOURCE, "Source of the code; optional for types that need no functions."),
        *keys(CanvasKeys),
        *_settings,
        Key("sockets", MapOf(scalars.NAMED, SOCKET), "Sockets, by name."),
    ),
    either=("source", "type", "network"),
)
PLUG = Forms(scalars.PLUG, RecordKind("a plug", keys(PlugSpec)))
_hostname, _slots, _labels, _user, _key, *_others = keys(AgentSpec)
AGENT = RecordKind(
    "an agent",
    (
        _hostname,
        _slots,
        _labels,
        Key("ssh", RecordKind("SSH access to a host", (_user, _key)), "SSH access to the host."),
        *_others,
    ),
)
_processor, _agent, _concurrency = keys(DeploymentSpec)
DEPLOYMENT = RecordKind(
    "a pinned deployment",
    (
        _processor,
        _agent,
        Key("hostname", scalars.HOST, "Host to run on, instead of agent."),
        _concurrency,
    ),
)
_VARIABLE = RecordKind(
    "a variable that is set from outside",
    (
        Key(
            "shell",
            scalars.VARIABLE,
            "Variable of the shell that gives the value, unless it is unset or empty.",
        ),
        Key(
            "default",
            scalars.TEXT,
            "Value if neither --var nor the shell gives one.",
            default="none: the variable is required",
        ),
    ),
)
RECIPE = RecordKind(
    "a flowctl recipe",
    (
        Key("version", scalars.VERSION, "Version of the recipe format.", default="1"),
        Key("network", scalars.NAMED, "Name of the network.", True),
        Key(
            "strategy",
            scalars.EXTENSION,
            "Spread workers over the agents (balanced), "
            "fill one agent after the other (efficient), "
            "or use the strategy of an installed extension.",
            default="balanced",
        ),
        Key("description", scalars.DESCRIPTION, "Description of the network."),
        Key(
            "source",
            Variants("the source of an application", (("project", PROJECT), ("path", PATH))),
            "Application with `celery` or `django`: its workers or queues become processors, "
            "which an entry of `processors` without a source refines.",
        ),
        Key(
            "env",
            _env.kind,
            "Environment variables of all processors with code; theirs override them.",
        ),
        Key("env_file", ENV_FILE_LIST, _ENV_FILE_HELP.format(", for all processors with code")),
        Key(
            "variables",
            MapOf(scalars.VARIABLE, Forms(scalars.TEXT, _VARIABLE)),
            "Values to insert wherever this recipe has ${NAME}; --var overrides them, and exports "
            "contain the result.",
        ),
        Key("processors", MapOf(scalars.NAMED, PROCESSOR), "Processors, by name."),
        Key("plugs", ListOf(PLUG), "Connections between sockets."),
        Key("agents", MapOf(scalars.HOST, AGENT), "Agents, by name."),
        Key("nodes", MapOf(scalars.HOST, AGENT), "Same as agents."),
        Key("deployments", MapOf(scalars.HOST, DEPLOYMENT), "Pinned deployments, by name."),
        Key(
            "pages",
            MapOf(scalars.NAMED, ListOf(RecordKind("a pinned chart", keys(Pin)))),
            "Pages for the monitor of the cockpit, by name. Each is a list of charts, such as "
            "`sales: [{chart: calls}, {value: amount, processor: price}]`; `pages: "
            "{}` deletes all.",
            default="the pages that the network has",
        ),
    ),
)


def describe() -> Json:
    """Return the JSON Schema of a recipe."""
    draft = "https://json-schema.org/draft/2020-12/schema"
    schema = kinds.describe(RECIPE)
    # Beside the source of a network, a processor needs none.
    sourced = {"anyOf": schema["properties"]["processors"]["additionalProperties"].pop("anyOf")}
    others = {"properties": {"processors": {"additionalProperties": sourced}}}
    return {"$schema": draft, **schema, "if": {"required": ["source"]}, "else": others}
