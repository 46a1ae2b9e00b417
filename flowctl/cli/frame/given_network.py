"""`-n` on the command line: a command stays in that network, warns, or is refused.

A full name or an ID selects its object in any network, with a warning.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import typer

from flowctl.base.text.environments import environment_in_name, in_environment
from flowctl.base.text.formatting import first_of
from flowctl.cli.frame import effects
from flowctl.cli.frame.effects import Changes, Effect, Network
from flowctl.cli.frame.output import warn_ignored
from flowctl.cli.frame.session import CONNECT_TIMEOUT, Session, session_of
from flowctl.errors import FlowError, InvalidInput
from flowctl.output.render.basics.kinds import is_kind, kind_of, plural_of
from flowctl.services.control import Control, open_control
lazy from flowctl.services.calls import named_networks

_SHARED_KINDS = ("node", "agent", "scheduler", "channel")
_NAMING_OPTIONS = ("socket", "processor", "ran_by", "run", "into")
_NO_NAMES = ("data", "target", "new", "terms", "cron", "channels", "ids")
"""Arguments that are values, or may lead to another network on purpose."""
_ID = re.compile(r"[0-9a-f]{4,32}")
_MOST_IDS = 100
"""IDs whose networks are looked up, each with a query."""


def check(ctx: typer.Context, command: str, effect: Effect) -> None:
    """Check `-n` before a command runs.

    Raises:
        InvalidInput: the command would change other networks too.
    """
    session = session_of(ctx)
    words = list(_naming_words(ctx, command))
    if effect.changes is Changes.ALL:
        refuse_for_all(session, command)
    elif effect.network is Network.UNUSED:
        _warn(session, f"on `{command}`")
    elif kind := _shared_kind(ctx, command, words):
        _warn(session, f"on {plural_of(kind)}")
    elif effect.network is Network.SELECTS:
        session.on_open = partial(_check_names, session, command, words)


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


def _shared_kind(ctx: typer.Context, command: str, words: list[str]) -> str:
    """Return the kind that a command is given, if its objects are in no network."""
    head = words[0].partition("/")[0] if words else ""
    is_list = command in ("ls", "get") and words == [head]
    if not (is_kind(head) and kind_of(head) in (*_SHARED_KINDS, "network" if is_list else "")):
        return ""
    has_kinds = any("KIND" in (parameter.metavar or "") for parameter in ctx.command.params)
    is_for_agents = command in ("pause", "resume", "stop") and words != [head]
    return kind_of(head) if has_kinds or is_for_agents else ""


def naming_parameters(ctx: typer.Context) -> Iterator[tuple[str, bool]]:
    """Yield the parameters that may name objects, each with whether it is an argument."""
    for parameter in ctx.command.params:
        name = parameter.name or ""
        is_argument = parameter.param_type_name == "argument"
        if name not in _NO_NAMES if is_argument else name in _NAMING_OPTIONS:
            yield name, is_argument


def _naming_words(ctx: typer.Context, command: str) -> Iterator[str]:
    """Yield the arguments and the values of options that may name objects."""
    for name, is_argument in naming_parameters(ctx):
        value = ctx.params[name]
        for word in filter(None, value if isinstance(value, list | tuple) else [value]):
            if isinstance(word, int):
                yield f"change/{word}"
            elif is_argument and command in effects.NAMES_A_NETWORK and "/" not in word:
                yield "" if Path(word).is_file() else f"network/{word}"
            elif name == "into":
                yield f"network/{word}"
            elif "/" not in word or not Path(word).exists():
                yield word


def _check_names(session: Session, command: str, words: list[str], control: Control) -> None:
    kind = kind_of(words[0]) if len(words) > 1 and is_kind(words[0]) else ""
    named: list[str] = []
    possible: list[str] = []
    ids: list[str] = []

    # A missing object or right is reported by the command.
    with suppress(FlowError):
        for word in words[bool(kind) :]:
            head, slash, rest = word.partition("/")
            own_kind, name = (kind_of(head), rest) if slash and is_kind(head) else (kind, word)
            if own_kind == "network":
                named.append(name.partition("@")[0].partition("/")[0])
            elif own_kind == "change" and name.isdigit():
                named.append(named_networks.of_change(control, int(name)))
            elif _ID.fullmatch(name) and command not in ("send", "call"):
                ids.append(name)
            else:
                possible += named_networks.in_name(name)

        named += named_networks.of_calls(control, ids[:_MOST_IDS])
        if set(possible) - {session.flags.network}:
            named += sorted(set(possible) & set(named_networks.existing(control)))
        warn_of_others(session, named_networks.others(control, named))
