"""Checks that git, pip and container engines cannot read an argument as an option or program.

Each function returns the reason why a text is refused, or an empty one. They are applied when a
recipe is read, and again before the program is run.
"""

import re
from urllib.parse import urlsplit

from flowctl.recipe.syntax.requirements import line_problem

SCHEMES = ("https", "ssh", "file")
_CONTROL = re.compile(r"[\x00-\x20\x7f-\x9f\u2028\u2029]")
_SCP = re.compile(r"[A-Za-z0-9_][\w.-]*@[A-Za-z0-9][\w.-]*:(?![-:])[\w.~/+-]+")
_REF = re.compile(r"[A-Za-z0-9][\w./+@-]*")
_IMAGE = re.compile(
    r"(?:(?:[\w-]+(?:\.[\w-]+)*|\[[0-9A-Fa-f:]+\])(?::\d+)?/)?"
    r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*(?:/[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*)*"
    r"(?::\w[\w.-]{0,127})?(?:@sha256:[0-9a-f]{64})?",
    re.ASCII,
)
_VOLUME = re.compile(r"(?P<source>[^:]+):(?P<target>/[^:]*)(?::(?P<options>[^:]+))?")
_VOLUME_NAME = re.compile(r"[A-Za-z0-9][\w.-]*", re.ASCII)
_VOLUME_OPTIONS = frozenset({"ro", "rw", "z", "Z"})
_HOST = re.compile(r"\w[\w.:-]*")


def git_url_problem(url: str) -> str:
    """Return the reason why git must not fetch from a URL, or an empty text.

    >>> git_url_problem("git@example.org:team/shop.git")
    ''
    >>> git_url_problem("ext::sh -c id")
    'a git URL must not contain blanks or control characters'
    """
    if " " in url or not url.isprintable():
        return "a git URL must not contain blanks or control characters"
    if "\\" in url:
        return "a git URL must not contain backslashes"
    if url.startswith("-"):
        return 'a git address does not begin with "-": git would take it for an option'
    if "::" in url:
        return 'a git address with "::" would let git run another program'
    if "://" not in url:
        return (
            ""
            if _SCP.fullmatch(url)
            else "a git address begins with https://, ssh:// or file://, or is user@host:path"
        )
    return _address_problem(url)


def _address_problem(url: str) -> str:
    try:
        parts = urlsplit(url)
        host = parts.hostname or ""
        port = parts.port
        password = parts.password
    except ValueError:
        # Its text would show a part of a password that contains a slash.
        return "not an address: its host or port is invalid"

    if parts.scheme not in SCHEMES:
        return f'git over "{parts.scheme}" is not allowed, only https, ssh and file'
    if parts.scheme == "file":
        return (
            ""
            if not parts.netloc and parts.path.startswith("/")
            else "a file address has three slashes: file:///folder"
        )

    if not _HOST.fullmatch(host) or port == 0 or not parts.path:
        return f"the address names no {'repository' if host and not parts.path else 'host'}"
    if (parts.username or "").startswith("-"):
        return 'the user in a git address does not begin with "-"'
    return (
        "a password in a URL is visible in listings and logs; "
        "use SSH keys or a git credential helper"
        if password
        else ""
    )


def git_ref_problem(ref: str) -> str:
    """Return the reason why a text is not a branch, tag or commit, or an empty text."""
    if not _REF.fullmatch(ref) or ".." in ref or ref.endswith((".lock", "/", ".")):
        return (
            "a git ref begins with a letter or digit and contains only letters, digits and . "
            "_ / + @ -"
        )
    return ""


def requirement_problem(text: str) -> str:
    """Return the reason why a line is not a requirement, or an empty text."""
    return line_problem(text) if text.strip() else "a requirement is one line that names a package"


def image_problem(name: str) -> str:
    """Return the reason why a text is not the name of a container image, or an empty text.

    >>> image_problem("registry.example.org:5000/shop/price:3")
    ''
    >>> image_problem("Price:3")
    'an image is [REGISTRY/]NAME[:TAG], with a lower-case name'
    """
    if "://" in name:
        return f'an image is named without "{name.partition("://")[0]}://"'
    return (
        ""
        if _IMAGE.fullmatch(name)
        else "an image is [REGISTRY/]NAME[:TAG], with a lower-case name"
    )


def volume_problem(text: str) -> str:
    """Return the reason why a text is not a volume of a container, or an empty text.

    >>> volume_problem("/srv/data:/data:ro"), volume_problem("cache:/var/cache")
    ('', '')
    >>> volume_problem("./data:/data")
    'the folder "./data" is relative; write its whole path'
    """
    match = _VOLUME.fullmatch(text)
    if not match or _CONTROL.search(text):
        return "a volume is SOURCE:TARGET or SOURCE:TARGET:ro, and TARGET begins with /"
    options = (match["options"] or "rw").split(",")
    if unknown := [option for option in options if option not in _VOLUME_OPTIONS]:
        return f'unknown option "{unknown[0]}" of a volume; use ro, rw, z or Z'
    if match["source"].startswith((".", "~")):
        return f'the folder "{match["source"]}" is relative; write its whole path'
    is_valid = match["source"].startswith("/") or _VOLUME_NAME.fullmatch(match["source"])
    return (
        "" if is_valid else f'"{match["source"]}" is neither a whole path nor the name of a volume'
    )


def inner_path_problem(path: str) -> str:
    """Return the reason why a path is not inside the checkout, or an empty text."""
    parts = path.split("/")
    if path.startswith(("/", "~", "-")) or ".." in parts or "\\" in path or _CONTROL.search(path):
        return "a path inside a checkout is relative and does not leave it"
    return ""
