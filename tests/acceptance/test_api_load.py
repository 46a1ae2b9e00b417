"""The HTTP API under load: sockets change, the server is killed, and no request or accepted call is lost."""

from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
import requests

from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.api import Api
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import start_cluster

CLIENTS = 50
LATER = {"Prefer": "respond-async"}
STEP, GATED = (f"/v1/networks/shop/sockets/price.{name}" for name in ("step", "gated"))


@pytest.fixture(scope="module")
def shop(request: pytest.FixtureRequest) -> Iterator[Stage]:
    cluster = start_cluster(request)
    with stage(cluster, "shop") as net:
        net.apply({"price": net.code_processor(STEPS, "step", "gated")})
        yield net


@pytest.fixture(scope="module")
def token(shop: Stage) -> str:
    """A token of a program that may call the sockets of `shop`."""
    return shop.cluster.flowctl("token", "add", "web", "--role", "operator").strip()


def result(api: Api, place: str, token: str) -> object:
    """Wait for the result at an address that `respond-async` returned."""

    def read() -> requests.Response | None:
        answer = api("GET", place, token)
        return answer if answer.status_code != 202 else None

    answer = until(read, f"a result at {place}")
    assert answer.status_code == 200, answer.text
    return answer.json()


def test_sockets_change_while_50_requests_wait(shop: Stage, token: str) -> None:
    api = Api(shop.cluster, "--max-wait", f"{TIMEOUT:.0f}s")
    price = shop.code_processor(STEPS, "step", "gated")
    more = price | {"sockets": {"step": "step", "gated": "gated", "again": "step"}}
    again = STEP.replace("step", "again")
    try:
        with ThreadPoolExecutor(CLIENTS) as threads:
            answers = [
                threads.submit(api, "POST", GATED, token, json=number) for number in range(CLIENTS)
            ]
            with shop.cluster.control() as control:
                queue = ["shop.price.gated"]
                until(
                    lambda: (
                        (depth := control.broker.depth(queue).get(queue[0]))
                        and depth.ready + depth.unacked == CLIENTS
                    ),
                    "all requests wait for their result",
                )
            assert api("POST", again, token, json=1).status_code == 404
            shop.cluster.flowctl("apply", str(shop.write({"price": more})), "-y")
            until(
                lambda: api("GET", "/openapi.json", token).json()["paths"].get(again),
                "the new socket is described",
            )
            shop.cluster.flowctl("apply", str(shop.write({"price": price})), "-y")
            until(
                lambda: api("POST", again, token, json=1, headers=LATER).status_code == 404,
                "the socket is gone",
            )
            assert not any(answer.done() for answer in answers)
            shop.open_gate()
            statuses = Counter(answer.result(TIMEOUT).status_code for answer in answers)
            assert statuses == {200: CLIENTS}
            assert sorted(answer.result().json() for answer in answers) == list(range(CLIENTS))
    finally:
        api.stop()


def test_no_accepted_call_is_lost_when_the_server_is_killed(shop: Stage, token: str) -> None:
    first = Api(shop.cluster)
    ready: list[int] = []

    def send(client: int) -> dict[int, str]:
        """Send until the server does not answer; return the addresses of the results."""
        accepted: dict[int, str] = {}
        for number in range(client * 1000, client * 1000 + 1000):
            key = LATER | {"Idempotency-Key": str(number)}
            try:
                answer = first("POST", STEP, token, json=number, headers=key)
            except requests.ConnectionError, requests.exceptions.ChunkedEncodingError:
                return accepted | {number: ""}  # also if it died within its response
            assert answer.status_code == 202, answer.text
            accepted[number] = answer.headers["location"]
            if len(accepted) == 3:
                ready.append(client)
        return accepted

    with ThreadPoolExecutor(10) as threads:
        clients = [threads.submit(send, client) for client in range(1, 11)]
        until(lambda: len(ready) == 10, "each client has accepted calls", pause=0.005)
        first.kill()
        places = {
            number: place for client in clients for number, place in client.result(TIMEOUT).items()
        }
    second = Api(shop.cluster)
    try:
        unknown = [number for number, place in places.items() if not place]
        assert len(unknown) == 10, "each client was interrupted"
        for number in unknown:  # repeating a request is harmless, whether it was accepted or not
            key = LATER | {"Idempotency-Key": str(number)}
            places[number] = second("POST", STEP, token, json=number, headers=key).headers[
                "location"
            ]
        assert {number: result(second, place, token) for number, place in places.items()} == {
            number: number for number in places
        }
        executed = Counter(int(word) for word in shop.executions())
        assert {number: executed[number] for number in places} == dict.fromkeys(places, 1)
    finally:
        second.stop()
