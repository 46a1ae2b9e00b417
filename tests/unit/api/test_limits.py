"""Limits of requests: how many at the same time, and how long one may take to arrive."""

import asyncio
import json
from typing import Any

import pytest
from starlette.requests import Request

from flowctl.api.access import Limits, SlowRequest, body_of
from flowctl.api.application import _Guard


def test_health_is_answered_while_all_requests_are_in_use() -> None:
    """Each kind has the whole limit: neither can exceed it, and neither takes places of the other."""

    async def play() -> None:
        begun, ends = asyncio.Queue[str](), asyncio.Event()

        async def app(scope: Any, _receive: Any, _send: Any) -> None:
            begun.put_nowait(scope["path"])
            await ends.wait()

        guard = _Guard(app, Limits(requests=2))

        async def request(path: str) -> list[dict[str, Any]]:
            sent: list[dict[str, Any]] = []

            async def send(message: Any) -> None:
                sent.append(message)

            async def receive() -> Any:
                raise AssertionError("nothing is read")

            await guard({"type": "http", "path": path}, receive, send)
            return sent

        running = [asyncio.create_task(request(path)) for path in ("/", "/", "/health", "/health")]
        assert sorted([await begun.get() for _ in running]) == ["/", "/", "/health", "/health"]
        for path in ("/v1/processors", "/health"):
            start, body = await request(path)
            assert start["status"] == 503
            assert "2 requests are being answered" in json.loads(body["body"])["detail"]
        ends.set()
        await asyncio.gather(*running)
        assert await request("/") == []

    asyncio.run(play())


def test_a_body_that_does_not_arrive_ends_the_request() -> None:
    async def receive() -> Any:
        return await asyncio.Event().wait()

    request = Request({"type": "http", "method": "POST", "path": "/", "headers": []}, receive)
    with pytest.raises(SlowRequest, match=r"within 0\.01 s"):
        asyncio.run(body_of(request, Limits(wait=0.01)))
