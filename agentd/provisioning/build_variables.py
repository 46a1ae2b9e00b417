"""The variables of a processor that its build gets: package indexes, and logins for them.

The tools (uv, pip, Poetry) get two kinds: their own, such as `UV_INDEX_URL`, and those to which a
line of the requirements refers, such as `TOKEN` in `https://${TOKEN}@example.org/simple`. The
latter are passed with `_PREFIX` before their names, and the line is rewritten to match.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from urllib.parse import quote, unquote

from agentd.provisioning.git_urls import passwords
from flowctl.base.text.secret_forms import MIN_LENGTH
from flowctl.recipe.dependencies.unused_settings import INDEX_VARIABLE, is_build_variable

ReadVariables = Callable[[Callable[[str], bool]], tuple[Mapping[str, str], Sequence[str]]]
"""Returns a processor's variables whose names a function accepts, and the secret values."""
_REFERENCE = re.compile(r"\$\{([A-Z0-9_]+)\}")
_USER = re.compile(r"(?<=://)[^/\s]*@")
_PLACE = re.compile(r"://(?:[^/\s]*@)?([^/?\s]*)(\S*)")
"""The host of an address, and its path with the query."""
_LONG_PART = re.compile(r"[^/?&=#]{8,}")
_TOKEN = re.compile(r"(?=[A-Za-z]*\d|.*[a-z][A-Z])[A-Za-z0-9]{16}")
"""Letters with digits, or of mixed case, that are too many for a name."""
_PREFIX = "FLOWCTL_BUILD_"
"""Prefix of referenced variables, so that a file cannot make `PATH` or the like one of them."""


class BuildVariables:
    """The values for one build."""

    def __init__(self, read: ReadVariables, lines: Iterable[str]) -> None:
        """Read the variables of the tools, and those to which `lines` refer."""
        self._referenced = {name for line in lines for name in _REFERENCE.findall(line)}
        self._values, self._secret_values = read(
            lambda name: name in self._referenced or is_build_variable(name)
        )

    def environment(self) -> dict[str, str]:
        """Return the variables for the tools."""
        named = {
            _PREFIX + name: self._values[name] for name in self._referenced & self._values.keys()
        }
        of_tools = {name: value for name, value in self._values.items() if is_build_variable(name)}
        if index := of_tools.get("UV_DEFAULT_INDEX") or of_tools.get("UV_INDEX_URL"):
            # Otherwise the index of the host would win.
            of_tools.setdefault("PIP_INDEX_URL", _without_name(index))
        return named | of_tools

    def renamed(self, line: str) -> str:
        """Return a line with its references as the tools get them; the values stay out of files."""

        def with_prefix(reference: re.Match[str]) -> str:
            name = reference[1]
            return f"${{{_PREFIX}{name}}}" if name in self._values else reference[0]

        return _REFERENCE.sub(with_prefix, line)

    def expanded(self, text: str) -> str:
        """Return a text with the values in place of its references."""
        return _REFERENCE.sub(lambda match: self._values.get(match[1], match[0]), text)

    def missing(self) -> list[str]:
        """Return the referenced variables that the processor lacks."""
        return sorted(self._referenced - self._values.keys())

    def indexes(self) -> list[str]:
        """Return the addresses of the indexes that the variables name."""
        values = (value for name, value in self._values.items() if INDEX_VARIABLE.fullmatch(name))
        return [_without_name(index) for value in values for index in value.split()]

    def secrets(self) -> Iterator[str]:
        """Yield what logs must not contain."""
        for name, value in self._values.items():
            is_referenced = name in self._referenced and len(value) >= MIN_LENGTH
            if is_referenced or name.endswith("_PASSWORD") or self._is_token(name):
                yield from (value, quote(value, safe=""))
            for word in value.split():
                yield from passwords(word)
        for index in self.indexes():
            yield from passwords(index)
            yield from tokens(index)
        for value in self._secret_values:
            yield from _address_parts(value)

    @property
    def has_login(self) -> bool:
        """Whether the build may get packages that others cannot."""
        return any(self.secrets())

    def identity(self) -> list[tuple[str, str]]:
        """Return what selects packages; a new password does not."""
        return sorted(
            (name, "" if name.endswith("_PASSWORD") else _USER.sub("", value))
            for name, value in self._values.items()
        )

    def _is_token(self, name: str) -> bool:
        """Return whether a variable is a user name without a password."""
        password = name.removesuffix("_USERNAME") + "_PASSWORD"
        return name.endswith("_USERNAME") and not self._values.get(password)


def no_variables(_is_selected: Callable[[str], bool]) -> tuple[Mapping[str, str], Sequence[str]]:
    """Read the variables of a processor that has none."""
    return {}, ()


def tokens(index: str) -> list[str]:
    """Return the parts of the path and the query of an address that look like tokens.

    >>> tokens("https://dl.example.org/Zq8entitlementT7/acme-production-packages/simple")
    ['Zq8entitlementT7']
    """
    place = _PLACE.search(index)
    return list(filter(_TOKEN.search, _LONG_PART.findall(place[2]))) if place else []


def _address_parts(secret: str) -> Iterator[str]:
    """Yield the addresses in a secret, and their long parts, which the links of an index repeat.

    >>> list(_address_parts("https://me:word@example.org/lowercase/simple/"))
    ['example.org/lowercase/simple', 'lowercase']
    """
    for host, rest in _PLACE.findall(secret):
        for part in ((host + rest).rstrip("/"), *_LONG_PART.findall(rest)):
            yield from dict.fromkeys((part, unquote(part)))


def _without_name(index: str) -> str:
    """Return the address of an index that uv takes as `NAME=URL`."""
    return re.sub(r"^[\w.-]+=", "", index)
