"""Validation of git addresses and refs before git receives them, with credentials split off."""

import posixpath
import re
from urllib.parse import unquote, urlsplit

from flowctl.base.config.settings import redact
from flowctl.errors import BuildFailed
from flowctl.recipe.syntax.safe_arguments import git_ref_problem, git_url_problem

_USER = re.compile(r"(?<=://)([^/:@]*):[^/@\s\\]*@")
"""The user of an address, with a password."""
_PLACE = re.compile(r"(\w+://[^/]*/|[^/:]+:/?)(.*)")
"""The host of an address, and the path on it."""


def check_url(url: str) -> str:
    """Return the address in the form in which git may receive it.

    Raises:
        BuildFailed: it is not an https, ssh or file address, or it could be read as an option.
    """
    address = f"file://{url}" if url.startswith("/") else url
    # Submodules may have these two forms, which recipes do not allow.
    plain = _USER.sub(r"\1@", address, count=1).replace("file://localhost/", "file:///", 1)
    if problem := git_url_problem(
        plain if address.isprintable() and "::" not in address else address
    ):
        raise BuildFailed(
            f'git source: invalid address "{_redact_text(url)}": {problem}',
            remedy="use an address that begins with https://, ssh:// or file://",
        )
    return address


def check_ref(ref: str) -> str:
    """Return a branch, tag or commit in the form in which git may receive it.

    Raises:
        BuildFailed: it could be read as an option, a range or a path.
    """
    if ref and (problem := git_ref_problem(ref)):
        raise BuildFailed(f'git source: invalid ref "{_redact_text(ref)}"', remedy=problem)
    return ref


def passwords(url: str) -> tuple[str, ...]:
    """Return the secrets in an address, both percent-encoded and decoded."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return ()
    secret = parts.password or (parts.username if parts.scheme != "ssh" else "") or ""
    return tuple(dict.fromkeys((secret, unquote(secret)))) if secret else ()


def submodule_url(url: str, parent: str) -> str:
    """Return the address of a submodule of the repository at `parent`.

    Relative addresses start at the parent. One on the same host gets the parent's credentials.

    >>> submodule_url("../lib.git", "git@example.org:shop/app.git")
    'git@example.org:shop/lib.git'
    >>> submodule_url("https://example.org/lib", "https://token@example.org/app")
    'https://token@example.org/lib'

    Raises:
        BuildFailed: it cannot be used, or a remote repository names a folder of this host.
    """
    place = _PLACE.fullmatch(parent)
    if url.startswith(("./", "../")) and place:
        path = posixpath.normpath(f"{place[2]}/{url}")
        if path.startswith(".."):
            raise BuildFailed(f'"{_redact_text(url)}" is outside of {_redact_text(parent)}')
        return check_url(place[1] + path)

    address = check_url(url)
    if address.startswith("file:") and not parent.startswith("file:"):
        raise BuildFailed(
            f'a remote repository refers to "{_redact_text(url)}", a folder of this host'
        )

    ours = urlsplit(parent)
    theirs = urlsplit(address)
    is_same = (ours.scheme, ours.hostname, ours.port) == (
        theirs.scheme,
        theirs.hostname,
        theirs.port,
    )
    if theirs.scheme == "https" and is_same and "@" not in theirs.netloc:
        return theirs._replace(netloc=ours.netloc).geturl()
    return address


def split_secret(url: str) -> tuple[str, str]:
    """Return the address without its secret, and the address with it if it has one."""
    if not passwords(url):
        return url, ""
    parts = urlsplit(url)
    return parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl(), url


def _redact_text(text: str) -> str:
    for secret in passwords(text):
        text = text.replace(secret, "***")
    return ascii(redact(text)[:200])[1:-1]
