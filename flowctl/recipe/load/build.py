"""Construct specs from the values that `read` returns, with defaults that depend on other values.

`Built` contains the paths of plugs for error messages, because most plugs have no name.

`pinned` is the concurrency that the `deployments` of a recipe give a processor. Problems are added
to `notes`, and building continues. `notes.has` avoids a second report: `read` leaves out an invalid
value, which would look like a missing one.
"""

import re
import zlib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec import structs

from flowctl.model.addresses import SocketName, address_prefix, split_socket
from flowctl.model.networks import source as sources
from flowctl.model.networks.default_rules import with_default_joins
from flowctl.model.networks.flow import (
    AgentSpec,
    DeploymentSpec,
    NetworkSpec,
    OnFailure,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
    Source,
    SourceKind,
)
from flowctl.model.networks.limits import Scale
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.nodes import SOURCELESS, ProcessorType
from flowctl.model.networks.schedule import Schedule, default_catchup
from flowctl.model.networks.secret import SHELL_SECRET, EnvFile
from flowctl.portable.celery.command_lines import problem_of
from flowctl.recipe.load import canvases
from flowctl.recipe.load.inheritance import Inheritance, entry_name
from flowctl.recipe.load.nodes import inline, needs_task, no_source, schemas
from flowctl.recipe.load.pages import build_pages
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.scalars import AUTO
from flowctl.recipe.syntax.schema import CODE_KEYS
from flowctl.recipe.syntax.struct_keys import construct, keys
lazy from flowctl.base.text import path_text
lazy from flowctl.recipe.syntax import requirements

Values = Mapping[str, Any]
TIMES = ("cron", "every", "at")
"""The keys for the times of a schedule; they exclude each other."""
SCHEDULING = (*TIMES, "period")
"""The keys that give a socket a schedule."""
_OF_PERIODS = ("after", "ready_by")


@dataclass(frozen=True, slots=True)
class Built:
    """A network in the order of its recipe, and the paths of its plugs."""

    spec: NetworkSpec
    plug_paths: tuple[str, ...]
    """One for each plug of `spec`."""


def build(
    recipe: Values,
    folder: str,
    notes: Notes,
    *,
    auto_concurrency: int = 1,
    inheritance: Inheritance | None = None,
) -> Built:
    """Return the network of a recipe.

    Relative folders are resolved from `folder`, and `concurrency: auto` means `auto_concurrency`.
    """
    agents = _agents(recipe, notes)
    deployments = _deployments(recipe.get("deployments", {}), agents, notes)
    pinned = Counter[str]()
    for deployment in deployments:
        pinned[deployment.processor] += deployment.concurrency

    plugs = [(i, plug) for i, plug in enumerate(recipe.get("plugs", ())) if _is_whole(plug)]
    inheritance = inheritance or Inheritance()
    complete = {
        name: _with_network_keys(values, inheritance.passed(recipe, (), name))
        for name, values in recipe.get("processors", {}).items()
    }
    processors = tuple(
        _processor(
            name, values, _concurrency(values, pinned[name], auto_concurrency), folder, notes
        )
        for name, values in _with_shell_secrets(complete, inheritance).items()
    )

    spec = NetworkSpec(
        name=recipe.get("network", ""),
        strategy=recipe.get("strategy", "balanced").upper(),
        description=recipe.get("description", ""),
        processors=processors,
        plugs=tuple(
            canvases.from_completion(processors, plug_within(recipe.get("network", ""), plug))
            for _, plug in plugs
        ),
        agents=agents,
        deployments=deployments,
        pages=build_pages(recipe.get("pages", {}), notes),
    )
    spec = with_default_joins(spec, lambda name: not _states_mode(complete, name))
    return Built(spec=spec, plug_paths=tuple(f"plugs[{index}]" for index, _ in plugs))


def _states_mode(processors: Mapping[str, Values], name: str) -> bool:
    """Return whether a recipe has a `mode` for the join of a socket."""
    processor, socket = split_socket(SocketName(name))
    values = processors[processor].get("sockets", {}).get(socket) or {}
    return "mode" in values.get("join", {})


def in_order(spec: NetworkSpec) -> NetworkSpec:
    """Return a network with its objects sorted by name, as the model requires."""
    return structs.replace(
        spec,
        processors=tuple(sorted(spec.processors, key=_by_name)),
        plugs=tuple(sorted(spec.plugs, key=plug_name)),
        agents=tuple(sorted(spec.agents, key=_by_name)),
        deployments=tuple(sorted(spec.deployments, key=_by_name)),
    )


def default_module(processor: str) -> str:
    """Return the default module name of code in a recipe."""
    return processor.replace("-", "_")


def default_task(socket: str) -> str:
    """Return the default function of a socket."""
    return socket.replace("-", "_")


def default_concurrency(scale: Scale | None, pinned: int = 0) -> int:
    """Return the concurrency of a processor that does not declare it."""
    concurrency = max(1, pinned)
    return min(max(concurrency, scale.min), scale.max) if scale else concurrency


def _by_name(spec: ProcessorSpec | SocketSpec | AgentSpec | DeploymentSpec) -> str:
    return spec.name


def _with_network_keys(values: Values, recipe: Values) -> Values:
    """Return the values of a processor with those that its recipe sets for all that have code."""
    if "source" not in values:
        return values
    env = {**recipe.get("env", {}), **values.get("env", {})}
    files = (*recipe.get("env_file", ()), *values.get("env_file", ()))
    return {
        **values,
        **({"env": env} if env else {}),
        **({"env_file": files} if files else {}),
    }


def _with_shell_secrets(
    processors: Mapping[str, Values], inheritance: Inheritance
) -> Mapping[str, Values]:
    """Return processors in which different entries with `shell` have different secrets.

    The oldest entry has the default secret, so that a further file moves no stored values.
    """
    files = [
        file
        for values in processors.values()
        for file in values.get("env_file", ())
        if file and file.get("shell") and file.get("secret", SHELL_SECRET) == SHELL_SECRET
    ]
    if not files:
        return processors
    oldest, *_ = [file for file in files if "secret" in file] or inheritance.oldest_first(files)

    def with_secret(file: Values) -> Values:
        if file not in files or file["shell"] == oldest["shell"]:
            return file
        checksum = zlib.crc32(entry_name(file, "").encode())
        return {"secret": f"{SHELL_SECRET}-{checksum:08x}", **file}

    return {
        name: {**values, "env_file": tuple(map(with_secret, values["env_file"]))}
        if "env_file" in values
        else values
        for name, values in processors.items()
    }


def _env_files(path: str, values: Values, folder: str, notes: Notes) -> Iterator[EnvFile]:
    for file in values.get("env_file", ()):
        if file is not None and ("path" in file) != bool(file.get("shell")):
            yield _env_file(file, folder)
        elif not (notes.has(path) or notes.has("env_file")):
            notes.add(path, 'an entry needs either "path" or "shell"')


def _env_file(values: Values, folder: str) -> EnvFile:
    """Return a file with the name of its secret.

    That is `env-file` for .env, and `env-file-api-prod` for api/.env.prod.
    """
    if "path" not in values:
        names = tuple(filter(None, values["shell"]))
        return EnvFile(path="", secret=values.get("secret", SHELL_SECRET), shell=names)
    parts = [part for part in re.findall("[A-Za-z0-9_]+", values["path"]) if part != "env"]
    secret = values.get("secret") or f"env-file-{'-'.join(parts)[-50:]}".rstrip("-")
    return EnvFile(path=path_text.join(folder, values["path"]), secret=secret)


def plug_within(network: str, values: Values) -> PlugSpec:
    """Return a plug; an end in the same network is written without it."""
    ends = {key: values[key].removeprefix(address_prefix(network)) for key in ("from", "to")}
    defaults = {"on_failure": OnFailure.WAIT} if values.get("gather") else {}
    return construct(PlugSpec, {**defaults, **values, **ends})


def _is_whole(plug: Values | None) -> bool:
    """Return whether a plug has both its ends."""
    return plug is not None and {"from", "to"} <= plug.keys()


def _concurrency(values: Values, pinned: int, auto_concurrency: int) -> int:
    """Return the concurrency of a processor; `auto` stays within the bounds of `scale`."""
    scale = Scale(**values["scale"]) if "scale" in values else None
    concurrency = values.get("concurrency", default_concurrency(scale, pinned))
    return (
        default_concurrency(scale, max(auto_concurrency, pinned))
        if concurrency == AUTO
        else int(concurrency)
    )


def _processor(
    name: str, values: Values, concurrency: int, folder: str, notes: Notes
) -> ProcessorSpec:
    if "network" in values or "open_sockets" in values:
        return _embedded_processor(name, values, notes)

    type_ = ProcessorType(values.get("type", "task"))
    bare = ProcessorSpec(name=name, source=_source(name, type_, values, folder, notes), type=type_)
    sockets = [
        _socket(bare, socket, entry, notes)
        for socket, entry in canvases.entries(type_, values).items()
    ]

    # Only the build knows the folder of a checkout.
    start = "" if bare.source.has_checkout else folder
    lines = filter(None, values.get("requirements", ()))
    if values.get("canary", {}).get("share") == 0:
        values = {key: value for key, value in values.items() if key != "canary"}

    return construct(
        ProcessorSpec,
        values,
        name=name,
        requirements=tuple(requirements.resolve_relative(start, line) for line in lines),
        source=bare.source,
        env_file=tuple(_env_files(f"processors.{name}.env_file", values, folder, notes)),
        concurrency=concurrency,
        canvas=canvases.expression_of(name, type_, values, notes),
        sockets=tuple(sorted(sockets, key=_by_name)),
    )


def _embedded_processor(name: str, values: Values, notes: Notes) -> ProcessorSpec:
    """Return a processor that stands for a network, which has its own settings."""
    path = f"processors.{name}"
    allowed = KEYS_OF_EMBEDDED
    if "network" not in values and not notes.has(f"{path}.network"):
        notes.add(path, '"network" is missing', "`open_sockets` names sockets of that network")
    for key in values.keys() - allowed:
        message = f'"{key}" cannot be combined with "network"'
        notes.add(f"{path}.{key}", message, "write it in the recipe of that network")
    given = {key: value for key, value in values.items() if key in allowed}
    return construct(ProcessorSpec, given, name=name, source=no_source(name), concurrency=0)


KEYS_OF_EMBEDDED = frozenset({"network", "open_sockets", "enabled", "description", "group"})
"""The keys of a processor that stands for a network."""


def _source(
    processor: str, type_: ProcessorType, values: Values, folder: str, notes: Notes
) -> Source:
    path = f"processors.{processor}"
    if "source" not in values and type_ in SOURCELESS:
        return no_source(processor)
    if not ("source" in values or notes.has(f"{path}.source") or notes.has(f"{path}.type")):
        notes.add(path, '"source" is missing', "source of the code")

    fields = dict(values.get("source", {}))
    kind = next((kind for kind in _KINDS if kind.value in fields), SourceKind.PATH)
    if kind is SourceKind.CODE:
        fields.setdefault("module", default_module(processor))
    _check_code_keys(f"{path}.source", kind, fields, notes)

    for key in fields.keys() & {"command", "exclude", "watch", "extras", "groups"}:
        fields[key] = tuple(element for element in fields[key] if element is not None)
    fields["celery"] = _celery(f"{path}.source.celery", fields.get("celery", ""), notes)
    if kind is SourceKind.PROJECT or fields.get("extras") or fields.get("groups"):
        fields.setdefault("dependencies", sources.AUTO)

    if kind is SourceKind.GIT:
        fields["url"] = fields.pop("git")
    elif (key := "project" if kind is SourceKind.PROJECT else "path") in fields:
        fields[key] = path_text.join(folder, fields[key])
    return Source(kind=kind, **fields)


def _celery(path: str, value: str | list[str | None], notes: Notes) -> str:
    """Return the key `celery` as one text."""
    if isinstance(value, str):
        return value
    text = "\n".join(filter(None, value))
    if not notes.has(path) and (problem := problem_of(text)):
        notes.add(path, problem, "list the command lines of one application")
    return text


def _check_code_keys(path: str, kind: SourceKind, source: Values, notes: Notes) -> None:
    if not source or kind not in (SourceKind.PROJECT, SourceKind.PATH):
        return
    given = [key for key in CODE_KEYS if key in source or notes.has(f"{path}.{key}")]
    if not given:
        remedy = "module with the functions, or a class as module:Class"
        notes.add(path, '"module" is missing', remedy)
    elif given[1:]:
        message = f'"{given[1]}" cannot be combined with "{given[0]}"'
        notes.add(f"{path}.{given[1]}", message, "remove one of them")


_KINDS = (SourceKind.PROJECT, SourceKind.GIT, SourceKind.CODE, SourceKind.COMMAND, SourceKind.PATH)


def _socket(processor: ProcessorSpec, name: str, values: Values, notes: Notes) -> SocketSpec:
    spec = construct(
        SocketSpec,
        values,
        name=name,
        schedule=_schedule(f"processors.{processor.name}.sockets.{name}", values, notes),
        schemas=schemas(values),
        inline=inline(values),
    )
    if not spec.task and needs_task(processor, spec):
        return structs.replace(spec, task=default_task(name))
    return spec


def _schedule(path: str, values: Values, notes: Notes) -> Schedule | None:
    if any(key in values for key in SCHEDULING):
        schedule = construct(Schedule, values)
        if "catchup" in values:
            return schedule
        return structs.replace(schedule, catchup=default_catchup(schedule.period))
    is_bad = any(notes.has(f"{path}.{key}") for key in SCHEDULING)
    for key in keys(Schedule):
        if key.name in values and not is_bad:
            message = f'"{key.name}" requires a schedule'
            remedy = "add period" if key.name in _OF_PERIODS else "add one of cron, every, at"
            notes.add(f"{path}.{key.name}", message, remedy)
    return None


def _agents(recipe: Values, notes: Notes) -> tuple[AgentSpec, ...]:
    agents = recipe.get("agents", {})
    nodes = recipe.get("nodes", {})
    for name in agents.keys() & nodes.keys():
        notes.add(f"nodes.{name}", "is also under `agents`", "`nodes` is a synonym: remove one")
    return tuple(
        construct(AgentSpec, {**values, **values.get("ssh", {})}, name=name)
        for name, values in {**nodes, **agents}.items()
    )


def _deployments(
    entries: Mapping[str, Values], agents: Sequence[AgentSpec], notes: Notes
) -> tuple[DeploymentSpec, ...]:
    hosts = {agent.hostname: agent.name for agent in agents if agent.hostname}
    return tuple(
        construct(
            DeploymentSpec,
            {"processor": "", **values},
            name=name,
            agent=_agent_of(f"deployments.{name}", values, hosts, notes),
        )
        for name, values in entries.items()
    )


def _agent_of(path: str, values: Values, hosts: Mapping[str, str], notes: Notes) -> str:
    agent = values.get("agent", "")
    host = values.get("hostname", "")
    if bool(agent) == bool(host):
        message = "has both agent and hostname" if agent else "has no agent"
        notes.add(path, message, "write one of agent, hostname")
    return agent or hosts.get(host, host)
