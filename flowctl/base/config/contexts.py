"""Contexts: named clusters in a user's `config.toml`, one of which is selected.

A context contains the location of a cluster (a home folder, the URLs of state and broker, or an SSH
address) and restrictions for changes. The context `default` stands for the settings outside of any
context.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec import Struct

from flowctl.base.config import toml_source
from flowctl.base.config.ssh_addresses import ssh_url
from flowctl.errors import InvalidInput, Misconfigured

DEFAULT = "default"
"""Reserved: the name of the settings without a context."""
PROJECT_FILE = "flowctl.toml"
"""Searched in the current folder and its parents; it selects a context, but contains no URLs."""
_PROJECT_KEYS = ("context", "network")
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_TRUE = frozenset({"1", "true", "yes", "on"})
_FALSE = frozenset({"", "0", "false", "no", "off"})


class Context(Struct, frozen=True):
    """A cluster by name."""

    name: str
    home: str = ""
    """Folder of an embedded cluster, like FLOWCTL_HOME."""
    state: str = ""
    broker: str = ""
    network: str = ""
    readonly: bool = False
    """Whether all changes are refused."""
    production: bool = False
    """Whether destructive changes require the name of the context as confirmation."""
    theme: str = ""
    ssh: str = ""
    """The host on which commands run, with the cluster that the SSH user has there."""

    def values(self) -> dict[str, str]:
        """Return its settings as text; a home resets the URLs to empty values."""
        over_ssh = self.ssh and ssh_url(self.ssh)
        urls = {"state": over_ssh or self.state, "broker": over_ssh or self.broker}
        entries = {
            "network": self.network,
            "theme": self.theme,
            "readonly": "true" if self.readonly else "",
            "production": "true" if self.production else "",
        }
        kept = {name: value for name, value in entries.items() if value}
        return kept | (urls if self.home or self.state or self.ssh else {})


_KINDS = {
    name: type(default)
    for name, default in zip(
        Context.__struct_fields__[1:], Context.__struct_defaults__, strict=True
    )
}


def is_true(text: str, place: str) -> bool:
    """Return the value of a boolean setting; `place` is where it was set, for error messages.

    Raises:
        Misconfigured: the text is not a boolean.
    """
    if text.lower() not in _TRUE | _FALSE:
        raise Misconfigured(f'{place}: invalid boolean "{text}"', remedy="write true or false")
    return text.lower() in _TRUE


def contexts_in(document: Mapping[str, Any], file: Path) -> dict[str, Context]:
    """Return the contexts in a parsed configuration file, its tables `[contexts.NAME]`.

    Raises:
        Misconfigured: one of them is invalid.
    """
    tables = document.get("contexts", {})
    if not isinstance(tables, dict):
        raise Misconfigured(f"{file}: contexts must be a table", remedy="write [contexts.NAME]")
    return {name: _read_context(name, table, file) for name, table in tables.items()}


def _read_context(name: str, table: Any, file: Path) -> Context:
    if not isinstance(table, dict):
        raise Misconfigured(
            f"{file}: context {name} must be a table", remedy=f"write [contexts.{name}]"
        )

    for key, value in table.items():
        if key not in _KINDS:
            known = ", ".join(_KINDS)
            raise Misconfigured(
                f'{file}: context {name}: unknown setting "{key}"', remedy=f"use one of {known}"
            )
        if not isinstance(value, _KINDS[key]):
            expected = "true or false" if _KINDS[key] is bool else "a string"
            raise Misconfigured(f"{file}: context {name}: {key} must be {expected}")

    try:
        return check(Context(name=name, **table))
    except InvalidInput as error:
        raise Misconfigured(f"{file}: {error.message}", remedy=error.remedy) from error


def check(context: Context) -> Context:
    """Return the context unchanged if it is valid.

    Raises:
        InvalidInput: its name is invalid, or it does not name exactly one cluster.
    """
    name = context.name
    if name == DEFAULT or not _NAME.fullmatch(name):
        raise InvalidInput(
            f'invalid context name "{name}"',
            remedy=f"use letters, digits, dots, dashes and underscores, but not {DEFAULT}",
        )

    if bool(context.state) != bool(context.broker):
        half = ("state", "broker") if context.state else ("broker", "state")
        raise InvalidInput(
            f"context {name} has a {half[0]} URL but no {half[1]} URL", remedy="set both, or a home"
        )
    if context.home and context.state:
        raise InvalidInput(f"context {name} has a home and URLs", remedy="set only one of them")
    if context.ssh and (context.home or context.state):
        raise InvalidInput(
            f"context {name} has an SSH address and {'a home' if context.home else 'URLs'}",
            remedy="set only the address: commands use the cluster that the SSH user has there",
        )

    if context.ssh:
        try:
            ssh_url(context.ssh)
        except InvalidInput as error:
            message = f"context {name}: the value of ssh {error.message}"
            raise InvalidInput(message, remedy=error.remedy) from None
    if context.home and not Path(context.home).is_absolute():
        raise InvalidInput(f"context {name}: {context.home} is not an absolute path")
    return context


def project_of(folder: Path) -> tuple[dict[str, str], Path | None]:
    """Return the settings of the nearest project file, and its path.

    Raises:
        Misconfigured: it cannot be read, or contains other settings.
    """
    for place in (folder, *folder.parents):
        file = place / PROJECT_FILE
        if _is_there(file):
            document = dict(toml_source.read(file).document)
            for key, value in document.items():
                if key not in _PROJECT_KEYS or not isinstance(value, str):
                    raise Misconfigured(
                        f'{file}: unsupported setting "{key}"',
                        remedy="a project file may only set context and network",
                    )
            return document, file
    return {}, None


def _is_there(file: Path) -> bool:
    """Return whether the file exists; a folder without read permission counts as empty."""
    try:
        return file.is_file()
    except PermissionError:
        return False


def find(contexts: Mapping[str, Context], name: str, origin: str) -> Context | None:
    """Return a context by name, or None for the default.

    Raises:
        Misconfigured: it does not exist.
    """
    if name in ("", DEFAULT):
        return None
    if name not in contexts:
        known = ", ".join([DEFAULT, *contexts])
        raise Misconfigured(f'{origin}: unknown context "{name}"', remedy=f"use one of {known}")
    return contexts[name]
