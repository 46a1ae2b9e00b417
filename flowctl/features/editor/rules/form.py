"""The settings of a network as forms, generated from the grammar of recipes. Pure.

A form shows one mapping of a recipe, which its path names: `()` is the network,
`("processors", "price")` a processor, and `("processors", "price", "retry")` its retries. Plugs
have their names instead of numbers.

The grammar is the tree of `Key`s with the `Kind` of each value (`recipe/syntax/kinds.py`). A change
is a `Setting`: it is put into the network's recipe (`form_document.py`), which is then read like a
file, so forms and files have the same checks. `views/form.py` shows the fields.
"""

import re
from collections.abc import Sequence
from typing import Any

from msgspec import UNSET, Struct, structs

from flowctl.errors import InvalidInput, RecipeError, Refused
from flowctl.features.editor.rules.form_document import (
    Path,
    Values,
    from_form_document,
    kind_of,
    part,
    replace_at,
    to_form_document,
)
from flowctl.features.editor.rules.form_text import describe_kind, format_value, parse_value
from flowctl.model.addresses import SocketName, socket_name, split_socket
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.hidden_variables import shown_network
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.load import canvases
from flowctl.recipe.load.build import KEYS_OF_EMBEDDED
from flowctl.recipe.load.nodes import INLINE
from flowctl.recipe.load.validate import from_values
from flowctl.recipe.syntax.kinds import Forms, Key, Kind, MapOf, Plain, RecordKind, Variants
from flowctl.recipe.syntax.schema import PLUG, PROCESSOR
lazy from flowctl.recipe.syntax import scalars

_ONLY_FOR = {
    **{
        key: frozenset(str(type_) for type_, keys in canvases.TAKES.items() if key in keys)
        for key in canvases.KEYS
    },
    **dict.fromkeys(INLINE, frozenset({"data"})),
    "routes": frozenset({"router"}),
}
"""The types of processors that accept each of these keys; all types accept the other keys."""

_LONG = frozenset({"code", "csv"})
"""Keys whose values are files rather than words."""


class Setting(Struct, frozen=True):
    """A value that a form sets."""

    path: Path
    value: Any = UNSET
    """As in a recipe; unset for the default."""


class Field(Struct, frozen=True, kw_only=True):
    """One line of a form."""

    name: str
    """The key in recipes, or the name of an entry."""
    text: str = ""
    """Its value; empty for the default."""
    help: str = ""
    default: str = ""
    expects: str = ""
    """The expected value, such as `a duration such as 30s`."""
    choices: tuple[str, ...] = ()
    """Possible values, if there are few."""
    is_typed: bool = True
    """Whether its value is changed as text."""
    is_text: bool = False
    """Whether line ends belong to its value."""
    is_long: bool = False
    """Whether the text may need several lines."""
    has_form: bool = False
    """Whether its parts have a form."""
    is_entry: bool = False
    """Whether it is an entry of a mapping, with a name that its author chose."""
    is_new: bool = False
    """Whether it adds an entry to a mapping."""


_FIRST = frozenset({"type", "source", "sockets"})
"""Keys of a processor that forms begin with.

In recipes, `sockets`, which contain the schedules, come last.
"""


def fields(spec: NetworkSpec, path: Path, settings: Sequence[Setting] = ()) -> tuple[Field, ...]:
    """Return the form of a part of a network after some settings; empty if it does not exist."""
    document = _document_after(shown_network(spec), settings)
    section = part(document, path)
    if section is None:
        return ()

    keys, values = section
    if isinstance(keys, MapOf):
        return (
            *(_entry_field(keys, name, value) for name, value in values.items()),
            _new_entry_field(keys),
        )

    left_out = _excluded_keys(document, path) - values.keys()
    defaults = {key.name: key.default or ("required" if key.required else "") for key in keys.keys}

    return tuple(
        structs.replace(
            _field_of(key.kind, key.name, values.get(key.name, UNSET)),
            help=key.doc,
            default=defaults[key.name],
            choices=_choices_of(spec, key),
        )
        for key in sorted(keys.keys, key=lambda key: key.name not in _FIRST)
        if key.name not in left_out
    )


def set_text(
    spec: NetworkSpec, path: Path, field: Field, text: str, settings: Sequence[Setting] = ()
) -> Setting:
    """Return the setting for the text of a field; an empty text restores the default.

    Raises:
        RecipeError: the text is no value of the field.
        InvalidInput: a new entry has no value, or its name is in use.
        Refused: another user deleted the object.
    """
    section = part(_document_after(spec, settings), path)
    if section is None:
        raise Refused(f"{'.'.join(path)} does not exist any more")
    keys, values = section
    if field.is_new:
        assert isinstance(keys, MapOf), "only mappings have new entries"
        name, value = _named_value(keys, text.strip())
        if name in values:
            raise InvalidInput(f"{name} exists", remedy="choose another name")
        return Setting((*path, name), value)
    value = parse_value(kind_of(keys, field.name), text) if text.strip() else UNSET
    return Setting((*path, field.name), value)


def with_settings(
    spec: NetworkSpec, settings: Sequence[Setting], *, folder: str = "", auto_concurrency: int = 1
) -> NetworkSpec:
    """Return a network after settings of forms.

    Relative folders are resolved from `folder`, and `concurrency: auto` means `auto_concurrency`.

    Raises:
        RecipeError: the network is invalid.
    """
    values = from_form_document(_document_after(spec, settings))
    source = f"network {spec.name}"
    changed = from_values(values, source=source, folder=folder, auto_concurrency=auto_concurrency)
    paths = {setting.path for setting in settings}
    present = {
        processor.name: processor.concurrency
        for processor in spec.processors
        if ("processors", processor.name, "concurrency") not in paths
    }
    processors = tuple(
        _with_concurrency(processor, present.get(processor.name, 0))
        for processor in changed.processors
    )
    return structs.replace(changed, processors=processors, comments=spec.comments)


def _with_concurrency(spec: ProcessorSpec, present: int) -> ProcessorSpec:
    """Return a processor with its present concurrency, unless its new settings need another one.

    A recipe leaves out the default concurrency, which depends on the deployments and on `scale`.
    """
    if spec.network:
        return spec
    most = spec.scale.max if spec.scale else present
    return structs.replace(spec, concurrency=max(spec.concurrency, min(present, most)))


def _document_after(spec: NetworkSpec, settings: Sequence[Setting]) -> Values:
    document = to_form_document(spec)
    for setting in settings:
        document = replace_at(document, setting.path, setting.value)
    return document


def is_about(error: RecipeError, setting: Setting) -> bool:
    """Return whether an error is about a setting itself.

    The other errors are about settings that it needs or contradicts.
    """
    path = setting.path
    is_object = isinstance(setting.value, dict) and not object_at(path)[2]
    if is_object or setting.value == {}:  # which get their settings one by one
        return False
    own_path = ".".join(("plugs", *path[2:]) if path[0] == "plugs" else path)
    problem_paths = [re.sub(r"^plugs\[\d+\]", "plugs", problem.path) for problem in error.problems]
    return any(
        not problem_path or f"{problem_path}.".startswith((f"{own_path}.", f"{own_path}["))
        for problem_path in problem_paths
    )


def path_of(kind: str, name: str) -> Path:
    """Return the path of the form of an object.

    >>> path_of("socket", "price.total"), path_of("network", "shop")
    (('processors', 'price', 'sockets', 'total'), ())
    """
    owner, short_name = split_socket(SocketName(name))
    if kind == "socket":
        return ("processors", owner, "sockets", short_name)
    return () if kind == "network" else (f"{kind}s", name)


def object_at(path: Path) -> tuple[str, str, Path]:
    """Return the kind and the name of the object that a path leads to, and the rest of the path.

    >>> object_at(("processors", "price", "sockets", "total", "join"))
    ('socket', 'price.total', ('join',))
    >>> object_at(("agents",))
    ('network', '', ('agents',))
    """
    if path[2:3] == ("sockets",) and path[3:]:
        return "socket", socket_name(path[1], path[3]), path[4:]
    return (path[0][:-1], path[1], path[2:]) if path[1:] else ("network", "", path)


def follow_path(path: Path, before: NetworkSpec, after: NetworkSpec) -> Path:
    """Return a path after a change, which may have given a plug another name."""
    names = [plug_name(plug) for plug in after.plugs]
    if path[:1] != ("plugs",) or not path[1:] or path[1] in names:
        return path
    earlier_names = {plug_name(plug) for plug in before.plugs}
    new = next((name for name in names if name not in earlier_names), path[1])
    return ("plugs", new, *path[2:])


def _field_of(kind: Kind, name: str, value: Any) -> Field:
    is_typed = not isinstance(kind, RecordKind | MapOf | Variants)
    has_keys = isinstance(kind, Forms) and isinstance(kind.long, RecordKind)
    return Field(
        name=name,
        text="" if value is UNSET else _value_summary(kind, value),
        expects=describe_kind(kind),
        is_typed=is_typed,
        is_text=isinstance(kind, Plain | Forms),
        is_long=name in _LONG or (isinstance(value, str) and "\n" in value),
        has_form=has_keys or not is_typed,
    )


def _choices_of(spec: NetworkSpec, key: Key) -> tuple[str, ...]:
    """Return the possible values of a key: words, or objects of the network."""
    if not isinstance(key.kind, Plain):
        return ()
    if key.kind in (scalars.END, scalars.ADDRESS):
        return tuple(
            socket_name(owner.name, socket.name)
            for owner in spec.processors
            for socket in owner.sockets
        )
    if key.name == "processor":
        return tuple(processor.name for processor in spec.processors)
    return (
        ("true", "false") if key.kind is scalars.BOOLEAN else tuple(key.kind.json.get("enum", ()))
    )


def _value_summary(kind: Kind, value: Any) -> str:
    """Return a value as text; of objects only the names."""
    has_objects = isinstance(kind, MapOf) and (kind.value is PLUG or _may_be_empty(kind.value))
    return ", ".join(value) if has_objects else format_value(kind, value)


def _entry_field(keys: MapOf, name: str, value: Any) -> Field:
    kind = keys.value.long if isinstance(keys.value, Forms) else keys.value
    help_text = kind.title.capitalize() + "." if isinstance(kind, RecordKind) else ""
    return structs.replace(_field_of(keys.value, name, value), help=help_text, is_entry=True)


def _new_entry_field(keys: MapOf) -> Field:
    expects = f"NAME: VALUE. The value is {describe_kind(keys.value)}"
    if keys.value is PLUG:
        expects = PLUG.short.expects
    elif _may_be_empty(keys.value):
        expects = keys.key.expects
    field = _field_of(keys.value, "+", UNSET)
    return structs.replace(
        field, default="add", help="Add an entry.", expects=expects, is_typed=True, is_new=True
    )


def _may_be_empty(kind: Kind) -> bool:
    """Return whether an entry may be added by its name alone.

    That is so if its settings have a form or a default.
    """
    if isinstance(kind, Forms):
        return isinstance(kind.long, RecordKind) and not any(key.required for key in kind.long.keys)
    return isinstance(kind, RecordKind)


def _named_value(keys: MapOf, text: str) -> tuple[str, Any]:
    """Return the name and the value of a new entry."""
    if keys.value is PLUG:
        return text, parse_value(PLUG, text)
    name, colon, value = text.partition(":")
    name = str(parse_value(keys.key, name))
    if not colon and _may_be_empty(keys.value):
        return name, {}
    if not value.strip():
        raise InvalidInput(f'"{text}" has no value', remedy="write NAME: VALUE")
    return name, parse_value(keys.value, value)


def _excluded_keys(document: Values, path: Path) -> set[str]:
    """Return the keys that a processor's type does not accept, or that only recipe files have."""
    if path[:1] != ("processors",) or not path[1:]:
        return set() if path else {"source", "env", "env_file", "variables"}
    owner = document["processors"][path[1]]
    if "network" in owner and not path[2:]:
        return {key.name for key in PROCESSOR.keys} - KEYS_OF_EMBEDDED
    type_ = owner.get("type", "task")
    return {"open_sockets", *(key for key, types in _ONLY_FOR.items() if type_ not in types)}
