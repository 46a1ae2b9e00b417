"""An option that is given takes effect; where it cannot, the command warns or is refused.

A command is refused if it would change other things than the user has selected. Only the command
line counts: defaults from a context or the environment apply where they can, without a warning.
"""

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import typer

from flowctl.base import exit_codes
from flowctl.base.config.cluster_use import PARENT_NETWORK
from flowctl.base.text.environments import VARIABLE
from flowctl.cli.frame.effects import (
    Changes,
    Effect,
    Prints,
    Purpose,
    Scope,
    UnusedWith,
    UnusedWithout,
    marks_of,
)
from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.handled_options import HANDLED
from flowctl.cli.frame.occurrences import Given, given_options, is_leading
from flowctl.cli.frame.output import print_message, warn_ignored
from flowctl.cli.frame.output_filters import compile_jq
from flowctl.cli.frame.session import BEFORE_COMMAND, Session, session_of
from flowctl.errors import InvalidInput
lazy from flowctl.cli.frame import given_environment, given_network, named_objects

_CHANGING = (Changes.SELECTED, Changes.ALL)
_ENDS_WITH_OUTPUT = (exit_codes.OK, exit_codes.UNHEALTHY, exit_codes.CHANGES)
_FOR_ROWS = ("--filter", "--sort", "--columns")
_FOR_OUTPUT = (*_FOR_ROWS, "--output", "--jq")
_NEVER_USED = {Prints.LISTING: (), Prints.DOCUMENT: _FOR_ROWS, Prints.TEXT: _FOR_OUTPUT}
_HANDLED_BY_USE = (*_FOR_OUTPUT, "--context")
_NARROWING = (Purpose.NARROWS, Purpose.GIVES_OBJECTS)
_SELECTING = (Purpose.SELECTS, *_NARROWING)


@contextmanager
def checked(ctx: typer.Context, declared: Effect) -> Iterator[None]:
    """Check the options before a command runs, and afterwards name those that it has not used.

    Raises:
        InvalidInput: the command would change other things than the options select, or the
            program of `--jq` is invalid.
    """
    if before_command := ctx.meta.get(BEFORE_COMMAND):
        before_command(ctx)
    session = session_of(ctx)
    given = given_options(ctx)
    command = ctx.command_path.partition(" ")[2]
    effect = _effect_of(ctx, declared, given)
    _check_repeats(ctx, effect, given)
    _check_empty(ctx, effect, given)
    _check_rows(session.flags, effect, given, command)
    if session.flags.jq and effect.prints is not Prints.TEXT:
        compile_jq(session.flags.jq)  # its first use comes after the change
    _check_confirmation(session)
    _check_combinations(ctx, given)
    if _may_have_environment(given):
        given_environment.enter(ctx, command, effect, given)
    if session.flags.network:
        given_network.check(ctx, command, effect)
    _warn_of_unused(session.flags, given, _NEVER_USED[effect.prints], f"on `{command}`")
    try:
        yield
    except typer.Exit as end:
        if end.exit_code in _ENDS_WITH_OUTPUT:
            _warn_of_unused(session.flags, given, _HANDLED_BY_USE, f"on this use of `{command}`")
        raise
    _warn_of_unused(session.flags, given, _HANDLED_BY_USE, f"on this use of `{command}`")


def _may_have_environment(given: Sequence[Given]) -> bool:
    has_variable = VARIABLE in os.environ or PARENT_NETWORK in os.environ
    return has_variable or any(one.is_among(["--environment"]) for one in given)


def _last(given: Sequence[Given], name: str) -> str:
    """Return the value of an option that counts; empty if it is not given."""
    return next((one.value for one in reversed(given) if name in one.option.opts), "")


def _effect_of(ctx: typer.Context, declared: Effect, given: Sequence[Given]) -> Effect:
    """Return the effect of a command with the given options."""
    purposes = (
        purpose for one in ctx.command.params for purpose in marks_of(ctx.command, one, Purpose)
    )
    is_enabled = Purpose.ENABLES_CHANGE not in purposes or any(
        one.has_purpose(Purpose.ENABLES_CHANGE) for one in given
    )
    if _last(given, "--dry-run") or not is_enabled:
        return declared._replace(changes=Changes.NOTHING)
    return declared


def _has_names(ctx: typer.Context, given: Sequence[Given]) -> bool:
    by_option = any(one.value and one.has_purpose(Purpose.GIVES_OBJECTS) for one in given)
    return by_option or named_objects.has_arguments(ctx)


def _check_repeats(ctx: typer.Context, effect: Effect, given: Sequence[Given]) -> None:
    """Object to an option, or a key of one, with several values of which only the last counts.

    One before the command is a default, as in `alias f="flowctl -n shop"`, and may be replaced.
    """
    by_option = defaultdict[tuple[Any, str], list[Given]](list)
    for one in given:
        if not one.option.multiple:
            by_option[one.option, ""].append(one)
        elif one.has_purpose(Purpose.KEYED):
            key, equals, _ = one.value.partition("=")
            by_option[one.option, equals and f" {key}"].append(one)

    for (_, key), (*earlier, last) in by_option.items():
        if not (replaced := [one for one in earlier if one.value not in ("", last.value)]):
            continue

        is_default = all(is_leading(ctx, one) for one in replaced)
        is_selection = effect.changes is not Changes.NOTHING and last.has_purpose(*_SELECTING)
        if is_selection and not (is_default and last.value):
            raise InvalidInput(
                f"{last.name}{key} takes one value, but is given several times: "
                "nothing was changed",
                remedy=_remedy_for_repeat(effect, last),
            )

        # Values are not shown: they may be secret.
        name = replaced[0].name
        where = f"before another {last.name}{key}"
        warn_ignored(session_of(ctx).flags, {f"{name}{key}": True}, where)
        HANDLED.discard(name)  # the last one may be unused too


def _remedy_for_repeat(effect: Effect, option: Given) -> str:
    if option.is_among(["--network"]) and effect.scope is Scope.LOGIN:
        return f"separate the names with commas: {option.name} shop,orders"
    return "run the command once for each value"


def _check_empty(ctx: typer.Context, effect: Effect, given: Sequence[Given]) -> None:
    """Object to an empty value, as from an unset variable, that is the same as no option.

    An empty selection would select everything.
    """
    last = {one.option: one for one in given}
    for one in (one for one in given if one.option.multiple or one is last[one.option]):
        is_selection = not one.value.strip() and one.has_purpose(*_NARROWING)
        if not (is_selection or one.value == one.option.default == ""):
            continue
        if is_selection and effect.changes in _CHANGING and not _has_names(ctx, given):
            raise InvalidInput(
                f"{one.name} is empty: nothing was changed",
                remedy=f"give a value, or omit {one.name}",
            )
        warn_ignored(session_of(ctx).flags, {one.name: True}, "without a value")


def _check_rows(flags: Flags, effect: Effect, given: Sequence[Given], command: str) -> None:
    """Refuse a change with options that seem to choose its objects, but apply only to listings."""
    has_order = flags.sort and _last(given, "--limit")
    if effect.changes in _CHANGING and (flags.filter or has_order):
        option = "--filter" if flags.filter else "--sort"
        raise InvalidInput(
            f"{option} applies to listings, and cannot select what `{command}` changes: "
            "nothing was changed",
            remedy=f"list the objects with {option} and -o name, and give their names",
        )


def _check_combinations(ctx: typer.Context, given: Sequence[Given]) -> None:
    command_options = [one for one in given if not one.is_global]
    names = {name for one in command_options for name in one.option.opts}
    names |= {f"{name} {one.value}" for one in command_options for name in one.option.opts}

    for option in dict.fromkeys(one.option for one in command_options):
        reason = ""
        for needed in marks_of(ctx.command, option, UnusedWithout):
            if names.isdisjoint(needed.options):
                reason = f"without {' or '.join(needed.options)}"
        for others in marks_of(ctx.command, option, UnusedWith):
            if present := [other for other in others.options if other in names]:
                reason = f"with {present[0]}"

        if reason:
            name = max(option.opts, key=len)
            print_message(session_of(ctx).flags, f"warning: {name} has no effect {reason}")


def _check_confirmation(session: Session) -> None:
    if name := session.flags.confirm:
        settings = session.own_settings
        if not settings.production:
            where = f"in context {settings.context}, which is not marked as production"
            warn_ignored(session.flags, {"--confirm": True}, where)
        elif name != settings.context:
            warn_ignored(
                session.flags, {f"--confirm {name}": True}, f"in context {settings.context}"
            )


def _warn_of_unused(flags: Flags, given: Sequence[Given], names: Sequence[str], where: str) -> None:
    """Warn of those among some global options that are given, and not handled."""
    # `graph --output` is an option of that command.
    global_ones = [one for one in given if one.is_global]
    for name in names:
        value = _last(global_ones, name)
        option = f"-o {value}" if name == "--output" else name
        if value and option != "-o table" and option not in HANDLED:
            warn_ignored(flags, {option: True}, where)
