"""Recognizes the files with keys or variables, which an upload omits. Pure."""

import re
import zlib
from contextlib import suppress

_SECRET_NAME = re.compile(
    r"(?:\.env[._-].+|.+\.env\..+)(?<!example)(?<!sample)(?<!template)(?<!dist)"
    r"|\.env~?|.+\.(?:env|keys?|p12|pfx|jks|keytab)"
    r"|\.(?:netrc|pgpass|pypirc|git-credentials|htpasswd)|id_(?:rsa|dsa|ecdsa|ed25519)"
    r"|(?:credentials|secrets?)(?:\.(?:json|ya?ml|toml|ini|txt))?",
    re.IGNORECASE,
)
_BACKUP = b'{"dump":'
_GZIP = 16 + zlib.MAX_WBITS
_PRIVATE_KEY = re.compile(rb"PRIVATE KEY(?: BLOCK)?-----(?:\s|\\n)+[\w+/]")
_SHELL_SETTINGS = (".envrc", ".npmrc")
_SECRET_VALUE = re.compile(rb"(?i)(?:secret|token|password|_key)\w{0,40}=['\"]?[^\s$'\"`]")


def is_secret_file(name: str, content: bytes = b"") -> bool:
    """Return whether a file is secret by its name or its content; a module never is.

    >>> [is_secret_file(name) for name in (".env.production", ".env.example", "secrets.py")]
    [True, False, False]
    """
    if name.endswith(".py"):
        return False
    if name in _SHELL_SETTINGS and _SECRET_VALUE.search(content):
        return True
    return bool(_SECRET_NAME.fullmatch(name)) or has_private_key(content) or _is_backup(content)


def has_private_key(content: bytes) -> bool:
    """Return whether a text contains a private key in the format PEM."""
    return bool(_PRIVATE_KEY.search(content))


def _is_backup(content: bytes) -> bool:
    """Return whether a file is a backup or dump of flowctl, which has inputs, links and tokens."""
    with suppress(zlib.error):
        content = zlib.decompressobj(wbits=_GZIP).decompress(content, len(_BACKUP))
    return content.startswith(_BACKUP)
