"""Tables of tokens and accounts."""

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from flowctl.base.text.formatting import age, duration
from flowctl.model.cluster.access import Account, Right, Token
from flowctl.output.render.basics.table import Field, Sheet, Table, build, builtin


def tokens(listed: Sequence[Token], now: datetime) -> Table:
    """Return the table of tokens."""
    return build("tokens", _TOKENS, listed, now)


def accounts(listed: Sequence[Account], now: datetime) -> Table:
    """Return the table of accounts."""
    return build("accounts", _ACCOUNTS, listed, now)


def account_sheet(account: Account, now: datetime) -> Sheet:
    """Return the details of an account."""
    pairs = (
        *_access_properties(account),
        ("created", f"{age(account.created_at, now)} ago by {account.created_by}"),
    )
    return Sheet("account", account.name, pairs, _account_document(account))


def identity(account: Account | None, context: str, database: str) -> Sheet:
    """Return who uses which cluster; without an account, it is the owner or a shared user."""
    place = (("context", context), ("database", database))
    known = {"context": context, "database": database}
    if account is None:
        shared = (("account", "none: all rights in the whole cluster"), *place)
        everything = {"name": "", "role": "", "networks": [], "rights": list(Right)}
        return Sheet("identity", "", shared, everything | known)
    pairs = (("account", account.name), *_access_properties(account), *place)
    return Sheet("identity", account.name, pairs, _account_document(account) | known)


def _access_properties(account: Account) -> tuple[tuple[str, str], ...]:
    return (
        ("role", account.role),
        ("networks", ", ".join(account.networks) or "all"),
        *([("sockets", ", ".join(account.sockets))] if account.sockets else []),
        ("rights", ", ".join(_ordered_rights(account)) or "only those of its role"),
        ("payloads", "hidden" if account.hides_payloads else "visible"),
    )


def _ordered_rights(account: Account) -> list[Right]:
    return [right for right in Right if right in account.rights]


def _account_document(account: Account) -> dict[str, Any]:
    return {**builtin(account), "rights": _ordered_rights(account)}


def _expiry_text(value: Any, now: datetime) -> str:
    if value is None:
        return "never"
    return f"in {duration((value - now).total_seconds())}" if value > now else "expired"


_SOCKETS = Field("sockets", show=lambda value, _now: ", ".join(value))
_TOKENS = (
    Field("name", lambda token: token.name),
    Field("role", lambda token: token.role),
    Field("networks", lambda token: token.networks, lambda value, _now: ", ".join(value) or "all"),
    Field("expires_at", lambda token: token.expires_at, _expiry_text, title="EXPIRES"),
    Field("created_at", lambda token: token.created_at, age, title="AGE"),
    Field("created_by", lambda token: token.created_by),
    _SOCKETS,
)

_ACCOUNTS = (
    Field("name"),
    Field("role"),
    Field("networks", show=lambda value, _now: ", ".join(value) or "all"),
    Field("rights", _ordered_rights, lambda value, _now: ", ".join(value)),
    Field("payloads", lambda account: "hidden" if account.hides_payloads else "visible"),
    Field("created_at", show=age, title="AGE"),
    Field("created_by"),
    _SOCKETS,
)
