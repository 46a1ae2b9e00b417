"""Sends a request to agents, workers or the scheduler, waits for responses, and responds.

A request is a row in the database, which the daemons read, and to which they add their responses.
It expires after its lifetime, also if its sender has died.
"""

from collections.abc import Callable, Collection
from datetime import timedelta
from typing import Protocol, Self

import msgspec

from flowctl.base import decoding
from flowctl.base.clock import Clock, time_left
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.model.cluster.requests import Request, RequestKind
from flowctl.model.ids import new_id
from flowctl.state.store import Store

_PAUSES = Backoff(0.01, 0.1, factor=1.5)


class OpenRequest[T]:
    """A request whose responses have the type `T`; not thread-safe.

    As a context manager, it is sent at the beginning and ended at the end.
    """

    def __init__(
        self,
        store: Store,
        clock: Clock,
        kind: RequestKind,
        body: object,
        response_type: type[T],
        *,
        lifetime: float,
        requester: str = "",
    ) -> None:
        """Prepare a request that expires `lifetime` seconds after it is sent or renewed."""
        self._store = store
        self._clock = clock
        self._response_type = response_type
        self._lifetime = timedelta(seconds=lifetime)
        self.id = new_id()
        self._kind = kind
        self._body = _encode(body)
        self._requester = requester

    def __enter__(self) -> Self:
        self.send()
        return self

    def __exit__(self, *_error: object) -> None:
        self.end()

    def send(self) -> None:
        """Send the request."""
        self._store.requests.add(self._request(), self._clock.now())

    def replace_others(self) -> list[T]:
        """Send the request in place of all others of its kind.

        Returns their responses that were not taken.
        """
        return self._decode(self._store.requests.replace(self._request(), self._clock.now()))

    def renew(self) -> None:
        """Extend the request, or send it again if it has expired.

        Use this only for a request that may be repeated.
        """
        if not self._store.requests.renew(self.id, self._clock.now() + self._lifetime):
            self.send()

    def take(self) -> list[T]:
        """Return the new responses."""
        return self._decode(self._store.requests.take(self.id))

    def wait(self, is_complete: Callable[[list[T]], bool], timeout: float) -> list[T]:
        """Return the new responses as soon as they are complete.

        After `timeout` seconds, returns those that have arrived.
        """
        responses: list[T] = []
        for _ in poll(_PAUSES, timeout=time_left(timeout), clock=self._clock):
            responses += self.take()
            if is_complete(responses):
                break
        return responses

    def end(self) -> None:
        """Delete the request with its responses."""
        self._store.requests.end(self.id, self._kind)

    def _request(self) -> Request:
        return Request(
            id=self.id,
            kind=self._kind,
            body=self._body,
            requester=self._requester,
            expires_at=self._clock.now() + self._lifetime,
        )

    def _decode(self, bodies: list[str]) -> list[T]:
        return [decoding.decode(body, self._response_type) for body in bodies]


class AgentResponse(Protocol):
    """A response that names its agent."""

    @property
    def agent(self) -> str:
        """The name of the agent."""


def from_agents[A: AgentResponse](
    request: OpenRequest[A], agents: Collection[str], timeout: float
) -> list[A]:
    """Send a request, and return the responses when these agents have responded.

    After `timeout` seconds, returns those that have arrived.
    """
    with request:
        return request.wait(
            lambda responses: set(agents) <= {response.agent for response in responses}, timeout
        )


def respond(store: Store, request_id: str, *responses: object) -> bool:
    """Add responses to a request; False if it has ended."""
    return store.requests.respond(request_id, [_encode(response) for response in responses])


def _encode(value: object) -> str:
    return msgspec.json.encode(value).decode()
