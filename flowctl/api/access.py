"""The checks of every request: the limit of parallel requests, its token and its body size."""

import asyncio
from dataclasses import dataclass

from starlette.requests import ClientDisconnect, Request

from flowctl.base.text.environments import covers
from flowctl.client.session import ClientSession
from flowctl.errors import Denied, NotFound, TimedOut, TooLarge
from flowctl.model.addresses import address_of
from flowctl.model.cluster.access import Right, Token
from flowctl.model.ids import CallId, is_id
from flowctl.services.calls.known_access import KnownAccess
lazy from flowctl.services.access import tokens


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits of the server."""

    body: int = 10_000_000
    """Bytes of a request."""
    wait: float = 60.0
    """Seconds for which a request waits for a result."""
    requests: int = 200
    """Requests that are answered at the same time, without event streams."""
    streams: int = 50
    """Event streams that are open at the same time."""


class Unauthorized(Denied):
    """The request has no valid token."""


class SlowRequest(TimedOut):
    """The body of the request did not arrive in time."""


def token_of(session: ClientSession, request: Request, known: KnownAccess | None = None) -> Token:
    """Return the token of a request; blocks.

    With `known`, this also works while the database is unreachable.

    Raises:
        Unauthorized: there is none, or it is not valid any more.
    """
    scheme, _, secret = request.headers.get("authorization", "").partition(" ")
    if scheme.lower() != "bearer" or not secret:
        raise Unauthorized("a token is required", remedy='send "Authorization: Bearer TOKEN"')
    find = known.token if known else tokens.check
    try:
        return find(session.control, secret.strip())
    except Denied as error:
        # A subclass such as `StateDenied` concerns the login of this server, not the token.
        if isinstance(error, Unauthorized) or type(error) is not Denied:
            raise
        raise Unauthorized(error.message, remedy=error.remedy) from error


def check(token: Token, right: Right, network: str) -> None:
    """Refuse what a token does not permit; networks outside of its scope do not exist for it.

    To check only the role, pass any network of the token, or "" if it is not limited to some.

    Raises:
        Denied: its role lacks the right.
        NotFound: it is limited to other networks.
    """
    if token.networks and not covers(token.networks, network):
        raise NotFound("network", network)
    if not token.may(right, network):
        raise Denied(
            f"token {token.name} ({token.role}) has no right to {right}",
            remedy="use a token with another role",
        )


def check_socket(token: Token, right: Right, network: str, socket: str) -> None:
    """Refuse as `check` does; a token of the role `caller` may use only its listed `sockets`."""
    if address_of(network, socket) in token.sockets:
        return
    if token.sockets:
        raise Denied(
            f"token {token.name} may only call {', '.join(token.sockets)}",
            remedy="use another token",
        )
    check(token, right, network)


def call_id_of(request: Request) -> CallId:
    """Return the ID of the call in the address of a request.

    Raises:
        NotFound: it is not a whole ID; the beginning of one could mean another call later.
    """
    name = request.path_params["name"]
    if not is_id(name):
        raise NotFound("call", name, remedy="send the whole ID, 32 digits and letters")
    return CallId(name)


async def body_of(request: Request, limits: Limits) -> bytes:
    """Return the body of a request.

    Raises:
        TooLarge: it exceeds the limit; the rest is not read.
        SlowRequest: it does not arrive within the time limit.
    """
    chunks = []
    size = int(request.headers.get("content-length") or 0)
    if size <= limits.body:
        size = 0
        try:
            async with asyncio.timeout(limits.wait):
                async for chunk in request.stream():
                    size += len(chunk)
                    if size > limits.body:
                        break
                    chunks.append(chunk)
        except TimeoutError as error:
            raise SlowRequest(f"the body did not arrive within {limits.wait:g} s") from error
        except ClientDisconnect as error:
            raise SlowRequest("the connection was closed before the body arrived") from error

    if size > limits.body:
        raise TooLarge(
            f"the request is larger than {limits.body:,} bytes",
            remedy="send a path or URL of the data",
        )
    return b"".join(chunks)
