"""Create, check and delete tokens of the HTTP API."""

import re
import secrets
from collections.abc import Sequence
from datetime import timedelta
from hashlib import sha256

from flowctl.errors import Denied, InvalidInput
from flowctl.model.cluster.access import DAEMONS, Role, Token
from flowctl.recipe.syntax.scalars import NAME
from flowctl.services.control import Control, current_user
lazy from flowctl.services import change_log
lazy from flowctl.services.access import callers

PREFIX = "flowctl_"
"""Begins every secret, so that scanners recognise one that was published by mistake."""


def add(
    control: Control,
    name: str,
    role: Role,
    networks: Sequence[str] = (),
    lifetime: float = 0.0,
    sockets: Sequence[str] = (),
) -> tuple[Token, str]:
    """Add a token, and return it with its secret, which is not stored.

    `lifetime` is in seconds; 0 means that it does not expire.

    Raises:
        Conflict: there is a token of this name.
        NotFound: a network or a socket does not exist.
    """
    control.may_write()
    if role in DAEMONS:
        raise InvalidInput(
            f"role {role} is for accounts", remedy=f"flowctl user add {name} --role {role}"
        )
    if not re.fullmatch(NAME, name):
        raise InvalidInput(f'invalid name "{name}"', remedy="use letters, digits, - and _")
    callers.check_limits(control, networks)

    now = control.clock.now()
    secret = PREFIX + secrets.token_urlsafe(32)
    token = Token(
        name=name,
        role=role,
        networks=tuple(dict.fromkeys(networks)),
        created_by=control.who or current_user(),
        created_at=now,
        expires_at=now + timedelta(seconds=lifetime) if lifetime else None,
    )
    token = callers.limited_to(control, token, sockets)

    control.store.tokens.add(token, digest(secret))

    change_log.note(
        control,
        "add",
        f"flowctl token add {name}",
        (f"token/{name}",),
        f"{role} token {name} added",
    )
    return token, secret


def list_tokens(control: Control) -> list[Token]:
    """Return all tokens."""
    return list(control.store.tokens.list_tokens())


def delete(control: Control, name: str) -> None:
    """Delete a token; requests with it are refused from now on.

    Raises:
        NotFound: there is none of this name.
    """
    control.may_write()
    control.store.tokens.delete(name)
    change_log.note(
        control, "delete", f"flowctl token rm {name}", (f"token/{name}",), f"token {name} deleted"
    )


def check(control: Control, secret: str) -> Token:
    """Return the token with this secret.

    Raises:
        Denied: there is none, or it has expired.
    """
    # The secret is random and long: a fast hash is as safe as a slow one.
    token = control.store.tokens.find(digest(secret)) if secret.startswith(PREFIX) else None
    if token is None:
        raise Denied("the token is not valid", remedy="create one: flowctl token add NAME")
    refuse_expired(control, token)
    return token


def refuse_expired(control: Control, token: Token) -> None:
    """Raise `Denied` if a token has expired."""
    if token.expires_at is not None and token.expires_at <= control.clock.now():
        raise Denied(
            f"token {token.name} has expired", remedy="create another: flowctl token add NAME"
        )


def digest(secret: str) -> str:
    """Return the hash by which the token with this secret is stored."""
    return sha256(secret.encode(errors="surrogateescape")).hexdigest()
