"""The names of the variables of an `env_file`, which a rollback needs without their values.

They follow the hash in the `fingerprint` of the file's secret. When a release removes variables,
the former values stay, encrypted as they were, as the secret `NAME@VERSION`. The version is the
last one that had them.
"""

from msgspec import Struct, json

from flowctl.base import decoding
from flowctl.model.networks.secret import FORMER, Secret

ALL = "*"
"""Instead of a name: each variable of former values whose names are unknown."""


class Variables(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The variables of a file."""

    since: dict[str, int] = {}
    """The first version that had each variable; 0 if that is unknown."""
    secrets: tuple[str, ...] = ()
    """Those that look like secrets."""
    hashes: tuple[str, ...] = ()
    """Those of the secrets that came from the shell, with the salt of the whole file."""
    restored: dict[str, tuple[str, str]] = {}
    """Further variables that a rollback has brought back: the secret that has each value, and the
    name of the value there.
    """
    renamed: dict[str, str] = {}
    """In former values: the variable in which the next values had the same secret."""
    is_known: bool = True
    """False for values that flowctl 0.9.0 or `secret set` has stored."""


def variables_of(fingerprint: str) -> Variables:
    """Return the variables that a fingerprint lists."""
    text = fingerprint.partition("\n")[2]
    return decoding.decode(text, Variables) if text else Variables(is_known=False)


def hash_of(fingerprint: str) -> str:
    """Return a fingerprint without its variables."""
    return fingerprint.partition("\n")[0]


def with_variables(fingerprint: str, variables: Variables) -> str:
    """Return a fingerprint that lists these variables."""
    return f"{hash_of(fingerprint)}\n{json.encode(variables).decode()}"


def former_name(name: str, version: int) -> str:
    """Return the name for the values that a file's secret had up to a version."""
    return f"{name}{FORMER}{version}"


def last_version_of(former: Secret) -> int:
    """Return the last version that had former values."""
    return int(former.name.rpartition(FORMER)[2])
