"""Contexts in the user's configuration file, edited without changing the rest of it.

tomlkit keeps comments and order; it is loaded only for writing.
"""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import structs
lazy import tomlkit

from flowctl.base.config import toml_source
from flowctl.base.config.contexts import DEFAULT, Context, check
from flowctl.base.config.settings import Settings, known_contexts, redact
from flowctl.base.config.ssh_addresses import ssh_url
from flowctl.base.system.files import write_atomically
from flowctl.errors import Conflict, InvalidInput, Misconfigured, NotFound
lazy from flowctl.base.text import texts

if TYPE_CHECKING:
    from tomlkit import TOMLDocument


def list_contexts(settings: Settings) -> list[Context]:
    """Return all contexts, the default one first."""
    return [Context(DEFAULT), *known_contexts(settings.paths.config).values()]


def names(settings: Settings) -> list[str]:
    """Return the names of all contexts."""
    return [context.name for context in list_contexts(settings)]


def find(settings: Settings, name: str) -> Context:
    """Return a context.

    Raises:
        NotFound: there is none of that name.
    """
    for context in list_contexts(settings):
        if context.name == name:
            return context
    raise NotFound("context", name, remedy="flowctl context ls")


def place(context: Context) -> str:
    """Return the location of a context, without passwords."""
    if context.ssh:
        return ssh_url(context.ssh)
    if context.home:
        return context.home
    if context.state:
        return redact(context.state)
    return "settings without a context"


def document(context: Context) -> dict[str, Any]:
    """Return the settings of a context, without passwords."""
    fields = structs.asdict(context)
    return fields | {"state": redact(context.state), "broker": redact(context.broker)}


def add(settings: Settings, context: Context, *, replace: bool = False) -> None:
    """Add a context to the file.

    Raises:
        Conflict: there is one of that name, and it is not to be replaced.
        InvalidInput: it cannot be used.
    """
    check_addable(settings, context, replace=replace)

    def change(file: TOMLDocument) -> None:
        file.setdefault("contexts", _table(super_table=True))
        table = _table(super_table=False)
        table.update(values(context))
        file["contexts"][context.name] = table

    _rewrite(settings.paths.config, change)


def check_addable(settings: Settings, context: Context, *, replace: bool) -> None:
    """Raise the errors of `add`, and change nothing."""
    check(context)
    if not replace and context.name in names(settings):
        raise Conflict(
            f"context {context.name} already exists", remedy="use --replace to overwrite it"
        )


def remove(settings: Settings, name: str) -> None:
    """Remove a context from the file; the cluster is not changed.

    Raises:
        NotFound: there is none of that name.
    """
    if name == DEFAULT:
        raise Conflict(f"{DEFAULT} cannot be removed: it stands for the settings without a context")
    find(settings, name)

    def change(file: TOMLDocument) -> None:
        del file["contexts"][name]
        if file.get("context") == name:
            del file["context"]

    _rewrite(settings.paths.config, change)


def use(settings: Settings, name: str) -> None:
    """Set the default context.

    Raises:
        NotFound: there is none of that name.
    """
    find(settings, name)

    def change(file: TOMLDocument) -> None:
        if name != DEFAULT:
            file["context"] = name
        elif "context" in file:
            del file["context"]

    _rewrite(settings.paths.config, change)


def change_urls(config: Path, change: Callable[[str], str]) -> bool:
    """Apply a function to the URLs in a configuration file; return whether one has changed.

    Raises:
        Misconfigured: the file cannot be read or written.
    """

    def places(document: Mapping[str, Any]) -> list[tuple[Any, str]]:
        tables = [document, *document.get("contexts", {}).values()]
        return [(table, name) for table in tables for name in ("state", "broker") if name in table]

    urls = [str(table[name]) for table, name in places(toml_source.read(config).document)]
    changed = {url: new for url in urls if (new := change(url)) != url}

    def write(file: TOMLDocument) -> None:
        for table, name in places(file):
            if table[name] in changed:
                table[name] = changed[table[name]]

    if changed:
        _rewrite(config, write)
    return bool(changed)


def values(context: Context) -> dict[str, str | bool]:
    """Return the settings of a context that differ from the defaults, with passwords."""
    fields = {key: value for key, value in structs.asdict(context).items() if key != "name"}
    return {key: value for key, value in fields.items() if value}


def environment(context: Context) -> dict[str, str]:
    """Return the variables with which a daemon uses the cluster of a context."""
    return {"FLOWCTL_STATE": context.state, "FLOWCTL_BROKER": context.broker}


def write_private(file: str, text: str) -> None:
    """Write a new file that only its owner can read.

    Raises:
        InvalidInput: it exists or cannot be written.
    """
    try:
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(descriptor, "w", encoding="utf-8") as stream:
            stream.write(text)
    except OSError as error:
        raise InvalidInput(f"cannot write {file}: {error.strerror}") from error


def _table(*, super_table: bool) -> Any:
    return tomlkit.table(is_super_table=super_table)


def _rewrite(config: Path, change: Callable[[TOMLDocument], None]) -> None:
    """Change the file in one step, readable by its owner only: it may hold passwords."""
    config = config.resolve()  # it may be a symbolic link
    try:
        config.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        file = tomlkit.parse(texts.read(config) if config.exists() else "")
        change(file)
        write_atomically(config, tomlkit.dumps(file).encode(), is_durable=False)
    except OSError as error:
        raise Misconfigured(f"cannot write {config}: {error.strerror}") from error
