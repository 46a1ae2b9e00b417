"""The objects that the words of a command line name, by the `Names` of their parameters."""

from collections.abc import Container, Iterator
from typing import Any, NamedTuple

from flowctl.cli.frame.effects import Names, PathIf, marks_of
from flowctl.output.render.basics.kinds import is_kind, kind_of

_PARTS = ("processor", "socket", "task", "plug", "queue", "worker")
_FORMS: dict[Names, tuple[str, Container[str]]] = {
    Names.OBJECT: ("", (*_PARTS, "function", "functions")),
    Names.PROCESSORS: ("", (*_PARTS, "agent")),
    Names.NETWORK: ("network", ("network", "processor", "version", "rollout")),
    Names.VERSION: ("", ("network", "processor", "version")),
    Names.NEW_NETWORK: ("network", ()),
    Names.CALL: ("call", ("call", "run", "approval")),
    Names.CHANGE: ("change", ()),
}
"""The kind of a plain word, and the kinds that `KIND/` may give; other prefixes are networks."""


class Named(NamedTuple):
    """A word of a command line, which is `prefix + name`."""

    prefix: str
    kind: str
    """Empty for any part of a network."""
    name: str
    """Empty if the word is only a kind."""


def of_parameters(ctx: Any) -> Iterator[tuple[str, Names, list[Named]]]:
    """Yield each given parameter that names objects of networks, with its mark and its words."""
    for parameter in ctx.command.params:
        words = _words(ctx, parameter)
        tests = marks_of(ctx.command, parameter, PathIf)
        if not words or any(test.is_path(word) for test in tests for word in words):
            continue

        for names in marks_of(ctx.command, parameter, Names):
            if named := read(names, words):
                yield parameter.name, names, named


def has_arguments(ctx: Any) -> bool:
    """Return whether the arguments name objects; `delete calls` names only a kind."""
    for parameter in ctx.command.params:
        if parameter.param_type_name == "argument":
            (names,) = marks_of(ctx.command, parameter, Names)
            words = _words(ctx, parameter)
            if any([one.name for one in read(names, words)] or words):
                return True
    return False


def _words(ctx: Any, parameter: Any) -> list[str]:
    value = ctx.params.get(parameter.name)
    values = value if isinstance(value, list | tuple) else [value]
    return [str(word) for word in values] if value else []


def read(names: Names, words: list[str]) -> list[Named]:
    """Return the words of a parameter in their parts; none for paths, values and destinations.

    >>> read(Names.ADDRESS, ["app/shop"])
    [Named(prefix='app/', kind='network', name='shop')]
    >>> read(Names.OBJECT, ["app/price"])
    [Named(prefix='', kind='', name='app/price')]
    """
    first, *others = words or [""]
    match names:
        case Names.KIND:
            return [Named(word, "", "") for word in words]
        case Names.ADDRESS | Names.NETWORK_OR_ADDRESS if "/" in first:
            parts = (word.partition("/") for word in words)
            return [Named(head + slash, _kind(head), name) for head, slash, name in parts]
        case Names.NETWORK_OR_ADDRESS:
            return read(Names.NETWORK, words)
        case Names.ADDRESS:
            return _after_kind(first, others)
        case Names.PROCESSORS if others and first in ("network", "app"):
            return _after_kind(first, others)
        case _:
            return [_one(word, *_FORMS[names]) for word in words] if names in _FORMS else []


def _after_kind(word: str, names: list[str]) -> list[Named]:
    kind = _kind(word)
    return [Named(word, kind, ""), *(Named("", kind, name) for name in names)]


def _one(word: str, plain_kind: str, kinds: Container[str]) -> Named:
    head, slash, name = word.partition("/")
    if slash and _kind(head) in kinds:
        return Named(head + slash, _kind(head), name)
    return Named("", "" if slash else plain_kind, word)


def _kind(word: str) -> str:
    """Return the singular of a kind; commands have further ones, such as `page`."""
    return kind_of(word) if is_kind(word) else word
