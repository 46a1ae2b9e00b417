"""Names of environments and of their networks. Pure.

In the environment `staging`, the network `shop` is called `shop--staging`. All other networks
belong to production, whose name is empty in the code. They may have such a name too, so only
`store.environments` knows whether a network is a copy.

An account, a token or a store can be limited to networks by their names, or by a pattern such as
`*--pr-*`. No pattern covers a network of production.
"""

import re
from collections.abc import Collection, Iterable, Sequence
lazy from fnmatch import fnmatchcase

from flowctl.errors import InvalidInput, NotFound

VARIABLE = "FLOWCTL_ENVIRONMENT"
PRODUCTION = "production"
"""What users call the networks that are no copies."""
SEPARATOR = "--"
EXCEPT = "!"
"""Precedes a name that the other limits do not cover; only `covers` accepts it."""
LONGEST = 40
NAME_PATTERN = "[a-z0-9]+(?:-[a-z0-9]+)*"
_NAME = re.compile(NAME_PATTERN)
_NETWORK = re.compile(r"^[A-Za-z][\w-]*(?=$|[/@])")
_NETWORK_IN_NAME = re.compile(r"^[A-Za-z][\w-]*(?=[/@])")
_OTHER_CHARACTERS = re.compile(r"[^a-z0-9]+")
_PATTERN = re.compile(r"(?:\*|[A-Za-z][A-Za-z0-9_-]*)--(?:[a-z0-9]+-)*(?:[a-z0-9]*\*|[a-z0-9]+)")


def parse(text: str, origin: str) -> str:
    """Return the environment that a user names; `origin` is where, for error messages.

    Other names are not converted: `Fix/a` and `fix-a` would share their networks.

    >>> parse("pr-17", "--environment"), parse("production", "--environment")
    ('pr-17', '')

    Raises:
        InvalidInput: the name is empty or invalid.
    """
    if not text:
        raise InvalidInput(
            f"{origin} is empty", remedy=f"give a name such as staging, or {PRODUCTION}"
        )
    if not _is_name(text):
        near = _OTHER_CHARACTERS.sub("-", text.lower())[:LONGEST].strip("-") or "pr-17"
        raise InvalidInput(
            f'{origin}: invalid environment "{text[: 2 * LONGEST]}"',
            remedy=f"use at most {LONGEST} lower-case letters, digits and single dashes, "
            f"such as {near}",
        )
    return "" if text == PRODUCTION else text


def _is_name(text: str) -> bool:
    return len(text) <= LONGEST and bool(_NAME.fullmatch(text))


def environment_in_name(network: str) -> str:
    """Return the environment of a copy with this name; empty if no copy can have the name.

    >>> tuple(map(environment_in_name, ["shop--pr-17", "shop", "shop--Old"]))
    ('pr-17', '', '')
    """
    original, _, environment = network.rpartition(SEPARATOR)
    return environment if original and environment != PRODUCTION and _is_name(environment) else ""


def original_of(network: str) -> str:
    """Return the name that a copy has in code and in production.

    >>> original_of("shop--pr-17"), original_of("shop")
    ('shop', 'shop')
    """
    return network.rpartition(SEPARATOR)[0] if environment_in_name(network) else network


def in_environment(network: str, environment: str) -> str:
    """Return the name of a network in an environment; that of any copy is unchanged.

    >>> in_environment("shop", "staging"), in_environment("shop--pr-1", "staging")
    ('shop--staging', 'shop--pr-1')
    >>> in_environment("shop", ""), in_environment("", "staging")
    ('shop', '')
    """
    if not environment or not network or environment_in_name(network):
        return network
    return f"{network}{SEPARATOR}{environment}"


def address_in(name: str, environment: str) -> str:
    """Return `[NETWORK/]NAME` with the network of an environment.

    >>> address_in("billing/price.total", "staging"), address_in("price.total", "staging")
    ('billing--staging/price.total', 'price.total')
    """
    network, slash, rest = name.partition("/")
    return f"{in_environment(network, environment)}/{rest}" if slash else name


def name_in(name: str, environment: str, *, is_network: bool = False) -> str:
    """Return the name of any object with the network of an environment, if it begins with one.

    >>> [name_in(name, "pr") for name in ("shop/price", "shop@7", "price")]
    ['shop--pr/price', 'shop--pr@7', 'price']
    >>> name_in("shop", "pr", is_network=True)
    'shop--pr'
    """
    pattern = _NETWORK if is_network else _NETWORK_IN_NAME
    return pattern.sub(lambda network: in_environment(network[0], environment), name)


def title_of(environment: str) -> str:
    """Return an environment as messages name it."""
    return f"environment {environment}" if environment else PRODUCTION


def apply_command(environment: str) -> str:
    """Return the beginning of a command that applies to an environment, for advice.

    >>> apply_command("pr-17"), apply_command("")
    ('flowctl --environment pr-17 apply', 'flowctl apply')
    """
    return f"flowctl --environment {environment} apply" if environment else "flowctl apply"


def no_copy(network: str) -> NotFound:
    """Return the error for a copy that does not exist."""
    environment = environment_in_name(network)
    return NotFound(
        "network",
        network,
        message=f"{original_of(network)} has no copy in environment {environment}",
        remedy=f"apply it with --environment {environment}",
    )


def is_pattern(limit: str) -> bool:
    """Return whether a limit stands for several networks."""
    return "*" in limit


def only_network(limits: Sequence[str]) -> str:
    """Return the network that limits cover, if they cover exactly one; otherwise an empty text."""
    return limits[0] if len(limits) == 1 and not is_pattern(limits[0]) else ""


def check_pattern(pattern: str, production: Iterable[str]) -> None:
    """Raise `InvalidInput` unless a pattern covers only copies, and no name in `production`."""
    if not _PATTERN.fullmatch(pattern) or pattern.endswith(SEPARATOR + PRODUCTION):
        raise InvalidInput(
            f'invalid pattern "{pattern}"',
            remedy="write APP--ENVIRONMENT; APP may be *, and ENVIRONMENT may end with *, "
            "as in '*--pr-*'",
        )

    if covered := [name for name in production if _matches(pattern, name)]:
        raise InvalidInput(
            f'the pattern "{pattern}" matches {min(covered)}, which belongs to production',
            remedy="name the copies with --app, or choose another name for the environment",
        )


def covers(limits: Collection[str], network: str) -> bool:
    """Return whether limits include a network.

    >>> [covers(["*--pr-*", "depot"], name) for name in ("shop--pr-1", "depot", "shop", "a--prod")]
    [True, True, False, False]
    >>> covers(["*--eu", "!shop--eu"], "shop--eu")
    False
    """
    if EXCEPT + network in limits:
        return False
    return any(limit == network or _matches(limit, network) for limit in limits)


def _matches(pattern: str, network: str) -> bool:
    if not is_pattern(pattern):
        return False

    return fnmatchcase(network, pattern)


def narrowed(limits: Sequence[str], environment: str) -> tuple[str, ...]:
    """Return the part of some limits that is in an environment; no limits mean all networks.

    >>> narrowed([], "pr-1"), narrowed(["shop--pr-*", "depot"], "pr-1"), narrowed(["shop"], "")
    (('*--pr-1',), ('shop--pr-1',), ('shop',))
    """
    if not environment:
        return tuple(limits)
    limits = limits or [f"*{SEPARATOR}*"]
    names = (limit.rpartition(SEPARATOR)[0] + SEPARATOR + environment for limit in limits)
    covered = (name for name in dict.fromkeys(names) if covers(limits, name))
    # Empty limits would mean all networks, so the fallback is a name that no network can have.
    return tuple(covered) or (f"~{SEPARATOR}{environment}",)
