"""Settings of a process: read once, immutable, with the origin of each value.

Precedence: command line, environment, systemd credentials, project file, configuration file,
the cluster that this host was installed for, default. The values of a context have the precedence
of the place that selects it: `--context` overrides the environment, `flowctl context use` does not.
`FLOWCTL_HOME` moves everything (configuration, state, broker, logs, run files) into one folder;
without it, the XDG folders are used.
"""

import os
import re
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from msgspec import Struct

from flowctl.base.config import installed_cluster, passwords, toml_source
from flowctl.base.config.addresses import broker_address, state_address
from flowctl.base.config.cluster_use import OLD_SENDER_GUARD, PARENT_IN_PRODUCTION, PARENT_NETWORK
from flowctl.base.config.contexts import (
    DEFAULT,
    Context,
    contexts_in,
    find,
    is_true,
    project_of,
)
from flowctl.base.config.credentials import SERVERS, check_required, find_credentials, read_secret
from flowctl.base.config.paths import Paths, find_paths
from flowctl.base.config.ssh_addresses import SCHEME, ssh_url
from flowctl.errors import InvalidInput, Misconfigured, Refused
lazy from flowctl.base.text import environments

LINE = "command line"
CLIENT_CONTEXT = "FLOWCTL_CLIENT_CONTEXT"
"""On the host of a command over SSH: the name that its cluster has on the client."""
HOST_CONTEXT = "FLOWCTL_HOST_CONTEXT"
"""There, the value that FLOWCTL_CONTEXT had at the login."""
DEFAULTS = {
    "state": "",
    "broker": "",
    "ssh": "",
    "network": "",
    "agent": "",
    "log_level": "info",
    "log_format": "auto",
    "readonly": "",
    "adaptors": "",
    "allowed_sources": "",
    "allowed_volumes": "",
    "app_users": "",
    "theme": "",
    "production": "",
    "secret_keys": "",
}
"""All settings with their defaults; empty `state` and `broker` mean SQLite files in `paths.data`.
"""
_LISTS = frozenset({"adaptors", "allowed_sources", "allowed_volumes", "app_users"})
"""Settings whose items are separated by spaces or line ends."""
REPLACED = ("allowed_users", "require_run_as")
"""Settings of releases up to 0.9.0; `flowctl host upgrade` reads a file that still has them."""

_IN_QUERY = r"(?i)([?&]\w*(?:password|secret|token|key)=)[^&#]*"
_PASSWORD = r"(://[^:/?#@]*:)[^/?#]*@"
_UNQUOTED = r"(://[^:/?#@]*:)(?!\d+[/?#]).*@"  # unescaped special characters
_NO_PORT = r"(://[^/?#@\[]*:)(?!\d*(?:[/?#]|$))[^/?#]*"  # no host
_HOSTS = r"\w+://[\w.-]+(?::\d+)?(?:,[\w.-]+(?::\d+)?)+(?:[/?][^@]*)?"  # no user
_URL_IN_TEXT = r"""\b\w+://(?:(?!\b\w+://)[^\s"<>])+(?<![',;)\]}])"""
"""It ends before the next URL of a list, and before closing quotes and brackets."""
Layer = tuple[Mapping[str, str], str]
"""Values by name, and their origin."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of a process; `make reference` copies their docstrings into the manual."""

    paths: Paths
    state: str
    """URL of the database: `postgresql://USER@HOST/DB` or `sqlite:////PATH`. Default: a SQLite
    file.
    """
    broker: str
    """URL of the broker: `amqp://USER@HOST/VHOST`, `amqps://` or `embedded:////PATH`. Default:
    embedded.
    """
    network: str = ""
    """App that commands use if you name no app."""
    environment_name: str = ""
    """Environment of commands and senders; empty for production. No file sets it."""
    agent: str = field(default_factory=socket.gethostname)
    """Name of the agent of this host. Default: the host name."""
    log_level: str = "info"
    """Level of the daemons' logs: `debug`, `info` (default), `warning` or `error`."""
    log_format: str = "auto"
    """Format of the daemons' logs: `auto` (default), `text`, `json` or `journal`."""
    readonly: bool = False
    """Refuse changes."""
    adaptors: tuple[str, ...] = ()
    """URLs to which the leading scheduler sends events or alerts."""
    allowed_sources: tuple[str, ...] = ()
    """Patterns of the only sources that the agent takes code from. Default: all."""
    allowed_volumes: tuple[str, ...] = ()
    """Volumes that containers may mount, as `APP=SOURCE`; `*` is every app. Default: none."""
    app_users: tuple[str, ...] = ()
    """Apps that run as a named user, as `APP=USER`; `*` is every app. Default: a user for each."""
    theme: str = ""
    """Theme of the cockpit."""
    secret_keys: Path = Path()
    """File with the keys that decrypt secrets. Default: `secret.keys` in the data directory."""
    production: bool = False
    """Require `--confirm NAME`, the name of the context, for destructive commands."""
    context: str = DEFAULT
    """Name of the cluster to use; see `flowctl context ls`."""
    config: Path = Path()
    """The configuration file in use: that of the user, or in the home of the context."""
    origin: Mapping[str, str] = field(default_factory=dict)
    """The origin of each setting."""

    @property
    def embedded(self) -> bool:
        """Whether both state and broker are files of this machine."""
        return self.state.startswith("sqlite:") and self.broker.startswith("embedded:")

    @property
    def shared(self) -> bool:
        """Whether other hosts can reach both state and broker."""
        return not self.state.startswith("sqlite:") and not self.broker.startswith("embedded:")

    @property
    def ssh(self) -> str:
        """Host on which commands run over SSH: `[USER@]HOST[:PORT][/PATH/OF/flowctl]`."""
        return self.state.removeprefix(SCHEME) if self.state.startswith(SCHEME) else ""

    def for_ssh_host(self) -> dict[str, str]:
        """Return the variables that give flowctl on the SSH host the selection and restrictions."""
        variables = {
            CLIENT_CONTEXT: self.context,
            environments.VARIABLE: self.environment_name or environments.PRODUCTION,
            "FLOWCTL_NETWORK": self.network,
            "FLOWCTL_THEME": self.theme,
            "FLOWCTL_READONLY": "true" if self.readonly else "",
            "FLOWCTL_PRODUCTION": "true" if self.production else "",
        }
        return {name: value for name, value in variables.items() if value}

    def environment(self) -> dict[str, str]:
        """Return environment variables that give a child process the same settings.

        They contain URLs with passwords, so pass them only to daemons and workers. The values of
        the context are included as variables.
        """
        # Private instances, as of `flowctl try`, can be changed although the shared one is
        # read-only.
        inherited = {} if self.readonly else {"FLOWCTL_READONLY": ""}
        return inherited | {
            "FLOWCTL_CONTEXT": DEFAULT,
            environments.VARIABLE: environments.PRODUCTION,  # daemons serve all environments
            "FLOWCTL_STATE": self.state,
            "FLOWCTL_BROKER": self.broker,
            "FLOWCTL_SSH": "",
            "FLOWCTL_DATA": str(self.paths.data),
            "FLOWCTL_CONFIG": str(self.config),
            "FLOWCTL_LOGS": str(self.paths.logs),
            "FLOWCTL_RUN": str(self.paths.run),
            "FLOWCTL_CACHE": str(self.paths.cache),
            "FLOWCTL_LOG_LEVEL": self.log_level,
            "FLOWCTL_LOG_FORMAT": "auto",  # `flowctl logs` reads the files of these processes
            "FLOWCTL_ADAPTORS": " ".join(self.adaptors),
            "FLOWCTL_SECRET_KEYS": str(self.secret_keys),
            "FLOWCTL_ALLOWED_SOURCES": " ".join(self.allowed_sources),
            "FLOWCTL_ALLOWED_VOLUMES": " ".join(self.allowed_volumes),
            "FLOWCTL_APP_USERS": " ".join(self.app_users),
        }

    def same_person(self) -> dict[str, str]:
        """Return environment variables that make another `flowctl` of this user behave the same."""
        return self.environment() | {
            "FLOWCTL_CONTEXT": self.context,
            environments.VARIABLE: self.environment_name or environments.PRODUCTION,
            "FLOWCTL_CONFIG": str(self.paths.config),
        }


def load(
    environ: Mapping[str, str] | None = None,
    overrides: Mapping[str, str] | None = None,
    *,
    given: str = LINE,
    uses_host: bool = True,
) -> Settings:
    """Read the settings of this process; `given` names the overrides in error messages.

    With `uses_host`, a flowctl that `host install` made uses the cluster of its host by default.

    Raises:
        Denied: that cluster is not for this user.
        Misconfigured: a file cannot be read, or a value is invalid.
    """
    environ = {
        name: value.strip() if name.startswith("FLOWCTL_") else value  # such as the CR of Windows
        for name, value in (os.environ if environ is None else environ).items()
    }
    environ = dict(environ.items() - {OLD_SENDER_GUARD})

    environment, chosen_by = _choose_environment(environ, overrides or {})
    sources = _read_sources(environ, overrides or {}, given)
    _refuse_empty_ssh(sources)
    context, paths = sources.context, sources.paths

    values, origin = _gather(sources)
    origin["environment"] = chosen_by
    check_required(values, environ)

    is_default = uses_host and _names_no_cluster(sources, values)
    if is_default and (host_config_file := installed_cluster.find_config_file()):
        values |= installed_cluster.read_urls(host_config_file)
        origin |= dict.fromkeys(SERVERS, str(host_config_file))

    _check_one_cluster(origin)
    state = values["state"] or f"sqlite:///{paths.data / 'state.db'}"
    broker = values["broker"] or f"embedded:///{paths.data / 'broker.db'}"
    return Settings(
        paths=paths,
        state=passwords.renew_url(paths.passwords, _address("state", state, origin, state_address)),
        broker=passwords.renew_url(
            paths.passwords, _address("broker", broker, origin, broker_address)
        ),
        network=environments.in_environment(values["network"], environment),
        environment_name=environment,
        agent=values["agent"] or socket.gethostname(),
        log_level=_one_of(("debug", "info", "warning", "error"), "log_level", values, origin),
        log_format=_one_of(("auto", "text", "json", "journal"), "log_format", values, origin),
        readonly=is_true(values["readonly"], origin["readonly"]),
        adaptors=tuple(values["adaptors"].split()),
        allowed_sources=tuple(values["allowed_sources"].split()),
        allowed_volumes=tuple(values["allowed_volumes"].split()),
        app_users=tuple(values["app_users"].split()),
        theme=values["theme"],
        secret_keys=_secret_keys(values["secret_keys"], paths),
        production=is_true(values["production"], origin["production"]),
        context=_context_name(sources),
        config=Path(context.home) / "config.toml" if context and context.home else paths.config,
        origin=origin,
    )


def _choose_environment(
    environ: Mapping[str, str], overrides: Mapping[str, str]
) -> tuple[str, str]:
    """Return the environment and its origin. A task of a copy cannot choose another one.

    Raises:
        InvalidInput: the name is empty or invalid.
        Refused: the command line of such a task names another one.
    """
    parent = environ.get(PARENT_NETWORK, "")
    is_production = environ.get(PARENT_IN_PRODUCTION) == parent
    of_task = "" if is_production else environments.environment_in_name(parent)

    if given := overrides.get("environment"):
        chosen = environments.parse(given, "--environment")
        if of_task and chosen != of_task:
            raise Refused(
                f"a task of {parent} cannot use {environments.title_of(chosen)}",
                remedy="omit --environment",
            )
        return chosen, LINE

    if of_task:
        return of_task, f"environment {PARENT_NETWORK}"
    if (text := environ.get(environments.VARIABLE)) is not None:
        chosen = environments.parse(text, environments.VARIABLE)
        return chosen, f"environment {environments.VARIABLE}"
    return "", "default"


def known_contexts(config: Path) -> dict[str, Context]:
    """Return the contexts of a configuration file.

    Raises:
        Misconfigured: the file or one of its contexts is invalid.
    """
    return contexts_in(toml_source.read(config).document, config)


def redact(url: str) -> str:
    """Return a URL with its secrets replaced by stars.

    >>> redact("amqp://me:secret@host:5672/v")
    'amqp://me:***@host:5672/v'
    >>> redact("postgresql://me@host/db?password=secret&sslmode=require")
    'postgresql://me@host/db?password=***&sslmode=require'
    >>> redact("amqp://me:se#cret@host/v"), redact("amqp://host:5672/v@x")
    ('amqp://me:***@host/v', 'amqp://host:5672/v@x')
    >>> redact("amqp://me:secret"), redact("amqp://[::1]:5672/")
    ('amqp://me:***', 'amqp://[::1]:5672/')
    """
    url = re.sub(_IN_QUERY, r"\1***", url)
    if re.fullmatch(_HOSTS, url):
        return url
    shown = re.sub(_PASSWORD, r"\1***@", url)
    if shown == url:
        shown = re.sub(_UNQUOTED, r"\1***@", url)
    return shown if shown != url else re.sub(_NO_PORT, r"\1***", url)


def redact_urls(text: str) -> str:
    """Return a text in which each URL is redacted.

    >>> redact_urls("connect('redis://:secret@cache'), get(f'http://web:{port}/')")
    "connect('redis://:***@cache'), get(f'http://web:{port}/')"
    """

    def redacted(url: str) -> str:
        # Without a login or a query, `redact` would take a placeholder for a port for a password.
        return redact(url) if "@" in url or "=" in url else url

    return re.sub(_URL_IN_TEXT, lambda match: redacted(match[0]), text)


class _Sources(Struct, frozen=True):
    """All sources of settings, and the selected context."""

    environ: Mapping[str, str]
    file: Layer
    project: Layer
    line: Layer
    context: Context | None
    selected_by: str
    """What selected the context: `line`, `environment`, `project` or `file`."""
    selection_origin: str
    """The flag, variable or file that selected the context, for messages."""
    home: Layer
    """The configuration file in the home of the context."""
    paths: Paths

    def context_layers_if(self, selected_by: str) -> Iterator[Layer]:
        """Yield the values of the context if that source has selected the context."""
        if self.context is not None and selected_by == self.selected_by:
            yield self.context.values(), f"context {self.context.name}"
            yield self.home

    def layers(self) -> Iterator[Layer]:
        """Yield all values, lowest precedence first."""
        yield self.file
        yield from self.context_layers_if("file")
        yield from self.context_layers_if("project")
        yield self.project

        for name, path in find_credentials(self.environ):
            yield {name: f"@{path}"}, f"credential {path.name}"
        yield from self.context_layers_if("environment")

        if self.environ.get("FLOWCTL_SSH"):
            _check_only_ssh(
                [name for name in SERVERS if self.environ.get(f"FLOWCTL_{name.upper()}")]
            )
        for name in DEFAULTS:
            variable = f"FLOWCTL_{name.upper()}"
            if self.environ.get(variable):
                yield {name: self.environ[variable]}, f"environment {variable}"

        yield from self.context_layers_if("line")
        yield self.line


def _read_sources(environ: Mapping[str, str], overrides: Mapping[str, str], given: str) -> _Sources:
    user_paths = find_paths(environ)
    document = _read_file(user_paths.config)
    project, project_file = project_of(_here())

    by_line, by_variable = overrides.get("context"), environ.get("FLOWCTL_CONTEXT")
    if of_client := environ.get(CLIENT_CONTEXT):  # that name stands for the default of this user
        by_line = None if by_line == of_client else by_line
        by_variable = environ.get(HOST_CONTEXT) if by_variable == of_client else by_variable
    choices = (
        ("line", by_line, given),
        ("environment", by_variable, "environment FLOWCTL_CONTEXT"),
        ("project", project.get("context"), str(project_file)),
        ("file", document.get("context"), str(user_paths.config)),
    )
    selected_by, name, selection_origin = next(
        (choice for choice in choices if choice[1]), ("", "", "default")
    )
    name = _from_file("context", str(name).strip(), selection_origin)
    context = find(contexts_in(document, user_paths.config), name, selection_origin)

    home = Path(context.home) if context and context.home else None
    # `--context` also overrides the variables that move single folders, such as FLOWCTL_DATA.
    path_variables = {} if selected_by == "line" else environ
    context_paths = (
        find_paths({**path_variables, "FLOWCTL_HOME": str(home)}) if home else user_paths
    )

    home_settings = _settings_as_text(_read_file(home / "config.toml")) if home and context else {}
    from_context = context.values() if context else {}
    return _Sources(
        environ=environ,
        file=(_settings_as_text(document), str(user_paths.config)),
        project=(_settings_as_text(project), str(project_file)),
        line=({name: overrides[name] for name in DEFAULTS if overrides.get(name)}, given),
        context=context,
        selected_by=selected_by,
        selection_origin=selection_origin,
        home=(
            {k: v for k, v in home_settings.items() if not from_context.get(k)},
            f"context {name}, {home}/config.toml",
        ),
        paths=replace(context_paths, config=user_paths.config),
    )


def _context_name(sources: _Sources) -> str:
    of_client = sources.environ.get(CLIENT_CONTEXT, DEFAULT)
    if of_client != DEFAULT and sources.selected_by != "line":
        return of_client
    return sources.context.name if sources.context else DEFAULT


def _here() -> Path:
    try:
        return Path.cwd()
    except FileNotFoundError:  # the folder was removed under this process
        return Path("/")


def _gather(sources: _Sources) -> tuple[dict[str, str], dict[str, str]]:
    values = dict(DEFAULTS)
    origin = dict.fromkeys(DEFAULTS, "default")

    for layer, place in sources.layers():
        urls = {}
        if address := layer.get("ssh", "").strip():
            _check_only_ssh([name for name in SERVERS if layer.get(name)])
            url = SCHEME + _from_file("ssh", address, place).removeprefix(SCHEME)
            urls = dict.fromkeys(SERVERS, url)
        for name, value in {**layer, **urls}.items():
            values[name] = value.strip()
            origin[name] = place

    for name in DEFAULTS:
        if name != "secret_keys":  # it names a file in both forms
            values[name] = _from_file(name, values[name], origin[name])
    origin["context"] = sources.selection_origin
    return values, origin


def _refuse_empty_ssh(sources: _Sources) -> None:
    """Refuse what an unset variable of a pipeline leaves, unless another cluster is named.

    `Settings.environment` empties the variable for children, and names their cluster.
    """
    is_named = sources.selected_by in ("line", "environment") or sources.environ.get(
        "FLOWCTL_STATE"
    )
    if sources.environ.get("FLOWCTL_SSH") == "" and not (is_named or sources.line[0].get("state")):
        raise Misconfigured(
            "FLOWCTL_SSH is empty", remedy="set it to USER@HOST, or unset it to work without SSH"
        )


def _check_only_ssh(urls: Sequence[str]) -> None:
    if urls:
        raise Misconfigured(
            f"both ssh and {urls[0]} are set: these are two clusters", remedy="unset one of them"
        )


def _names_no_cluster(sources: _Sources, values: Mapping[str, str]) -> bool:
    has_folder = any(sources.environ.get(name) for name in ("FLOWCTL_HOME", "FLOWCTL_DATA"))
    has_home = bool(sources.context and sources.context.home)
    return not (has_folder or has_home or values["state"] or values["broker"])


def _read_file(config: Path) -> Mapping[str, Any]:
    document = toml_source.read(config).document
    unknown = sorted(set(document) - {*DEFAULTS, *REPLACED, "context", "contexts"})
    if unknown:
        known = ", ".join([*DEFAULTS, "context", "contexts"])
        raise Misconfigured(
            f'{config}: unknown setting "{unknown[0]}"', remedy=f"use one of {known}"
        )

    named = contexts_in(document, config).values()
    urls = [
        *document.values(),
        *(url for context in named for url in (context.state, context.broker)),
    ]
    if any(_holds_password(str(url)) for url in urls):
        _check_private(config)
    return document


def _settings_as_text(document: Mapping[str, Any]) -> dict[str, str]:
    return {name: _text(name, value) for name, value in document.items() if name in DEFAULTS}


def _text(name: str, value: object) -> str:
    """Return a value of a configuration file as a variable would contain it.

    Raises:
        Misconfigured: it is an empty list, or an item of a list contains a space.
    """
    if not isinstance(value, list):
        return str(value)
    texts = [str(item) for item in value]
    if not texts or any(len(text.split()) != 1 for text in texts):
        raise Misconfigured(
            f"{name}: a list must contain items without spaces",
            remedy="remove the setting to use its default",
        )
    return " ".join(texts)


def _from_file(name: str, value: str, origin: str) -> str:
    """Return the content of the file if `value` is `@/path`, else the value itself."""
    if not value.startswith("@"):
        return value

    path = Path(value[1:])
    try:
        secret = read_secret(path)
    except OSError as error:
        raise Misconfigured(f"{origin}: cannot read {path}: {error.strerror}") from error

    # Empty would mean the default: the embedded cluster, all networks, all sources.
    is_empty = not secret and name != "adaptors"
    if is_empty or (name not in _LISTS and len(secret.splitlines()) > 1):
        description = f"URL of the {SERVERS[name]}" if name in SERVERS else f"value of {name}"
        raise Misconfigured(
            f"{origin}: {path} contains {'nothing' if is_empty else 'several lines'}",
            remedy=f"write the {description} to it",
        )
    return secret


def _secret_keys(file: str, paths: Paths) -> Path:
    return Path(file.removeprefix("@")).absolute() if file else paths.data / "secret.keys"


def _holds_password(value: str) -> bool:
    return "slack+http" in value or ("://" in value and redact(value) != value)


def _check_private(config: Path) -> None:
    if config.stat().st_mode & 0o077:
        raise Misconfigured(
            f"{config} contains a password and is readable by other users",
            remedy=f"chmod 600 {config}",
        )


def _check_one_cluster(origin: Mapping[str, str]) -> None:
    """Refuse to combine the state of one cluster with the broker of another."""
    # The file in the home of a context has the origin `context NAME, FILE`, and counts as the
    # context.
    pair = [origin[name].partition(",")[0] for name in ("state", "broker")]
    if pair[0] != pair[1] and any(source.startswith("context ") for source in pair):
        raise Misconfigured(
            f"the state is set by {pair[0]} but the broker by {pair[1]}: these are two clusters",
            remedy=f"unset the variable, or use --context {DEFAULT}",
        )


def _address(name: str, url: str, origin: Mapping[str, str], read: Callable[[str], str]) -> str:
    if url.startswith(SCHEME):
        name, read = "ssh", ssh_url
    place = origin["state" if name == "ssh" else name]
    try:
        return read(url)
    except InvalidInput as error:
        raise Misconfigured(
            f'{place}: {name} "{redact(url)}" {error.message}', remedy=error.remedy
        ) from None


def _one_of(
    choices: Sequence[str], name: str, values: Mapping[str, str], origin: Mapping[str, str]
) -> str:
    if (value := values[name].lower()) not in choices:
        known = f"{', '.join(choices[:-1])} or {choices[-1]}"
        raise Misconfigured(
            f'{origin[name]}: invalid {name} "{values[name]}"', remedy=f"use {known}"
        )
    return value
