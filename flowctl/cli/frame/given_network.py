"""`-n` on the command line: a command stays in that network, warns, or is refused.

A full name or an ID selects its object in any network, with a warning.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain

import typer

from flowctl.base.text.environments import environment_in_name, in_environment
from flowctl.base.text.formatting import first_of
from flowctl.cli.frame.effects import Changes, Effect, Names, Scope
from flowctl.cli.frame.output import warn_ignored
from flowctl.cli.frame.session import CONNECT_TIMEOUT, Session, session_of
from flowctl.errors import FlowError, InvalidInput
from flowctl.output.render.basics.kinds import plural_of
from flowctl.services.control import Control, open_control
lazy from flowctl.cli.frame import named_objects
lazy from flowctl.services.calls import named_networks

_SHARED_KINDS = ("node", "agent", "scheduler", "channel")
_ADDRESSES = (Names.ADDRESS, Names.NETWORK_OR_ADDRESS)
_KINDS_WITH_IDS = ("call", "run", "approval", "wait")
_MOST_IDS = 100
"""IDs whose networks are looked up, each with a query."""


def check(ctx: typer.Context, command: str, effect: Effect) -> None:
    """Check `-n` before a command runs.

    Raises:
        InvalidInput: the command would change other networks too.
    """
    session = session_of(ctx)
    parameters = [(names, words) for _, names, words in named_objects.of_parameters(ctx)]
    kinds = (words[0].kind for names, words in parameters if names in _ADDRESSES)

    if effect.changes is Changes.ALL:
        refuse_for_all(session, command)
    elif effect.scope in (Scope.CLUSTER, Scope.ANYWHERE):
        ignore(session, f"on `{command}`")
    elif (kind := next(kinds, "")) in _SHARED_KINDS:
        ignore(session, f"on {plural_of(kind)}")
    elif effect.is_in_networks:
        compared = (words for names, words in parameters if names is not Names.NEW_NETWORK)
        session.on_open = partial(_check_names, session, [*chain(*compared)])


def ignore(session: Session, where: str) -> None:
    """Warn that `-n` has no effect on the whole command; `where` ends the sentence."""
    session.on_open = None
    _warn(session, where)


def refuse_for_all(session: Session, command: str) -> None:
    """Refuse a command that concerns all networks, unless `-n` names the only one.

    Raises:
        InvalidInput: there are other networks.
    """
    if not session.flags.network:
        return

    others = []
    # The command reports an unreadable database itself; `down` does not even need one.
    with (
        suppress(FlowError),
        open_control(session.settings, name="flowctl", connect_timeout=CONNECT_TIMEOUT) as control,
    ):
        others = named_networks.others(control, named_networks.existing(control))

    if others:
        raise InvalidInput(
            f"-n {session.flags.network} cannot limit `{command}`, which also concerns "
            f"{first_of(others)}: nothing was changed",
            remedy="omit -n",
        )
    _warn(session, f"on `{command}`")


def check_recipes(
    session: Session, control: Control, changed: Iterable[str], unchanged: Iterable[str]
) -> None:
    """Check the networks of recipes, which have their own names.

    Raises:
        InvalidInput: another network than that of `-n` would be changed.
    """
    if not session.flags.network:
        return
    changed = [in_environment(name, control.environment) for name in changed]
    if others := named_networks.others(control, changed):
        selected = session.flags.network
        switch = f"--environment {environment_in_name(selected) or selected}"
        raise InvalidInput(
            f"-n selects {session.flags.network}, but this would change {first_of(others)}: "
            "nothing was changed",
            remedy="omit -n" if control.environment else f"omit -n; for a copy, use {switch}",
        )
    warn_of_others(session, named_networks.others(control, unchanged))


def warn_of_others(session: Session, networks: Iterable[str]) -> None:
    """Warn that a command concerns these networks, except for the one that `-n` selects."""
    others = [name for name in networks if name != session.flags.network]
    if others and session.flags.network:
        _warn(session, f"on what belongs to {first_of(others)}")


def check_caller(session: Session, networks: Sequence[str]) -> None:
    """Warn if a token or an account has not got the networks of `-n`, but those of its tasks."""
    if set(session.flags.network.split(",")) - {"", *networks}:
        _warn(session, "on a caller, which belongs to the apps of its tasks")


def _warn(session: Session, where: str) -> None:
    warn_ignored(session.flags, {f"-n {session.flags.network}": True}, where)


def _check_names(session: Session, words: list[named_objects.Named], control: Control) -> None:
    named: list[str] = []
    possible: list[str] = []
    ids: list[str] = []

    # A missing object or right is reported by the command.
    with suppress(FlowError):
        for _, kind, name in words:
            if kind == "network":
                named.append(name.partition("@")[0].partition("/")[0])
            elif kind == "change" and name.isdigit():
                named.append(named_networks.of_change(control, int(name)))
            elif kind in _KINDS_WITH_IDS and name and not named_networks.in_name(name):
                ids.append(name)
            else:
                possible += named_networks.in_name(name)

        named += named_networks.of_calls(control, ids[:_MOST_IDS])
        if set(possible) - {session.flags.network}:
            named += sorted(set(possible) & set(named_networks.existing(control)))
        warn_of_others(session, named_networks.others(control, named))
