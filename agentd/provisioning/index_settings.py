"""What a host has configured for pip and uv, and how each tool gets the index of the other.

Without that, the tool that is not configured would take a public package in place of a private one.
"""

import configparser
import os
import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from flowctl.base.text import texts
from flowctl.errors import BuildFailed, NotText
from flowctl.recipe.dependencies.collected import Table

BEST_MATCH = "--index-strategy=unsafe-best-match"
"""The only strategy of pip, as an option of uv."""
PYPI = "https://pypi.org/simple"
_CONNECTION = {
    "cert": ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"),
    "client-cert": ("SSL_CLIENT_CERT",),
    "proxy": ("HTTP_PROXY", "HTTPS_PROXY"),
    "trusted-host": ("UV_INSECURE_HOST",),
}
"""Settings of pip, with the variables that mean the same to uv and Poetry."""
_SELECTION = ("index-url", "extra-index-url", "find-links", "no-index", "constraint")
_HARMLESS = re.compile(
    r"(default-)?timeout|retries|(no-)?cache-dir|config-file|quiet|verbose|progress-bar|no-input"
    r"|no-color|disable-pip-version-check|root-user-action|break-system-packages|require-virtualenv"
    r"|no-.*warn.*"
)
"""Settings of pip that have no effect on what is installed."""
_FILES = ("cert", "client-cert", "constraint", "find-links")
"""Settings of pip that name files or folders which containers get."""
_TRUE = ("1", "true", "yes", "on")


def is_pypi(index: str) -> bool:
    """Return whether an address is that of PyPI."""
    return bool(re.match(r"https://pypi\.(python\.)?org(/|$)", index))


def default_index(settings: Table) -> str:
    """Return the index with which settings of uv replace PyPI; empty for none."""
    listed = (index.get("url") for index in settings.get("index", ()) if index.get("default"))
    return str(next(listed, "") or settings.get("index-url", ""))


class IndexSettings:
    """The settings of pip and uv in the files of this host, and in the variables of a build."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        self._variables = variables
        self._pip = _pip_settings(variables)
        self._uv = _uv_settings(variables)
        self._uv_pip = self._uv | self._uv.get("pip", {})
        self.pip_index = self._pip.get("index-url", "")
        named = variables.get("UV_DEFAULT_INDEX") or variables.get("UV_INDEX_URL")
        self.uv_index = named or default_index(self._uv_pip)
        self.has_uv_project_index = bool(named or default_index(self._uv))
        """Whether `uv lock` has an index; it does not read the table `pip`."""

    @property
    def mirror(self) -> str:
        """The index that replaces PyPI on this host; empty for none."""
        return next(
            (url for url in (self.pip_index, self.uv_index) if url and not is_pypi(url)), ""
        )

    @property
    def replaces_pypi(self) -> bool:
        """Whether packages of PyPI come from a mirror or from folders."""
        return bool(self.mirror or self._has_no_index or self._uv_pip.get("no-index"))

    @property
    def needs_pip(self) -> bool:
        """Whether pip has a setting that cannot be given to uv."""
        unknown = self._pip.keys() - {*_CONNECTION, *_SELECTION}
        return not all(map(_HARMLESS.fullmatch, unknown))

    @property
    def needs_uv(self) -> bool:
        """Whether only uv is configured with places of packages that cannot be given to pip."""
        has_uv_places = (
            self._uv_extras() or self._uv_pip.get("find-links") or self._uv_pip.get("no-index")
        )
        return bool(has_uv_places) and not (self.pip_index or self._has_no_index)

    @property
    def indexes(self) -> list[str]:
        """Where packages are searched, for messages."""
        default = [] if self._has_no_index else [self.mirror or PYPI]
        extras = [*self._uv_extras(), *self._pip_locations("extra-index-url")]
        return [*default, *extras, *self._pip_locations("find-links")]

    @property
    def is_uv_offline(self) -> bool:
        """Whether uv may use only its cache and local files."""
        variable = self._variables.get("UV_OFFLINE", "")
        return variable.lower() in _TRUE or bool(self._uv.get("offline"))

    @property
    def uv_link_mode(self) -> str:
        """How uv gets files from its cache into an environment; empty for its default."""
        return self._variables.get("UV_LINK_MODE") or str(self._uv_pip.get("link-mode", ""))

    def has_chosen_cache(self, tool: str) -> bool:
        """Return whether the host names the cache of `pip`, `uv` or `poetry`, or depends on it."""
        if self._variables.get(f"{tool.upper()}_CACHE_DIR"):
            return True
        if tool == "uv":
            return "cache-dir" in self._uv or self.is_uv_offline
        return tool == "pip" and "cache-dir" in self._pip

    @property
    def _has_no_index(self) -> bool:
        return self._pip.get("no-index", "").lower() in _TRUE

    def connection(self) -> dict[str, str]:
        """Return the variables that give the certificates and the proxy of pip to uv and Poetry."""
        return {
            name: " ".join(self._pip[key].split()) if key == "trusted-host" else self._pip[key]
            for key, names in _CONNECTION.items()
            for name in names
            if self._pip.get(key)
        }

    def for_pip(self) -> dict[str, str]:
        """Return the variables for pip, which gets the index of uv unless it has one."""
        return {"PIP_INDEX_URL": self.uv_index} if self.uv_index and not self.pip_index else {}

    def for_uv_pip(self) -> tuple[list[str], dict[str, str]]:
        """Return the options and variables with which `uv pip` searches where pip does."""
        options = [f"--constraint={file}" for file in self._pip.get("constraint", "").split()]
        variables = self.connection()

        if self._has_no_index:
            options.append("--no-index")
        if self.pip_index:
            variables["UV_DEFAULT_INDEX"] = self.pip_index
        if links := self._pip_locations("find-links"):
            of_uv = self._variables.get("UV_FIND_LINKS")
            variables["UV_FIND_LINKS"] = ",".join(filter(None, [of_uv, *links]))
        if extras := self._pip_locations("extra-index-url"):
            of_uv = self._variables.get("UV_EXTRA_INDEX_URL")
            variables["UV_EXTRA_INDEX_URL"] = " ".join(filter(None, [of_uv, *extras]))
        if extras and not self._uv_extras():
            options.append(BEST_MATCH)

        return options, variables

    def for_own_indexes(self, index: str, extras: Sequence[str]) -> dict[str, str]:
        """Return the variables with which `uv pip` prefers the indexes of a requirements file.

        uv takes a package from the first index that has it, and would ask those of the host first.
        """
        preferred = [url for url in (*extras, index) if url]
        if not preferred:
            return {}
        variables = {
            "UV_INDEX": " ".join([*preferred, *self._variables.get("UV_INDEX", "").split()])
        }
        return variables | ({"UV_DEFAULT_INDEX": index} if index else {})

    def for_container(self) -> tuple[dict[str, str], list[str]]:
        """Return the settings as variables, and the files and folders of this host they name."""
        variables = {
            f"PIP_{key.upper().replace('-', '_')}": value
            for key, value in self._pip.items()
            if key in (*_CONNECTION, *_SELECTION)
        }
        if self.uv_index:
            variables["UV_DEFAULT_INDEX"] = self.uv_index
        places = (_path_of(place) for key in _FILES for place in self._pip_locations(key))
        return variables, [path for path in places if path.startswith("/")]

    def _pip_locations(self, key: str) -> list[str]:
        """Return the values of a setting of pip, without missing folders.

        pip ignores these, but uv does not.
        """
        places = self._pip.get(key, "").split()
        return [place for place in places if not _path_of(place) or Path(_path_of(place)).exists()]

    def _uv_extras(self) -> list[str]:
        listed = [
            index["url"] for index in self._uv_pip.get("index", ()) if not index.get("default")
        ]
        named = (self._variables.get(name, "") for name in ("UV_INDEX", "UV_EXTRA_INDEX_URL"))
        return [*" ".join(named).split(), *listed, *self._uv_pip.get("extra-index-url", ())]


def _path_of(place: str) -> str:
    """Return the file or folder that a setting names; empty for a remote address."""
    if place.startswith("file:"):
        return unquote(urlsplit(place).path)
    return "" if "://" in place else place


def _config_folders(variables: Mapping[str, str]) -> tuple[list[Path], Path]:
    """Return the folders with the settings of the system, and that of the user."""
    system = (variables.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(os.pathsep)
    user = variables.get("XDG_CONFIG_HOME") or _home(variables) / ".config"
    return list(map(Path, system)), Path(user)


def _home(variables: Mapping[str, str]) -> Path:
    return Path(variables.get("HOME") or os.path.expanduser("~"))  # noqa: PTH111


def files_of_user(variables: Mapping[str, str]) -> dict[str, Path]:
    """Return a user's settings of pip, uv and Poetry, by their usual place in a home."""
    _, user = _config_folders(variables)
    names = ("pip/pip.conf", "uv/uv.toml", "pypoetry/config.toml")
    files = {f".config/{name}": user / name for name in names}
    return files | {".pip/pip.conf": _home(variables) / ".pip/pip.conf"}


def _pip_files(variables: Mapping[str, str]) -> Iterator[Path]:
    """Yield the files that pip reads; later ones override earlier ones."""
    system, user = _config_folders(variables)
    named = variables.get("PIP_CONFIG_FILE", "")
    if named == os.devnull:
        return
    yield from (folder / "pip/pip.conf" for folder in system)
    yield Path("/etc/pip.conf")
    if named and Path(named).exists():
        yield Path(named)
    else:
        yield from (_home(variables) / ".pip/pip.conf", user / "pip/pip.conf")


def _pip_settings(variables: Mapping[str, str]) -> dict[str, str]:
    parser = configparser.RawConfigParser()
    for file in _pip_files(variables):
        try:
            parser.read(file, encoding="utf-8")
        except configparser.Error, UnicodeError:
            # The message of the error repeats the line, which may contain a password.
            raise BuildFailed(f"{file} is invalid", remedy="check it: pip config list") from None
    settings = [
        setting
        for name in ("global", "install")
        if name in parser
        for setting in parser.items(name)
    ]
    settings += [(name[4:], value) for name, value in variables.items() if name.startswith("PIP_")]
    return {key.lower().replace("_", "-").lstrip("-"): value for key, value in settings if value}


def _uv_settings(variables: Mapping[str, str]) -> dict[str, Any]:
    system, user = _config_folders(variables)
    files = [folder / "uv/uv.toml" for folder in (Path("/etc"), *reversed(system), user)]
    if named := variables.get("UV_CONFIG_FILE"):
        files = [Path(named)]
    elif variables.get("UV_NO_CONFIG", "").lower() in ("1", "true"):
        files = []
    settings: dict[str, Any] = {}
    for file in files:
        with suppress(OSError, NotText, ValueError):  # uv reports an invalid file
            settings |= tomllib.loads(texts.read(file))
    return settings
