"""Write networks as recipes, in a fixed order and without default values.

`parse(dump(spec)) == spec` for every spec that `parse` can return. The keys are in the order of
`schema`. Short mappings and lists are written in one line.

`recipe_values` turns a spec into plain values, with a function `_…_value` for each kind of object,
and PyYAML writes those. Some structs have a short form: `retry: 3` stands for `retry: {max: 3}`.
"""

import json
import re
import shlex
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any

import yaml
from msgspec import Struct, structs

from flowctl.model.addresses import socket_name
from flowctl.model.networks.container import Container
from flowctl.model.networks.default_rules import join_inlets
from flowctl.model.networks.flow import (
    AgentSpec,
    Join,
    JoinMode,
    NetworkSpec,
    OnFailure,
    PlugKind,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
    SourceKind,
)
from flowctl.model.networks.limits import Canary, Rate, RateScope, Retry, Scale
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.nodes import Inline, InlineKind
from flowctl.model.networks.schedule import Schedule, default_catchup
from flowctl.model.networks.secret import EnvFile
from flowctl.model.networks.source import AUTO
from flowctl.model.networks.waits import Delay
from flowctl.model.networks.webhooks import Webhook
from flowctl.recipe.load import canvases
from flowctl.recipe.load.build import default_concurrency, default_module
from flowctl.recipe.load.comments import Comments
from flowctl.recipe.load.nodes import is_without_code
from flowctl.recipe.load.parse import compose
from flowctl.recipe.load.read import plain_value
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import FLOAT, INTEGER
from flowctl.recipe.syntax.kinds import Key
from flowctl.recipe.syntax.long_numbers import LongNumber, read_number
from flowctl.recipe.syntax.schema import AGENT, PROCESSOR, SOCKET_KEYS
from flowctl.recipe.syntax.struct_keys import to_recipe_keys
from flowctl.recipe.syntax.units import rate_text
from flowctl.recipe.syntax.yaml_errors import blank_after_colon, blank_in_key

_WIDTH = 100
_BASE: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)
_TEXT_TAG = "tag:yaml.org,2002:str"


def dump(spec: NetworkSpec) -> str:
    """Return the recipe of a network, with its comments."""
    values = recipe_values(spec)
    head = {key: values.pop(key) for key in _HEAD if key in values}
    text = "\n".join([text_of(head), *(text_of({key: part}) for key, part in values.items())])
    return Comments.of(spec).insert(text) if spec.comments else text


_HEAD = ("version", "network", "strategy", "description")


def recipe_values(spec: NetworkSpec) -> dict[str, Any]:
    """Return the recipe of a network as plain values."""
    pinned = Counter[str]()
    for deployment in spec.deployments:
        pinned[deployment.processor] += deployment.concurrency

    joins = join_inlets(spec)
    processors = {
        processor.name: _processor_value(processor, pinned[processor.name], joins)
        for processor in spec.processors
    }
    deployments = {deployment.name: _record_value(deployment) for deployment in spec.deployments}

    return {
        "version": 1,
        "network": spec.name,
        **_without_defaults({"strategy": spec.strategy.lower()}, {"strategy": "balanced"}),
        **_unless_empty("description", spec.description),
        **_unless_empty("processors", processors),
        **_unless_empty("plugs", [_plug_value(plug) for plug in spec.plugs]),
        **_unless_empty("agents", {agent.name: _agent_value(agent) for agent in spec.agents}),
        **_unless_empty("deployments", deployments),
        **_unless_empty(
            "pages", {page.name: [*map(_record_value, page.charts)] for page in spec.pages}
        ),
    }


def document(text: str) -> Any:
    """Return the values of a recipe that `dump` wrote, for JSON output."""
    # YAML's own loader reads the key `on` as true, and 1e+16 as text.
    return plain_value(compose(text, Notes()))


def text_of(values: Mapping[str, Any] | Sequence[Any]) -> str:
    """Return plain values in the style of recipes."""
    text = yaml.dump(values, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=_WIDTH)
    return str(text)


class _OneLineMap(dict[str, Any]):
    """A mapping that is written in one line."""


class _OneLineList(list[Any]):
    """A list that is written in one line."""


class _On(str):
    """The key `on`, written without quotes although YAML 1.1 reads it as true."""

    __slots__ = ()


class _Dumper(_BASE):  # type: ignore[misc]  # the base is C or Python, whichever is there
    """Writes values so that `document.resolve` reads them."""


def _write_text(dumper: Any, text: str) -> Any:
    is_block = "\n" in text and all(_fits_block(line) for line in text.split("\n"))
    is_odd = blank_in_key(text) or blank_after_colon(text)
    style: str | None = None
    if is_block:
        style = "|"
    elif is_odd:
        style = "'"
    return dumper.represent_scalar(_TEXT_TAG, text, style=style)


def _anchored(pattern: re.Pattern[str]) -> re.Pattern[str]:
    return re.compile(f"(?:{pattern.pattern})$")


def _fits_block(line: str) -> bool:
    return line == line.rstrip() and line.isprintable()


def _write_one_line_map(dumper: Any, values: Mapping[str, Any]) -> Any:
    return dumper.represent_mapping("tag:yaml.org,2002:map", values.items(), flow_style=True)


def _write_one_line_list(dumper: Any, values: Iterable[Any]) -> Any:
    return dumper.represent_sequence("tag:yaml.org,2002:seq", values, flow_style=True)


def _write_float(dumper: Any, number: float) -> Any:
    return dumper.represent_scalar("tag:yaml.org,2002:float", repr(number))


def _write_on(dumper: Any, _: _On) -> Any:
    return dumper.represent_scalar("tag:yaml.org,2002:bool", "on")


def _represent_long_number(dumper: _Dumper, number: LongNumber) -> Any:
    return dumper.represent_scalar("tag:yaml.org,2002:float", number.text)


_Dumper.add_representer(LongNumber, _represent_long_number)
_Dumper.add_representer(str, _write_text)
_Dumper.add_representer(_On, _write_on)
_Dumper.add_representer(float, _write_float)
_Dumper.add_representer(_OneLineMap, _write_one_line_map)
_Dumper.add_representer(_OneLineList, _write_one_line_list)
# Quote text that `document` would read as a number; YAML's own rules quote other cases.
_Dumper.add_implicit_resolver("tag:yaml.org,2002:int", _anchored(INTEGER), None)
_Dumper.add_implicit_resolver("tag:yaml.org,2002:float", _anchored(FLOAT), None)
_Dumper.ignore_aliases = lambda self, data: True


def _without_defaults(values: Mapping[str, Any], defaults: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values that differ from their defaults."""
    return {key: value for key, value in values.items() if value != defaults.get(key)}


def _unless_empty(key: str, value: Any) -> dict[str, Any]:
    return {key: value} if value else {}


def _keys_of(struct: Struct, **defaults: Any) -> dict[str, Any]:
    """Return the keys of a struct that differ from their defaults, each in one line."""
    values = to_recipe_keys(struct, **defaults).items()
    return {_On(key) if key == "on" else key: _in_line(value) for key, value in values}


def _in_line(value: Any) -> Any:
    if isinstance(value, Struct):
        write = _SHORT_FORMS.get(type(value))
        return write(value) if write else _record_value(value)
    if isinstance(value, tuple):
        return _OneLineList(value)
    return _OneLineMap(value) if isinstance(value, dict) else value


def _record_value(struct: Struct) -> Any:
    return _OneLineMap(_keys_of(struct))


def _short_form(struct: Struct, **first: Any) -> Any:
    """Return the keys of a struct with `first`, which is written alone if there are no others."""
    values = first | _keys_of(struct)
    return _OneLineMap(values) if len(values) > 1 else next(iter(values.values()))


def _rate_value(rate: Rate) -> Any:
    short = rate_text(rate.calls, rate.per)
    return short if short and rate.scope is RateScope.PROCESSOR else _record_value(rate)


def _join_value(join: Join) -> Any:
    """Return a join; `zip` is written only if the user chose it, as it differs from no rule."""
    has_mode = join.by_arrival or join.mode is not JoinMode.ZIP
    mode = {"mode": join.mode.value} if has_mode else {}
    values = mode | _unless_empty("by", join.by) | _keys_of(join)
    return values["mode"] if values.keys() == {"mode"} else _OneLineMap(values)


def _webhook_value(webhook: Webhook) -> Any:
    values = _keys_of(webhook)
    return _OneLineMap(values) if values.keys() - {"signature"} else values.get("signature", True)


_SHORT_FORMS: dict[type[Struct], Callable[[Any], Any]] = {
    Scale: lambda scale: _short_form(scale, min=scale.min, max=scale.max),
    Retry: lambda retry: _short_form(retry, max=retry.max),
    Join: _join_value,
    Delay: lambda delay: _record_value(delay) if delay.until else _short_form(delay),
    Canary: _short_form,
    Rate: _rate_value,
    Webhook: _webhook_value,
    Container: lambda container: _short_form(container, image=container.image),
}


def _in_order(keys: Iterable[Key], values: Mapping[str, Any]) -> dict[str, Any]:
    return {key.name: values[key.name] for key in keys if key.name in values}


def _processor_value(spec: ProcessorSpec, pinned: int, joins: Collection[str]) -> dict[str, Any]:
    sockets = {
        socket.name: _socket_value(socket, is_join=socket_name(spec.name, socket.name) in joins)
        for socket in canvases.own(spec)
    }
    values = {
        **_keys_of(
            spec, concurrency=0 if spec.network else default_concurrency(spec.scale, pinned)
        ),
        **({} if is_without_code(spec) else {"source": _source_value(spec)}),
        **canvases.to_recipe_keys(spec),
        # One line for each variable
        **_unless_empty("env", {name: _in_line(value) for name, value in spec.env.items()}),
        **_unless_empty("env_file", [*map(_env_file_value, spec.env_file)]),
        **_unless_empty("sockets", sockets),
    }
    return _in_order(PROCESSOR.keys, values)


def _env_file_value(file: EnvFile) -> Mapping[str, Any]:
    origin = {"shell": _OneLineList(file.shell)} if file.shell else {"path": file.path}
    return _OneLineMap(origin, secret=file.secret)


def _source_value(spec: ProcessorSpec) -> Mapping[str, Any]:
    source = spec.source
    line = shlex.join(source.command)
    is_plain = line == " ".join(source.command)
    is_default = source.kind is SourceKind.CODE and source.module == default_module(spec.name)
    usual = AUTO if source.kind is SourceKind.PROJECT else ""

    values = {
        "project": source.project,
        "snapshot": source.snapshot,
        "exclude": _OneLineList(source.exclude),
        "git": source.url,
        "ref": source.ref,
        "commit": source.commit,
        "command": line if is_plain else _OneLineList(source.command),
        "path": source.path,
        "module": "" if is_default else source.module,
        "celery": _celery_value(source.celery),
        "django": source.django,
        "watch": _OneLineList(source.watch),
        "code": source.code,
        "dependencies": "" if source.dependencies == usual else source.dependencies or "none",
        "extras": _OneLineList(source.extras),
        "groups": _OneLineList(source.groups),
    }

    is_short = source.kind in (SourceKind.COMMAND, SourceKind.PATH)
    present = {key: value for key, value in values.items() if value}
    return _OneLineMap(present) if is_short else present


def _celery_value(text: str) -> str | list[str]:
    """Return several command lines as a list, if each of its items would be one of them."""
    lines = text.split("\n")
    is_list = all(len(line.split()) > 1 and not line.rstrip().endswith("\\") for line in lines)
    return lines if lines[1:] and is_list else text


def _socket_value(spec: SocketSpec, *, is_join: bool) -> Any:
    values = {
        **(_keys_of_join(spec) if is_join else _keys_of(spec)),
        **(_keys_of_schedule(spec.schedule) if spec.schedule else {}),
        **_schema_keys(spec),
        **(_inline_keys(spec.inline) if spec.inline else {}),
    }
    is_short = not values.keys() - {"task"}
    if is_short:
        return spec.task or _OneLineMap()
    return _OneLineMap(_in_order(SOCKET_KEYS, values))


def _keys_of_schedule(schedule: Schedule) -> dict[str, Any]:
    return _keys_of(schedule, catchup=default_catchup(schedule.period))


def _keys_of_join(spec: SocketSpec) -> dict[str, Any]:
    """Return the keys of a socket that gets the default rule unless its recipe states one."""
    if spec.join.has_rule or spec.join.is_default:
        return _keys_of(structs.replace(spec, join=spec.join.declared))
    return _keys_of(spec) | {"join": _short_form(spec.join, mode=JoinMode.FORK_OR_ZIP.value)}


def _schema_keys(spec: SocketSpec) -> dict[str, Any]:
    schemas = {name: json.loads(text) for name, text in spec.schemas.items()}
    input_schema = {"schema": schemas.pop("")} if "" in schemas else {}
    arguments = {name: _OneLineMap({"schema": schema}) for name, schema in schemas.items()}
    return {**input_schema, **_unless_empty("arguments", _OneLineMap(arguments))}


def _inline_keys(inline: Inline) -> dict[str, Any]:
    is_json = inline.kind is InlineKind.JSON
    return {
        inline.kind.value: json.loads(inline.text, parse_float=read_number)
        if is_json
        else inline.text
    }


def _plug_value(plug: PlugSpec) -> Any:
    is_named = plug.name != plug_name(structs.replace(plug, name=""))
    values = _keys_of(plug if is_named else structs.replace(plug, name=""))
    if plug.gather and not plug.on_failure:
        values["on_failure"] = OnFailure.OMIT_ITEMS.value

    fits_arrow = values.keys() <= {"from", "to", "on", "route"}
    if plug.kind not in (PlugKind.RESULT, PlugKind.ERROR) or not fits_arrow:
        return _OneLineMap(values)
    source = f"{plug.source}:{plug.route}" if plug.route else plug.source
    return f"{source} {'!>' if plug.kind is PlugKind.ERROR else '->'} {plug.target}"


def _agent_value(agent: AgentSpec) -> Mapping[str, Any]:
    values = _keys_of(agent)
    ssh = {name: values.pop(name) for name in [*values] if name in ("user", "key")}
    return _OneLineMap(_in_order(AGENT.keys, values | _unless_empty("ssh", _OneLineMap(ssh))))
