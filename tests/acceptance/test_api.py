"""Programs use a cluster over HTTP, each with its own token."""

import gzip
import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from time import monotonic

import pytest
import requests

from flowctl import Flow
from flowctl.errors import InvalidInput
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.api import Api
from tests.support.cluster import TIMEOUT, Cluster, until

CODE = (
    STEPS
    + """
import json

def scaled(rows: list[float], scale: int = 1) -> float:
    return sum(rows) * scale

def fail(value):
    raise LookupError(f"no price for {value}")

def echo(value):
    return value

def named(a: int, b: str):
    return b * a

def nest(depth):
    return json.loads("[" * depth + "]" * depth)

def read(bucket, key="index.html", delay=0):
    return f"{bucket}/{key}"
"""
)
SOCKETS = ("step", "gated", "scaled", "fail", "echo", "named", "nest", "read")
LATER = {"Prefer": "respond-async"}


@pytest.fixture(scope="module")
def shop(cluster: Cluster) -> Iterator[Stage]:
    with stage(cluster, "shop") as net:
        price = net.code_processor(CODE, *SOCKETS, concurrency=2)
        price["sockets"]["counted"] = {"task": "echo", "schema": {"type": "integer"}}
        price["sockets"]["named"] = {"join": "zip", "arguments": {"a": {"schema": {"minimum": 1}}}}
        net.apply({"price": price})
        yield net


@pytest.fixture(scope="module")
def api(cluster: Cluster, shop: Stage) -> Iterator[Api]:
    made = Api(cluster)
    yield made
    made.stop()


def token(cluster: Cluster, name: str, *options: str) -> str:
    return cluster.flowctl("token", "add", name, *options).strip()


@pytest.fixture(scope="module")
def web(cluster: Cluster, shop: Stage) -> str:
    """A token of a program that may call the sockets of `shop`."""
    return token(cluster, "web", "--role", "operator", "--network", "shop")


def at(socket: str, network: str = "shop") -> str:
    return f"/v1/networks/{network}/sockets/price.{socket}"


def test_the_record_of_a_large_result_has_no_link(api: Api, web: str) -> None:
    page = "x" * 1_100_000 + "/approve/fca_"
    answer = api("POST", at("echo"), web, json=page + "0" * 64)
    recorded = api("GET", f"/v1/calls/{answer.headers['flowctl-call']}/result", web)
    assert recorded.json() == page + "***"


def test_a_request_calls_a_socket(api: Api, web: str) -> None:
    answer = api("POST", at("scaled"), web, json=[1, 2.5])
    assert (answer.status_code, answer.json()) == (200, 3.5)
    assert api("GET", f"/v1/calls/{answer.headers['flowctl-call']}/result", web).json() == 3.5
    assert api("POST", at("scaled") + "?named", web, json={"scale": 2, "rows": [3]}).json() == 6
    assert api("POST", at("echo") + "?named=yes", web, json={"scale": 2}).status_code == 400
    assert api("POST", at("echo"), web).json() is None
    binary = {"Content-Type": "application/octet-stream"}
    assert api("POST", at("echo"), web, data=b"\x00\xff", headers=binary).content == b"\x00\xff"
    plain = {"Content-Type": "text/plain; charset=utf-8"}
    assert api("POST", at("echo"), web, data="ü\n".encode(), headers=plain).json() == "ü\n"


def test_errors_are_those_of_the_command_line(api: Api, web: str, cluster: Cluster) -> None:
    failed = api("POST", at("fail"), web, json=7)
    assert failed.headers["content-type"] == "application/problem+json"
    assert failed.status_code == failed.json()["status"] == 500
    result = cluster.invoke("-n", "shop", "call", "price.fail", "7")
    assert f"error: {failed.json()['detail']}" in result.stderr
    assert failed.json()["code"] == result.returncode == 1
    missing = api("POST", at("ech"), web)
    assert missing.status_code == 404
    assert 'did you mean "price.echo"' in missing.json()["detail"]
    bare = api("POST", at("scaled"), web)
    assert (bare.status_code, "needs an input" in bare.json()["detail"]) == (400, True)
    malformed = api("POST", at("echo"), web, data="{a: 1}")
    assert (malformed.status_code, "column 2" in malformed.json()["detail"]) == (400, True)
    assert "--" not in malformed.json()["remedy"]
    for method, path in (("PUT", at("echo")), ("GET", at("echo")), ("POST", "/v1/calls/1")):
        assert api(method, path, web).status_code == 405


def test_request_wait_time_is_bounded(api: Api, web: str, shop: Stage) -> None:
    late = api("POST", at("gated"), web, json=1, headers={"Prefer": "wait=4"})
    assert late.status_code == 504
    place = late.json()["remedy"].partition("GET ")[2]
    accepted = api("POST", at("gated"), web, json=2, headers=LATER)
    assert accepted.status_code == api("GET", place, web).status_code == 202
    summary = api("GET", f"/v1/runs/{accepted.json()['call']}/summary", web).json()
    assert (summary["status"] in ("queued", "running"), summary["has_ended"]) == (True, False)
    shop.open_gate()
    for number, address in enumerate((place, accepted.headers["location"]), 1):
        found = until(
            lambda address=address: (
                answer if (answer := api("GET", address, web)).status_code == 200 else None
            ),
            "the call ends",
        )
        assert found.json() == number


def test_a_queued_call_can_be_cancelled(api: Api, web: str, cluster: Cluster, shop: Stage) -> None:
    cluster.flowctl("-n", "shop", "pause", "price", "--wait")
    accepted = api("POST", at("step"), web, json=815, headers=LATER)
    call = accepted.headers["location"].removesuffix("/result")
    with stage(cluster, "rival") as net:
        net.apply({"price": net.code_processor(CODE, "echo")})
        rival = token(cluster, "rival", "--role", "operator", "--network", "rival")
        assert api("DELETE", call, rival).status_code == 404
    assert api("DELETE", call, web).status_code == 204
    cluster.flowctl("-n", "shop", "start", "price", "--wait")
    assert api("POST", at("step"), web, json=816).json() == 816
    assert "815" not in shop.executions()


def test_requests_with_one_key_run_once(api: Api, web: str, shop: Stage) -> None:
    def order(_number: int) -> int:
        answer = api("POST", at("step"), web, json=4711, headers={"Idempotency-Key": "order-1"})
        return int(answer.json())

    with ThreadPoolExecutor(5) as threads:
        assert set(threads.map(order, range(10))) == {4711}
    assert Counter(shop.executions())["4711"] == 1
    empty = api("POST", at("step"), web, json=4711, headers={"Idempotency-Key": ""})
    assert "the key is empty" in empty.text
    other = api("POST", at("step"), web, json=4712, headers={"Idempotency-Key": "order-1"})
    assert (other.status_code, "other arguments" in other.json()["detail"]) == (422, True)
    assert "4712" not in shop.executions()


def test_token_grants_the_permissions_of_its_role(api: Api, cluster: Cluster) -> None:
    viewer = token(cluster, "ana", "--network", "shop")
    assert api("GET", "/v1/processors", viewer).json()["items"][0]["name"] == "price"
    refused = api("POST", at("echo"), viewer)
    assert (refused.status_code, refused.json()["code"]) == (403, 6)
    assert api("GET", "/v1/agents", viewer).json()["items"], "hosts serve all networks"
    cluster.flowctl("token", "rm", "ana")
    assert api("GET", "/v1/processors", viewer).status_code == 401
    assert api("GET", "/v1/processors").headers["www-authenticate"].startswith("Bearer")
    short = token(cluster, "short", "--expires", "1s")
    until(lambda: api("GET", "/v1/agents", short).status_code == 401, "the token expires")
    assert api("GET", "/health").json() == {"status": "ok"}
    assert viewer not in cluster.flowctl("db", "json") + cluster.flowctl("history", "-o", "json")


def test_two_teams_do_not_see_each_other(api: Api, cluster: Cluster, web: str) -> None:
    with stage(cluster, "secret") as other:
        other.apply(
            {
                "price": other.code_processor(CODE, "echo"),
                "hidden": other.code_processor(CODE, "echo"),
            }
        )
        (call_id,) = other.send("price.echo", [1])
        assert other.values([call_id]) == [1]
        team = token(cluster, "team", "--role", "developer", "--network", "secret")
        kinds = cluster.json("explain", "kinds")["items"]
        plurals = [kind["also"][0] for kind in kinds]
        assert {"processors", "calls", "queues", "events", "changes"} <= set(plurals)
        for plural in plurals:
            answer = api("GET", f"/v1/{plural}", web)
            assert answer.status_code in (200, 403), answer.text
            assert "secret" not in answer.text, plural
        for path in (
            "networks/secret", f"calls/{call_id}", f"calls/{call_id}/result", f"runs/{call_id}",
            "queues/secret.price.echo", "queues/secret.price.echo/messages", "processors/hidden",
            "processors/price?network=secret", "sockets/hidden.echo",
        ):  # fmt: skip
            assert api("GET", f"/v1/{path}", web).status_code == 404, path
            assert api("GET", f"/v1/{path}", team).status_code == 200, path
        assert api("GET", "/v1/processors?network=secret", web).status_code == 404
        assert api("POST", at("echo", "secret"), web).status_code == 404
        assert api("DELETE", f"/v1/calls/{call_id}", web).status_code == 404
        assert "secret" not in api("GET", "/v1/logs?limit=10000", web).text
        assert "secret" not in api("GET", "/openapi.json", web).text
        assert "shop" not in api("GET", "/openapi.json", team).text


def test_the_description_has_an_operation_for_each_socket(api: Api, web: str) -> None:
    found = api("GET", "/openapi.json", web).json()
    assert found["openapi"].startswith("3.1")
    called = found["paths"][at("scaled")]["post"]
    body = called["requestBody"]["content"]["application/json"]["schema"]
    assert body == {"type": "array", "items": {"type": "number"}}
    assert {at(name) for name in SOCKETS} <= set(found["paths"])
    assert api("GET", "/").headers["content-type"].startswith("text/html")


def test_events_continue_after_the_last_one(api: Api, web: str) -> None:
    def stream(last: str = "") -> requests.Response:
        headers = {"Last-Event-ID": last}
        return api("GET", "/v1/events/stream?channel=price.task", web, headers=headers, stream=True)

    def first(answer: requests.Response) -> tuple[str, dict[str, object]]:
        lines = answer.iter_lines(chunk_size=1)
        # A comment comes every 15 seconds without an event.
        begin = next(line for line in islice(lines, 30) if line.startswith(b"id: "))
        return begin[4:].decode(), json.loads(next(lines)[6:])

    with stream() as answer:
        sent = api("POST", at("echo"), web, json=1).headers["flowctl-call"]
        mark, document = first(answer)
        assert (document["name"], document["action"]) == (sent, "received")
    with stream(mark) as answer:
        assert first(answer)[1]["action"] == "prerun"


def test_exceeded_limits_are_reported(cluster: Cluster, shop: Stage, web: str) -> None:
    small = Api(cluster, "--max-body", "0.1K", "--max-requests", "1", "--max-wait", "30s")
    try:
        large = small("POST", at("echo"), web, json="x" * 200)
        assert (large.status_code, "102 bytes" in large.json()["detail"]) == (413, True)
        chunks = small("POST", at("echo"), web, data=iter([b"[1,", b" " * 200, b"2]"]))
        assert chunks.status_code == 413
        with ThreadPoolExecutor(8) as threads:
            codes = {
                answer.status_code: answer
                for answer in threads.map(
                    lambda n: small("POST", at("echo"), web, json=n), range(40)
                )
            }
        assert codes.keys() == {200, 503}
        assert codes[503].headers["retry-after"] == "1"
    finally:
        small.stop()


def test_sockets_can_be_added_and_removed_during_requests(
    api: Api, web: str, cluster: Cluster
) -> None:
    with stage(cluster, "moving") as net:
        price = net.code_processor(CODE, "echo", concurrency=2)
        net.apply({"price": price})
        mover = token(cluster, "mover", "--role", "operator", "--network", "moving")

        def call_echo(number: int) -> object:
            return api("POST", at("echo", "moving"), mover, json=number).json()

        with ThreadPoolExecutor(50) as threads:
            answers = [threads.submit(call_echo, number) for number in range(200)]
            net.apply({"price": price | {"sockets": {"echo": "echo", "step": "step"}}})
            assert api("POST", at("step", "moving"), mover, json=5).json() == 5
            net.apply({"price": price})
            until(
                lambda: (
                    api("POST", at("step", "moving"), mover, json=5, headers=LATER).status_code
                    == 404
                ),
                "the socket is gone",
            )
            assert [answer.result(TIMEOUT) for answer in answers] == list(range(200))


def test_requests_follow_the_sockets_within_a_second(api: Api, cluster: Cluster) -> None:
    with stage(cluster, "fresh") as net:
        price = net.code_processor(CODE, "echo")
        net.apply({"price": price})
        key = token(cluster, "fresh", "--role", "operator", "--network", "fresh")

        def apply(sockets: dict[str, str], status: int) -> None:
            """Change the sockets, and send requests until one is answered with the new status."""
            recipe = net.write({"price": price | {"sockets": sockets}})
            cluster.flowctl("apply", str(recipe), "-y", "--force")  # the requests leave calls
            applied = begun = monotonic()
            while (
                api("POST", at("step", "fresh"), key, json=1, headers=LATER).status_code != status
            ):
                assert begun - applied <= 1
                begun = monotonic()

        apply({"echo": "echo", "step": "step"}, 202)
        apply({"echo": "echo"}, 404)


@pytest.mark.parametrize("prefer", [{}, LATER])
@pytest.mark.parametrize(
    ("socket", "bad", "good", "kind"),
    [
        ("counted", "x", 1, "schema"),
        ("named?named", {"a": 0, "b": "x"}, {"a": 1, "b": "x"}, "schema"),
        ("named?named", {"a": 1, "c": "x"}, {"a": 1, "b": "x"}, "malformed"),
        ("named?named", {"a,b": 1}, {"a": 1, "b": "x"}, "malformed"),
    ],
)
def test_a_refused_input_makes_no_call_and_keeps_its_key(
    api: Api,
    shop: Stage,
    web: str,
    prefer: dict[str, str],
    socket: str,
    bad: object,
    good: object,
    kind: str,
) -> None:
    key = {"Idempotency-Key": json.dumps([prefer, bad])}
    refused = api("POST", at(socket), web, json=bad, headers=key | prefer)
    assert (refused.status_code, refused.json()["kind"]) == (422, kind)
    assert api("POST", at(socket), web, json=good, headers=key).status_code == 200
    assert shop.ready(f"price.{socket.partition('?')[0]}.dead") == 0


def test_compressed_request_body(api: Api, web: str) -> None:
    def post(body: bytes, encoding: str = "gzip") -> requests.Response:
        return api("POST", at("echo"), web, data=body, headers={"Content-Encoding": encoding})

    assert post(gzip.compress(b"[1, 2]")).json() == [1, 2]
    assert post(gzip.compress(b"[1, 2]")[:-4]).status_code == 400
    assert post(gzip.compress(b" " * 10_000_001)).status_code == 413
    assert post(b"1", "br").status_code == 415


def test_deep_values_are_refused_or_can_be_read(api: Api, shop: Stage, web: str) -> None:
    refused = api("POST", at("echo"), web, data="[" * 251 + "]" * 251)
    assert (refused.status_code, "250 levels" in refused.json()["detail"]) == (400, True)
    for socket, body in (("fail", "[" * 250 + "]" * 250), ("nest", "250"), ("nest", "960")):
        call_id = api("POST", at(socket), web, data=body).headers["Flowctl-Call"]
        assert api("GET", f"/v1/calls/{call_id}", web).status_code == 200
        assert call_id in shop.command("show", "call", call_id, "-o", "yaml")
    assert api("GET", "/v1/calls", web).status_code == 200
    shop.command("queue", "purge", "price.fail.dead", "-y")


def test_timeout_response_contains_the_result_url(api: Api, shop: Stage, web: str) -> None:
    late = api("POST", at("named?named"), web, json={"a": 2}, headers={"Prefer": "wait=4"})
    assert late.status_code == 504
    assert late.headers["Flowctl-Call"] == late.json()["call"]
    assert late.headers["Location"] == late.json()["result"]
    assert api("GET", late.headers["Location"], web).status_code == 202
    shop.command("cancel", "--run", late.json()["call"])


def test_client_refuses_options_that_collide_with_function_parameters(
    cluster: Cluster, shop: Stage
) -> None:
    with Flow("shop", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        assert flow.price.read("one", timeout=TIMEOUT) == "one/index.html"
        with pytest.raises(InvalidInput, match="key= may be an option"):
            flow.price.read(bucket="one", key="a.txt")
        with pytest.raises(InvalidInput, match="delay= may be an option"):
            flow.price.read.send("one", delay=0.01)
        read = flow.price.read.options(timeout=TIMEOUT, delay=0.01)
        assert read("three", key="a.txt", delay=-1) == "three/a.txt"
        assert flow.price.read.s(key="a.txt")("two", timeout=TIMEOUT) == "two/a.txt"


def test_failures_are_explained(api: Api, web: str) -> None:
    assert api("POST", at("fail"), web, json=7).status_code == 500
    explained = api("GET", "/v1/errors/explain?socket=price.fail&type=LookupError", web)
    (item,) = explained.json()["items"]
    assert (item["type"], item["summary"]) == ("LookupError", "no successful call to compare with")
    assert api("GET", "/v1/errors/explain?since=soon", web).status_code == 400
