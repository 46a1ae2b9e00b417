"""Secrets: encrypted values that functions find in their environment variables."""

from datetime import datetime
from typing import Annotated

from msgspec import Struct

from flowctl.model.declarations import RecipeKey

MAX_SIZE = 64 * 1024
"""Maximum bytes of a value; Linux limits a variable to 128 KiB."""
SHELL_SECRET = "shell-variables"
"""The default secret for variables of the shell."""
FORMER = "@"
"""Marks the names of former values of an `env_file`; see `file_variables.py`."""


class SecretReference(Struct, frozen=True):
    """The value of an environment variable that is taken from a secret."""

    secret: Annotated[str, RecipeKey("Name of the secret, as for `flowctl secret set`.", "named")]


class EnvFile(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A file with environment variables, which are stored together as one secret."""

    path: str
    """Absolute, on the machine that applied it; empty with `shell`."""
    secret: str
    shell: tuple[str, ...] = ()
    """Instead of a file: the names of variables of the shell that applies it."""


class Secret(Struct, frozen=True, kw_only=True):
    """A secret as it is stored."""

    network: str
    name: str
    key_id: str
    """The key that `encrypted` was encrypted with."""
    encrypted: str
    version: int
    """Increases with every change of the value."""
    updated_by: str
    updated_at: datetime
    fingerprint: str = ""
    """For the values of an `env_file`: a salted, slow hash, by which plans recognise changes.
    A private instance marks the values that it has taken from variables."""

    @property
    def is_former(self) -> bool:
        """Whether it has the former values of an `env_file`, which only a rollback needs."""
        return FORMER in self.name

    @property
    def own_name(self) -> str:
        """The name for which it is encrypted; former values keep that of their file's secret."""
        return self.name.partition(FORMER)[0]


class SecretKey(Struct, frozen=True, kw_only=True):
    """The public part of a key; the private part is only in files of hosts that run agents."""

    id: str
    public_key: str
    created_at: datetime


class ListedSecret(Struct, frozen=True, kw_only=True):
    """A secret in a listing, without its value."""

    name: str
    network: str
    used_by: tuple[str, ...]
    """Processors whose recipe refers to it; a secret that is used may be missing."""
    updated_at: datetime | None
    """None if it has no value yet."""
    updated_by: str
