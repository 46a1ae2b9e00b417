"""`--environment` and its variable: a command uses the copies, warns, or is refused.

This module only gives the words of a command line the names of the copies. What protects
production is the control of the session, which finds and changes nothing else.
"""

from collections.abc import Sequence
from pathlib import Path

import typer
from msgspec.structs import replace

from flowctl.base.text.environments import PRODUCTION, in_environment
from flowctl.cli.frame import effects
from flowctl.cli.frame.effects import Changes, Effect, Network
from flowctl.cli.frame.given_network import naming_parameters
from flowctl.cli.frame.occurrences import Given
from flowctl.cli.frame.output import warn_ignored
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import InvalidInput
from flowctl.model.addresses import has_network
from flowctl.output.render.basics.kinds import is_kind, kind_of
lazy from flowctl.base.text import environments

_LISTINGS = frozenset({"ls", "errors"})
"""Words of the commands that list or select objects of all apps."""
_NEW_LOGINS = ("token add", "user add")
_NEW_NETWORKS = {"copy network": "target", "rename network": "new"}
"""By command, the argument that names a new network."""


def enter(ctx: typer.Context, command: str, effect: Effect, given: Sequence[Given]) -> None:
    """Prepare a command for the selected environment, if there is one.

    Raises:
        InvalidInput: its name is empty or invalid, or the command would change production.
    """
    session = session_of(ctx)
    for option in given:
        if option.is_among(["--environment"]):
            environments.parse(option.value.strip(), "--environment")

    if not (environment := session.own_settings.environment_name):
        is_production = session.flags.environment == PRODUCTION
        if is_production and effect.network is Network.SELECTS:
            has_all = any(option.is_among(["--all"]) for option in given)
            session.omits_copies = has_all or not _LISTINGS.isdisjoint(command.split())
        return

    if effect.network is Network.SELECTS:
        _rename_arguments(ctx, command, environment)
        _rename_networks(session, environment)
        return

    session.is_for_cluster = True
    if command in _NEW_LOGINS:
        _limit_login(ctx, environment)
    elif effect.changes is Changes.NOTHING or command in effects.IN_ANY_ENVIRONMENT:
        warn_ignored(session.flags, {"--environment": session.flags.environment}, f"on `{command}`")
    else:
        raise InvalidInput(
            f"environment {environment} is selected, but `{command}` concerns the whole cluster: "
            "nothing was changed",
            remedy=f"add --environment {PRODUCTION}",
        )


def _limit_login(ctx: typer.Context, environment: str) -> None:
    """Limit a new token or account to the environment."""
    tasks = [name for text in ctx.params["socket"] or () for name in text.split(",")]
    if short := [name for name in tasks if not has_network(name)]:
        raise InvalidInput(f"the task {short[0]} needs its app here", remedy="write APP/TASK")
    ctx.params["socket"] = [environments.address_in(name, environment) for name in tasks]
    _rename_networks(session_of(ctx), environment, default="" if tasks else "*")


def _rename_networks(session: Session, environment: str, default: str = "") -> None:
    names = (session.flags.network or default).split(",")
    renamed = ",".join(in_environment(name, environment) for name in names)
    session.flags = replace(session.flags, network=renamed)


def _rename_arguments(ctx: typer.Context, command: str, environment: str) -> None:
    parameters = dict(naming_parameters(ctx))
    if command in _NEW_NETWORKS:
        parameters[_NEW_NETWORKS[command]] = True

    arguments = [word for name in parameters if parameters[name] for word in _words(ctx, name)]
    has_kind = len(arguments) > 1 and is_kind(arguments[0])
    of_arguments = kind_of(arguments[0]) if has_kind else ""
    if command in effects.NAMES_A_NETWORK:
        of_arguments, has_kind = "network", False

    for name, is_argument in parameters.items():
        kind = of_arguments if is_argument else "network" if name == "into" else ""
        words = []
        for word in _words(ctx, name):
            is_kept = (is_argument and has_kind) or _is_path(word, command)
            has_kind &= not is_argument
            words.append(word if is_kept else _renamed(word, kind, environment))

        if words:
            value = ctx.params[name]
            ctx.params[name] = words[0] if isinstance(value, str) else type(value)(words)


def _words(ctx: typer.Context, name: str) -> list[str]:
    value = ctx.params[name]
    values = value if isinstance(value, list | tuple) else [value]
    return [word for word in values if isinstance(word, str)] if value else []


def _is_path(word: str, command: str) -> bool:
    """Return whether a word names a file or code; a folder may have the name of its app."""
    if ":" in word or word.endswith((".yaml", ".yml", ".py")):
        return True
    return Path(word).is_file() or (command in ("plan", "apply", "diff", "run") and "@" not in word)


def _renamed(word: str, kind: str, environment: str) -> str:
    """Return a word with the name of the copy in place of the network that it contains.

    >>> [_renamed(word, "", "pr") for word in ("shop/price=2", "shop@7", "app/shop", "price.do")]
    ['shop--pr/price=2', 'shop--pr@7', 'app/shop--pr', 'price.do']
    >>> _renamed("shop", "network", "pr")
    'shop--pr'
    """
    head, slash, rest = word.partition("/")
    if slash and is_kind(head):
        return f"{head}/{_renamed(rest, kind_of(head), environment)}"
    return environments.name_in(word, environment, is_network=kind == "network")
