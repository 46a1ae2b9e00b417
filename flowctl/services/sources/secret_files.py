"""Recognizes the files with keys or variables, which an upload omits. Pure."""

import re
import zlib
from contextlib import suppress

from flowctl.base.text.secret_variables import is_secret
from flowctl.model.networks.secret import MAX_SIZE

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
_CONTEXT_URL = re.compile(rb"""\b(?:state|broker)"? ?[=:] ?["'][\w+]+://[^\s:/@]*:[^\s/@]+@""")
_CONTEXTS = re.compile(rb'(?m)^\[contexts\.|"contexts": ?\{')
_SHELL_SETTINGS = (".envrc", ".npmrc")
_SECRET_VALUE = re.compile(rb"(?i)(?:secret|token|password|_key)\w{0,40}=['\"]?[^\s$'\"`]")
_TEMPLATE = re.compile("example|sample|template|dist$", re.IGNORECASE)
_VARIABLE = re.compile(r"(?:export +)?([A-Z][A-Z0-9_]*)=(.*)")


def is_secret_file(name: str, content: bytes = b"") -> bool:
    """Return whether a file is secret by its name or its content; a module never is.

    >>> [is_secret_file(name) for name in (".env.production", ".env.example", "secrets.py")]
    [True, False, False]
    >>> variables = b"# production\\nZONE=north\\nAPI_TOKEN=live-4711\\n"
    >>> [is_secret_file(name, variables) for name in ("env.backup", "env.example")]
    [True, False]
    >>> others = b"ZONE=north", b"API_TOKEN=$TOKEN", b"API_TOKEN=live-4711\\npython shop.py"
    >>> [is_secret_file("settings", content) for content in others]
    [False, False, False]
    """
    if name.endswith(".py"):
        return False
    if name in _SHELL_SETTINGS and _SECRET_VALUE.search(content):
        return True
    if (_is_env_file(content) or _is_account_file(name, content)) and not _TEMPLATE.search(name):
        return True
    return bool(_SECRET_NAME.fullmatch(name)) or has_private_key(content) or _is_backup(content)


def has_private_key(content: bytes) -> bool:
    """Return whether a text contains a private key in the format PEM."""
    return bool(_PRIVATE_KEY.search(content))


def _is_env_file(content: bytes) -> bool:
    """Return whether a text consists of variables, of which one has a secret."""
    if len(content) > MAX_SIZE or b"=" not in content:
        return False

    has_secret = False
    for line in map(str.strip, content.decode("utf-8-sig", errors="replace").splitlines()):
        if variable := _VARIABLE.fullmatch(line):
            value = variable[2].strip("'\"")
            has_secret |= not value.startswith("$") and is_secret(variable[1], value)
        elif line and not line.startswith("#"):
            return False
    return has_secret


def _is_account_file(name: str, content: bytes) -> bool:
    """Return whether a file has contexts with a password, as `flowctl user add` writes them."""
    if len(content) > MAX_SIZE or name.endswith((".md", ".rst")):
        return False
    return bool(_CONTEXTS.search(content) and _CONTEXT_URL.search(content))


def _is_backup(content: bytes) -> bool:
    """Return whether a file is a backup or dump of flowctl, which has inputs, links and tokens."""
    with suppress(zlib.error):
        content = zlib.decompressobj(wbits=_GZIP).decompress(content, len(_BACKUP))
    return content.startswith(_BACKUP)
