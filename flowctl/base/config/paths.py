"""The folders of flowctl: all below `FLOWCTL_HOME`, or those of the XDG standard.

Containers and supervisors may start a process without HOME, with a user ID that is not in
/etc/passwd. So the home folder is determined only if a path depends on it.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from flowctl.base.system import users
from flowctl.errors import Misconfigured

REMEDY = "set FLOWCTL_HOME to a folder that this user can write to"


@dataclass(frozen=True, slots=True)
class Paths:
    """The folders of one installation, and its configuration file."""

    config: Path
    data: Path
    logs: Path
    run: Path
    cache: Path

    @property
    def passwords(self) -> Path:
        """The file with passwords that replace those in URLs; see `passwords.py`."""
        return self.data / "passwords.json"

    @property
    def private_mark(self) -> Path:
        """The file that only private instances have; those with the same text share checkouts."""
        return self.data / "private-instance"

    def make(self) -> None:
        """Create the folders, accessible only to this user.

        Raises:
            Misconfigured: a folder cannot be created.
        """
        for folder in (self.config.parent, self.data, self.logs, self.run, self.cache):
            try:
                folder.mkdir(parents=True, exist_ok=True, mode=0o700)
            except OSError as error:
                raise Misconfigured(
                    f"cannot create the folder {folder}: {(error.strerror or str(error)).lower()}",
                    remedy=REMEDY,
                ) from error


_PLACES = {
    "config": ("config.toml", "XDG_CONFIG_HOME", ".config", "flowctl/config.toml"),
    "data": ("data", "XDG_DATA_HOME", ".local/share", "flowctl"),
    "logs": ("logs", "XDG_STATE_HOME", ".local/state", "flowctl/logs"),
    "run": ("run", "XDG_STATE_HOME", ".local/state", "flowctl/run"),
    "cache": ("cache", "XDG_CACHE_HOME", ".cache", "flowctl"),
}
"""Each path: its name in `FLOWCTL_HOME`; the XDG variable, its default, and the name in that
folder.
"""


def find_paths(environ: Mapping[str, str]) -> Paths:
    """Return the folders; a variable such as `FLOWCTL_DATA` moves a single one.

    Raises:
        Misconfigured: one depends on the home folder, which is unknown.
    """
    return Paths(**{name: _find(name, environ) for name in _PLACES})


def expand(name: str) -> Path:
    """Return a path with `~` replaced by the home folder.

    Raises:
        Misconfigured: the home folder is unknown.
    """
    try:
        return Path(name).expanduser()
    except RuntimeError as error:
        raise Misconfigured(
            f'"{name}": the home folder is unknown', remedy="use an absolute path"
        ) from error


def _find(name: str, environ: Mapping[str, str]) -> Path:
    inside, variable, fallback, below = _PLACES[name]
    if alone := environ.get(f"FLOWCTL_{name.upper()}", "").strip():
        return Path(alone).absolute()
    if home := environ.get("FLOWCTL_HOME", "").strip():
        return Path(home).absolute() / inside
    # The XDG standard ignores relative paths; they would select another cluster in each folder.
    given = environ.get(variable, "")
    return (Path(given) if Path(given).is_absolute() else _home(environ) / fallback) / below


def _home(environ: Mapping[str, str]) -> Path:
    home = environ.get("HOME", "")
    if Path(home).is_absolute():
        return Path(home)
    if home:
        raise Misconfigured(
            f'FLOWCTL_HOME is not set, and HOME is "{home}", which is not an absolute path',
            remedy=REMEDY,
        )

    if account := users.own_account():
        return Path(account.home or "/")
    raise Misconfigured(
        "no folder for the files of flowctl: neither FLOWCTL_HOME nor HOME is set, "
        f"and user {users.own_id()} is not in /etc/passwd",
        remedy=REMEDY,
    )
