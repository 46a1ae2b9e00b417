"""Parse recipes. All problems are reported at once, with line and column.

The text is read as YAML events and not with YAML's constructors, so that it cannot create objects.
Limits of length, nesting and aliases are checked while reading. Files are read only with the `read`
function of the caller.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import yaml
from msgspec import structs

from flowctl.errors import NotText, Problem, RecipeError
from flowctl.model.addresses import socket_name
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.load.applications import (
    Discover,
    has_application,
    with_applications,
    with_socket_names,
)
from flowctl.recipe.load.build import build, in_order
from flowctl.recipe.load.check import check
from flowctl.recipe.load.embedding import Networks, check_crossings, expand_networks
from flowctl.recipe.load.inheritance import Inheritance
from flowctl.recipe.load.layer_names import join_layer_names
from flowctl.recipe.load.layers import Layer
from flowctl.recipe.load.merging import (
    Merger,
    Removal,
    check_overrides,
    check_refinements,
    without_removed,
)
from flowctl.recipe.load.read import plain_value
from flowctl.recipe.load.read import read as read_by
from flowctl.recipe.load.tasks import Read
from flowctl.recipe.load.variables import Outside, Variables
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import (
    OVERRIDE,
    RESET,
    KeyValue,
    Listing,
    MappingNode,
    Node,
    Position,
    Scalar,
    child,
    entries_of,
    extent,
    resolve,
)
from flowctl.recipe.syntax.schema import RECIPE
from flowctl.recipe.syntax.yaml_errors import (
    Mistake,
    blank_after_colon,
    blank_in_key,
    explain,
    misplaced_blank,
)
lazy from flowctl.base.text import texts

LARGEST = 1_000_000
"""Maximum length of a recipe in characters."""
DEEPEST = 50
"""Maximum nesting."""
MOST_NODES = 100_000
"""Maximum number of keys and values; those of aliases count at every use."""
MOST_CHARACTERS = 10 * LARGEST
"""Maximum characters of all keys and values; those of aliases count at every use."""
LONGEST_PATH = 4_000
"""Maximum characters of the keys that lead to a value; messages repeat them for each value."""

_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
TOO_LONG = f"the recipe is longer than {LARGEST:,} characters"
TOO_MANY = f"the recipe has more than {MOST_NODES:,} keys and values"
TOO_DEEP = f"nested more than {DEEPEST} levels deep"
_SPACE_REMEDY = "type a plain space, or put the text into quotes"
_TEXT_TAGS = frozenset({None, "!", "tag:yaml.org,2002:str"})
_FORBIDDEN_CHARACTER = re.compile("[^\t\n\r -~\x85\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


@dataclass(frozen=True)
class Parsed:
    """A valid network, with what its documents say beyond it."""

    spec: NetworkSpec
    document: MappingNode
    """The merged document, with its variables inserted."""
    places: Mapping[str, Position]
    """The position of each path."""
    plug_paths: Mapping[str, str]
    """The path of each plug, by its name."""
    undefined: Mapping[str, str]
    """A sentence for each `${NAME}` that has stayed as text."""


def parse(
    text: str | bytes,
    *,
    source: str = "recipe",
    folder: str = "",
    read: Read | None = None,
    auto_concurrency: int = 1,
    networks: Networks | None = None,
    discover: Discover | None = None,
) -> NetworkSpec:
    """Return the network of a recipe.

    Relative folders are resolved from `folder`. `read` returns the text of a file, or None if it
    does not exist; with it, the functions of `path` sources are checked too. `concurrency: auto`
    means `auto_concurrency`. With `networks`, the use of other networks as processors is checked.
    `discover` finds the tasks of applications.

    Raises:
        RecipeError: the recipe is invalid; contains all problems.
    """
    return parse_layers(
        [read_layer(text, source, folder)],
        read=read,
        auto_concurrency=auto_concurrency,
        networks=networks,
        discover=discover,
    ).spec


def read_layer(text: str | bytes, source: str, folder: str) -> Layer:
    """Return the layer that a text describes.

    Raises:
        RecipeError: the text is not a document of a recipe.
    """
    notes = Notes()
    try:
        text = _decode(text)
        document = compose(text, notes, source=source)
    except _Unreadable as error:
        notes.problems.append(error.problem)
        problems = tuple(replace(problem, source="") for problem in notes.in_order())
        raise RecipeError(problems, source=source) from None
    if is_for_pyfi(document):
        raise RecipeError((_for_pyfi(document, source),), source=source)
    return Layer(document, source, folder, text, tuple(notes.problems))


def source_of(layers: Sequence[Layer]) -> str:
    """Return the name of merged layers, as a command line has it: `shop:app -f production.yaml`."""
    return join_layer_names(layer.source for layer in layers)


def parse_layers(
    layers: Sequence[Layer],
    outside: Outside | None = None,
    *,
    read: Read | None = None,
    auto_concurrency: int = 1,
    networks: Networks | None = None,
    discover: Discover | None = None,
    accepted: Collection[str] = (),
) -> Parsed:
    """Return the network of layers, which are merged in their order; see `parse`.

    Problems whose message is in `accepted` are ignored.
    """
    notes = Notes()
    notes.problems += (problem for layer in layers for problem in layer.problems)

    table = child(_merge(layers, _only_variables(layers), notes)[0], "variables")
    variables = Variables(table, outside or Outside(), notes)
    if not variables.are_complete:
        raise _error(notes.in_order(), layers, variables)

    documents = [variables.insert(layer.document) for layer in layers]
    is_application = any(map(has_application, documents))
    if is_application:
        documents = [*map(with_socket_names, documents)]

    document, removals, inheritance = _merge(layers, documents, notes)
    if len(layers) > 1 and not is_application:
        check_refinements(document, notes)

    folder = layers[0].folder
    values = read_by(RECIPE, document, "", notes)
    values = with_applications(values, folder, notes, discover, inheritance)
    if not is_application or (discover and not notes.problems):
        values = without_removed(values, removals, inheritance, notes)

    built = build(values, folder, notes, auto_concurrency=auto_concurrency, inheritance=inheritance)
    check(built.spec, notes, plug_paths=built.plug_paths, read=read)
    if networks and not notes.problems:
        expand_networks(built.spec, networks, notes, plug_paths=built.plug_paths)
        check_crossings(built.spec, networks, notes, plug_paths=built.plug_paths)

    check_overrides(document, inheritance, notes)
    if problems := [problem for problem in notes.in_order() if problem.message not in accepted]:
        raise _error(problems, layers, variables)

    plug_paths = dict(zip(map(plug_name, built.spec.plugs), built.plug_paths, strict=True))
    undefined = variables.undefined(document, [layer.source for layer in layers if layer.text])
    return Parsed(in_order(built.spec), document, notes.positions, plug_paths, undefined)


def _only_variables(layers: Sequence[Layer]) -> list[MappingNode]:
    """Return the documents with no other key than `variables`."""
    return [
        structs.replace(
            layer.document,
            entries=tuple(entry for entry in layer.document.entries if entry.key == "variables"),
        )
        for layer in layers
    ]


def _merge(
    layers: Sequence[Layer], documents: Sequence[MappingNode], notes: Notes
) -> tuple[MappingNode, list[Removal], Inheritance]:
    if len(layers) == 1 and RESET not in layers[0].text:
        return documents[0], [], Inheritance()
    merger = Merger({layer.source: layer.folder for layer in layers}, notes)
    return merger.merge(documents), merger.removals, merger.inheritance


def _error(
    problems: Sequence[Problem], layers: Sequence[Layer], variables: Variables
) -> RecipeError:
    """Return the error for problems, in the order of the layers."""
    numbers = {layer.source: number for number, layer in enumerate(layers)}
    texts_by_source = {layer.source for layer in layers if layer.text}
    has_several = len(layers) > 1

    def as_reported(problem: Problem) -> Problem:
        cause = variables.cause(Position(problem.line, problem.column, problem.source))
        if problem.source not in texts_by_source:
            problem = replace(problem, line=0, column=0)
        source = problem.source if has_several else ""
        return replace(problem, source=source, remedy=cause or problem.remedy)

    ordered = sorted(problems, key=lambda problem: numbers.get(problem.source, len(numbers)))
    return RecipeError(
        tuple(map(as_reported, ordered if has_several else problems)), source=source_of(layers)
    )


def resumed_sockets(document: Node) -> frozenset[str]:
    """Return the sockets that have `paused: false` in a valid document."""
    return frozenset(
        socket_name(processor.key, socket.key)
        for processor in entries_of(child(document, "processors"))
        for socket in entries_of(child(processor.value, "sockets"))
        if (paused := child(socket.value, "paused")) and plain_value(paused) is False
    )


def is_for_pyfi(node: Node) -> bool:
    """Return whether a document describes a network for PYFI, which `flowctl import` converts."""
    return isinstance(child(node, "network"), MappingNode)


def _for_pyfi(node: Node, source: str) -> Problem:
    position = next(entry.position for entry in entries_of(node) if entry.key == "network")
    message = "this file describes a network for PYFI, it is not a recipe"
    remedy = f"convert it: flowctl import {source}"
    return Problem(message, position.line, position.column, remedy=remedy)


def read_tree(text: str | bytes, notes: Notes, *, keep_last: bool = False) -> Node | None:
    """Return the tree of a text; None if it cannot be read, which is added to `notes`.

    Of duplicate keys the first is kept, or the last with `keep_last`.
    """
    try:
        return compose(_decode(text), notes, keep_last=keep_last)
    except _Unreadable as error:
        notes.problems.append(error.problem)
        return None


def spans(text: str) -> Iterator[tuple[Any, Any]]:
    """Yield the start and end of each token of a valid text; only comments are between them."""
    for token in yaml.scan(text, Loader=_LOADER):
        yield token.start_mark, token.end_mark


class _Unreadable(Exception):
    """The text cannot be parsed further."""

    def __init__(self, message: str, mark: Any = None, remedy: str = "") -> None:
        """`mark` is a position of YAML, whose lines and columns count from 0."""
        super().__init__(message)
        line, column = (mark.line + 1, mark.column + 1) if mark else (0, 0)
        self.problem = Problem(message, line, column, remedy=remedy)


def _decode(text: str | bytes) -> str:
    if len(text) > LARGEST:
        raise _Unreadable(TOO_LONG)
    if isinstance(text, bytes):
        text = _text_of(text)
    if forbidden := _FORBIDDEN_CHARACTER.search(text):
        line = text.count("\n", 0, forbidden.start())
        column = forbidden.start() - text.rfind("\n", 0, forbidden.start()) - 1
        character = (
            "a NUL" if forbidden[0] == "\0" else f"the control character U+{ord(forbidden[0]):04X}"
        )
        raise _Unreadable(
            f"a recipe is plain text, this one contains {character}", Position(line, column)
        )
    return text.removeprefix("\ufeff")


def _text_of(content: bytes) -> str:
    try:
        return texts.decode(content, "FILE")
    except NotText as error:
        position = Position(error.line - 1, error.column - 1)
        raise _Unreadable(error.reason, position, error.remedy) from error


def compose(
    text: str, notes: Notes, *, keep_last: bool = False, source: str | None = None
) -> MappingNode:
    """Return the tree of a text; report duplicate keys.

    Only the text of a layer, which has a `source`, may have the tags that control merging.
    """
    try:
        events = _single_document(yaml.parse(text, Loader=_LOADER))
        return _Composer(events, notes, keep_last=keep_last, source=source).document(text)
    except yaml.MarkedYAMLError as error:
        raise _unreadable(error, text) from error
    except yaml.YAMLError as error:
        raise _Unreadable(f"not YAML: {error}") from error


def _unreadable(error: yaml.MarkedYAMLError, text: str) -> _Unreadable:
    mark: Any = error.problem_mark or error.context_mark
    if "nesting depth" in str(error.problem):
        # YAML has a separate limit, because its scanner is ahead of the events counted here.
        return _Unreadable(TOO_DEEP, mark)
    begun = Position(error.context_mark.line + 1, 1) if error.context_mark else None
    position = Position(mark.line + 1, mark.column + 1)
    return _mistaken(explain(str(error.problem), error.context or "", begun, position, text))


def _mistaken(mistake: Mistake) -> _Unreadable:
    line = mistake.position.line - 1
    column = mistake.position.column - 1
    return _Unreadable(mistake.message, Position(line, column), mistake.remedy)


def _single_document(events: Iterator[Any]) -> Iterator[Any]:
    """Yield the events of the document; refuse a second one."""
    documents = 0
    for event in events:
        if not isinstance(event, _BOUNDARY_EVENTS):
            yield event
        elif isinstance(event, yaml.DocumentStartEvent) and (documents := documents + 1) > 1:
            raise _Unreadable("a recipe is one document", event.start_mark, "remove the line ---")


_BOUNDARY_EVENTS = (
    yaml.StreamStartEvent,
    yaml.StreamEndEvent,
    yaml.DocumentStartEvent,
    yaml.DocumentEndEvent,
)


class _Composer:
    """Builds a tree from events, within the limits."""

    def __init__(
        self, events: Iterator[Any], notes: Notes, *, keep_last: bool, source: str | None
    ) -> None:
        self._source = source or ""
        self._tags = () if source is None else (RESET, OVERRIDE)
        self._events = events
        self._notes = notes
        self._keep_last = keep_last
        self._anchors: dict[str, tuple[Node, int]] = {}
        """Each with its number of characters."""
        self._count = 0
        self._characters = 0

    def document(self, text: str) -> MappingNode:
        """Return the tree of the whole document."""
        first = next(self._events, None)
        if first is None or _is_blank(first):
            raise _Unreadable("the recipe is empty", remedy='begin with "network: NAME"')
        if not isinstance(first, yaml.MappingStartEvent):
            if mistake := misplaced_blank(text):
                raise _mistaken(mistake)
            raise _Unreadable(
                "a recipe is a mapping of keys", first.start_mark, 'begin with "network: NAME"'
            )

        _refuse_tag(first)
        root = self._node(first, "", 1)
        assert isinstance(root, MappingNode)

        for _ in self._events:  # this also refuses a second document
            pass
        return root

    def _node(self, event: Any, path: str, level: int) -> Node:
        if isinstance(event, yaml.AliasEvent):
            return self._alias(event, level)
        before = self._characters
        self._grow(1, len(getattr(event, "value", "")), level, event)
        node = self._new_node(event, path, level)
        if event.anchor:
            self._anchors[event.anchor] = node, self._characters - before
        return node

    def _new_node(self, event: Any, path: str, level: int) -> Node:
        if (tag := event.tag) in self._tags:
            event.tag = None
            return structs.replace(self._new_node(event, path, level), tag=tag)
        _refuse_tag(event)
        if isinstance(event, yaml.ScalarEvent):
            value = resolve(event.value) if _is_plain(event) else event.value
            return Scalar(self._position(event), event.value, value)
        if isinstance(event, yaml.SequenceStartEvent):
            return self._listing(event, path, level)
        return self._table(event, path, level)

    def _alias(self, event: Any, level: int) -> Node:
        if event.anchor not in self._anchors:
            raise _Unreadable(f"*{event.anchor} is not defined before this point", event.start_mark)
        node, characters = self._anchors[event.anchor]
        self._grow(node.size, characters, level + node.depth - 1, event)
        return node

    def _grow(self, size: int, characters: int, level: int, event: Any) -> None:
        """Count further nodes and characters, and refuse a document that exceeds a limit."""
        self._count += size
        self._characters += characters
        if self._characters > MOST_CHARACTERS:
            raise _Unreadable(
                f"with its aliases, the recipe is longer than {MOST_CHARACTERS:,} characters",
                event.start_mark,
                "use long texts less often, or move them into files of the code",
            )
        if self._count > MOST_NODES:
            raise _Unreadable(TOO_MANY, event.start_mark)
        if level > DEEPEST:
            raise _Unreadable(TOO_DEEP, event.start_mark)

    def _listing(self, start: Any, path: str, level: int) -> Listing:
        items: list[Node] = []
        while not isinstance(event := next(self._events), yaml.SequenceEndEvent):
            inner = f"{path}[{len(items)}]"
            if _is_plain(event) and (complaint := blank_after_colon(event.value)):
                self._notes.add(inner, complaint, _SPACE_REMEDY, position=self._position(event))
            items.append(self._node(event, inner, level + 1))
        return Listing(self._position(start), tuple(items), *extent(items))

    def _table(self, start: Any, path: str, level: int) -> MappingNode:
        entries: dict[str, KeyValue] = {}
        merged: list[Node] = []
        while not isinstance(event := next(self._events), yaml.MappingEndEvent):
            key = _key(event)
            self._grow(1, len(key), level, event)
            inner = f"{path}.{key}" if path else key
            if len(inner) > LONGEST_PATH:
                message = f"this key and those above it are longer than {LONGEST_PATH:,} characters"
                raise _Unreadable(message, event.start_mark, "use shorter keys")
            if _is_plain(event) and (complaint := blank_in_key(key)):
                self._notes.add(inner, complaint, _SPACE_REMEDY, position=self._position(event))

            value = self._node(next(self._events), inner, level + 1)
            if key == "<<" and not event.style:
                merged.append(value)
                continue

            if key in entries:
                self._report_duplicate(key, inner, entries[key].position, event)
            if key not in entries or self._keep_last:
                entries[key] = KeyValue(key, self._position(event), value)

        for entry in _merge_entries(merged):
            entries.setdefault(entry.key, structs.replace(entry, merged=True))
        size, depth = extent([entry.value for entry in entries.values()])
        return MappingNode(
            self._position(start), tuple(entries.values()), size + len(entries), depth
        )

    def _report_duplicate(self, key: str, path: str, first: Position, event: Any) -> None:
        remedy = f"the first is in line {first.line}"
        if self._keep_last:
            remedy += "; the last is used"
        self._notes.add(path, f'duplicate key "{key}"', remedy, position=self._position(event))

    def _position(self, event: Any) -> Position:
        mark = event.start_mark
        return Position(mark.line + 1, mark.column + 1, self._source)


def _merge_entries(nodes: list[Node]) -> Iterator[KeyValue]:
    """Return the entries merged with `<<`; the first of equal keys wins."""
    for node in nodes:
        tables = node.items if isinstance(node, Listing) else (node,)
        for table in tables:
            if not isinstance(table, MappingNode):
                position = table.position
                raise _Unreadable(
                    "<< accepts only mappings", Position(position.line - 1, position.column - 1)
                )
            yield from table.entries


def _is_plain(event: Any) -> bool:
    """Return whether an event is an unquoted text."""
    return isinstance(event, yaml.ScalarEvent) and event.style in {None, ""} and event.tag is None


def _key(event: Any) -> str:
    if not isinstance(event, yaml.ScalarEvent):
        raise _Unreadable("a key must be text", event.start_mark, "quote text with { } [ ] or *")
    _refuse_tag(event)
    return str(event.value)


def _refuse_tag(event: Any) -> None:
    if event.tag not in _TEXT_TAGS or (event.tag and not isinstance(event, yaml.ScalarEvent)):
        raise _Unreadable(
            f'the tag "{event.tag}" is not allowed', event.start_mark, "remove the tag"
        )


def _is_blank(event: Any) -> bool:
    return isinstance(event, yaml.ScalarEvent) and not event.value and not event.style
