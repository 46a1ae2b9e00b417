"""Finds what Landlock must keep from an app that has the user of the agent."""

import logging
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from agentd.execution.landlock_rules import Protected
from agentd.execution.launch import PROGRAM
from flowctl.base.config import url_files
from flowctl.base.config.credentials import STORE
from flowctl.base.config.installed_cluster import find_config_file
from flowctl.base.config.settings import Settings
from flowctl.base.system.users import is_root, own_id
from flowctl.base.text.environments import environment_in_name
from flowctl.errors import FlowError
from flowctl.services.control import Control
lazy from flowctl.services.values import stores

_log = logging.getLogger(__name__)

_OF_ROOT = ("/boot", "/etc", "/opt", "/usr", "/var/spool")
"""Root owns these, and so could change them without any capability."""
_OF_KERNEL = "/sys"
"""It has the control groups, through which their owner can end the processes of other apps."""
_VIRTUAL_ENVIRONMENTS = (".venv", "venv", "env")
"""Their usual names in a project."""


def find(settings: Settings, network: str, source: str) -> Protected:
    """Return the places for an app; `source` is the folder of its code in place, if any."""
    home = Path(os.environ.get("HOME") or "/").resolve()
    is_home = home != home.parent
    of_user = [path for path in home.glob(".*") if not path.is_symlink()] if is_home else []
    hidden = {os.path.realpath(path) for path in (*_files_of(settings), *of_user)}

    programs = [sys.prefix, sys.base_prefix, str(PROGRAM.parents[2])]
    programs += _OF_ROOT if is_root() else ()
    read_only = {_OF_KERNEL, *map(os.path.realpath, programs)}

    # A project with the installation of flowctl in it could else get no new files.
    if source and not environment_in_name(network) and (project := Path(source).resolve()) != home:
        for name in _VIRTUAL_ENVIRONMENTS:
            read_only -= {path for path in read_only if Path(path).is_relative_to(project / name)}

    return Protected(
        hidden=tuple(sorted(hidden)),
        read_only=tuple(sorted(read_only)),
        home=str(home) if is_home else "",
    )


def value_folders(control: Control) -> list[str]:
    """Return the folders that are stores of large values, or have been."""
    try:
        urls = {stores.current_store(control), *(it.url for it in control.store.values.settings())}
    except FlowError as error:
        _log.debug("the stores of large values are unknown: %s", error)
        return []

    labels = (stores.store_label(control, url) for url in urls if not url.startswith("s3://"))
    return [label for label in sorted(labels) if label.startswith("/")]


def _files_of(settings: Settings) -> Iterator[Path | str]:
    """Yield the places with the keys, the passwords and the data of the cluster."""
    paths = settings.paths
    yield from (paths.data, paths.logs, paths.run, paths.cache, _with_volume(settings.secret_keys))

    # Only if that is needed: a file that is later replaced beside a hidden one is hidden, too.
    credentials = Path(os.environ.get("CREDENTIALS_DIRECTORY") or STORE)
    named = (*url_files.files_in(settings.state), *url_files.files_in(settings.broker))
    keys = (file.path for file in named if file.is_of_client)
    logins: list[Path | str] = [paths.config, settings.config, STORE, credentials, *keys]
    logins.append(f"/run/user/{own_id()}")
    yield from (_with_volume(Path(path)) for path in logins if os.access(path, os.R_OK))

    for url in (settings.state, settings.broker):
        scheme, _, file = url.partition(":///")
        if scheme in ("sqlite", "embedded"):
            yield from (file + ending for ending in ("", "-wal", "-shm", "-journal"))

    if config := find_config_file():
        yield config.parent


def _with_volume(file: Path) -> Path:
    """Return a file, or its volume of Kubernetes, in which each new version has another path."""
    return file.parent if (file.parent / "..data").is_symlink() else file
