"""Logins of browsers: with an API token, or with the password of an account."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from aiohttp import web

from flowctl.errors import Denied, NotFound
from flowctl.model.cluster.access import DAEMONS
from flowctl.services.access import accounts, tokens
from flowctl.services.control import Control, check_servers, open_control

VARIABLE = "FLOWCTL_TOKEN"
"""The environment variable with the token of a cockpit."""
_PATIENCE = 5.0


@dataclass(eq=False)
class Login:
    """A browser whose user has shown a valid token or password."""

    name: str
    environment: Mapping[str, str]
    """What the cockpits of this user need to connect."""
    check: Callable[[], object]
    """Raises `Denied` or `NotFound` if the token or the account is no longer valid; blocks."""
    windows: set[web.WebSocketResponse] = field(default_factory=set)
    was_opened: bool = False


def with_token(control: Control, secret: str) -> Login:
    """Log a user in with a token.

    Raises:
        Denied: the token is not valid.
    """
    check = partial(tokens.check, control, secret)
    return Login(check().name, {VARIABLE: secret}, check)


def with_password(control: Control, name: str, password: str) -> Login:
    """Log a user in with an account; both servers check the password.

    Raises:
        Denied: there is no such account, or it has another password.
    """
    check = partial(accounts.find, control, name)
    try:
        account = check()
        context = accounts.context_of(control, account, password)
        settings = replace(control.settings, state=context.state, broker=context.broker)
        with open_control(settings, name="flowctl ui", patience=_PATIENCE) as own:
            check_servers(own)
    except (Denied, NotFound) as error:
        raise Denied("wrong name or password") from error
    if account.role in DAEMONS:
        raise Denied(f"{name} is an account of a daemon")
    urls = {"FLOWCTL_STATE": context.state, "FLOWCTL_BROKER": context.broker}
    return Login(name, {**urls, "FLOWCTL_NETWORK": context.network}, check)
