"""Settings of a host whose items are `APP=VALUE`: `app_users` and `allowed_volumes`."""

from collections.abc import Sequence

from flowctl.errors import Misconfigured

ALL = "*"
"""Stands for every app and environment."""
FOUND = "settings: "
"""Begins the line with which the check of an upgrade prints these settings, as JSON."""
_VALUES = {"app_users": "USER", "allowed_volumes": "SOURCE"}


def check(setting: str, items: Sequence[str], origin: str) -> None:
    """Check the items of such a setting; only an agent does, as a send must start quickly.

    Raises:
        Misconfigured: an item has another form, or an app has two users.
    """
    apps = set[str]()
    for item in dict.fromkeys(items):
        app, _, value = item.partition("=")
        if not (app and value) or (ALL in app and app != ALL):
            remedy = f'write "APP={_VALUES[setting]}", with {ALL} for all apps'
            raise Misconfigured(f'{origin}: invalid item "{item}" of {setting}', remedy=remedy)
        if app in apps and setting == "app_users":
            raise Misconfigured(f"{origin}: app_users has two users for {app}", remedy="keep one")
        apps.add(app)


def values_for(items: Sequence[str], app: str) -> tuple[str, ...]:
    """Return the values for an app, then those for all; its copies have other names.

    >>> values_for(["*=nobody", "shop=orders", "books=ann"], "shop")
    ('orders', 'nobody')
    """
    pairs = [item.partition("=") for item in items]
    return tuple(value for known in (app, ALL) for name, _, value in pairs if name == known)


def values_in(items: Sequence[str]) -> tuple[str, ...]:
    """Return the values for any app, each once."""
    return tuple(dict.fromkeys(item.partition("=")[2] for item in items))
