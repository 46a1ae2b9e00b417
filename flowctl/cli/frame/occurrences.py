"""Each occurrence of an option on the command line; Typer keeps only the last value."""

from collections.abc import Container, Iterator, Sequence
from typing import Any, NamedTuple

from flowctl.cli.frame.effects import Purpose, marks_of
from flowctl.cli.frame.handled_options import HANDLED

_LEADING = f"{__name__}.leading"


class Given(NamedTuple):
    """One occurrence of an option on the command line."""

    option: Any
    name: str
    """As the user wrote it."""
    value: str
    """For a flag, `on` or `off`."""
    is_global: bool
    command: Any
    """That of the option; for a global option, the root."""

    def is_among(self, names: Container[str]) -> bool:
        """Return whether the option has one of these names."""
        return any(name in names for name in self.option.opts)

    def has_purpose(self, *purposes: Purpose) -> bool:
        """Return whether the option has one of these purposes."""
        return any(purpose in purposes for purpose in marks_of(self.command, self.option, Purpose))


def note_words(ctx: Any, words: Sequence[str]) -> None:
    """Keep the options among the words of a command or of the root, before Typer parses them."""
    if ctx.parent is None:
        HANDLED.clear()
    ctx.meta.setdefault(__name__, []).extend(_occurrences(ctx, words))


def given_options(ctx: Any) -> list[Given]:
    """Return the options of a command line in their order, the global ones first."""
    given: list[Given] = ctx.meta[__name__]
    return given


def note_line(ctx: Any, line: Sequence[str]) -> None:
    """Keep the options before the command, from the words in the order in which they were typed."""
    ctx.meta[_LEADING] = list(_occurrences(ctx, line))


def is_leading(ctx: Any, given: Given) -> bool:
    """Return whether an option stands before the command, as those of aliases and wrappers do."""
    return given in ctx.meta.get(_LEADING, ())


def _occurrences(ctx: Any, line: Sequence[str]) -> Iterator[Given]:
    known = {
        name: option
        for option in ctx.command.params
        for name in (*option.opts, *option.secondary_opts)
        if name.startswith("-")
    }

    words = list(line)
    is_global = ctx.parent is None
    while words and (word := words.pop(0)) != "--":
        is_long = word.startswith("--")
        name, equals, attached = word.partition("=") if is_long else (word[:2], "", word[2:])
        if (option := known.get(name)) is None:
            if is_global:  # the command begins
                return
        elif option.is_flag:
            value = "off" if name in option.secondary_opts else "on"
            yield Given(option, name, value, is_global, ctx.command)
            words[:0] = [f"-{attached}"] if attached and not is_long else []  # as in -yf FILE
        elif equals or attached or words:
            value = attached if equals or attached else words.pop(0)
            yield Given(option, name, value, is_global, ctx.command)
