"""Other systems and pages call sockets without the full rights of a token."""

import asyncio
import base64
import hmac
import json
import re
import time
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import pytest
import requests

from flowctl import Flow, LocalFlow
from tests.support.api import Api
from tests.support.browser import open_page, start_browser
from tests.support.cluster_fixtures import start_cluster

RECIPE = """network: shop
processors:
  inbox:
    concurrency: 1
    source:
      code: |
        import os
        def echo(value): return {"value": value, "run": os.urandom(8).hex()}
    sockets:
      plain: {task: echo, webhook: true, schema: {type: [object, string]}}
      push: {task: echo, webhook: {signature: github, previous_secret: old, headers: [X-GitHub-Event]}}
      chat: {task: echo, webhook: slack}
      mail: {task: echo, webhook: standard}
      private: echo
  typed:
    typed: true
    source:
      code: |
        from typing import NamedTuple
        class Order(NamedTuple):
            id: int
        def take(order: Order) -> int: return order.id
    sockets: {take: {webhook: true}}
"""
SOCKETS = "/v1/networks/shop/sockets"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """The port of a web site."""
    handler = partial(SimpleHTTPRequestHandler, directory=str(tmp_path_factory.mktemp("site")))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server.server_port
        server.shutdown()


@pytest.fixture(scope="module")
def api(request: pytest.FixtureRequest, site: int) -> Iterator[Api]:
    cluster = start_cluster(request)
    cluster.flowctl("apply", "-", "-y", stdin=RECIPE)
    made = Api(cluster, "--max-body", "100K", "--cors", f"http://127.0.0.1:{site}/")
    yield made
    made.stop()


def address(api: Api, socket: str) -> str:
    return re.findall(r"POST (/hooks/\w+)", api.cluster.flowctl("show", "socket", socket))[0]


def result(api: Api, answer: requests.Response) -> Any:
    assert (answer.status_code, answer.content) == (200, b""), answer.text
    return json.loads(api.cluster.flowctl("result", answer.headers["flowctl-call"], "--wait"))


def from_github(body: bytes, secret: str, delivery: str, event: str = "push") -> dict[str, Any]:
    signature = "sha256=" + hmac.digest(secret.encode(), body, "sha256").hex()
    headers = {"X-Hub-Signature-256": signature, "X-GitHub-Delivery": delivery}
    return {"data": body, "headers": FORM | headers | {"X-GitHub-Event": event}}


def test_a_function_gets_the_same_value_as_in_a_local_flow(api: Api, tmp_path: Path) -> None:
    place = address(api, "inbox.plain")
    assert place not in api.cluster.invoke("apply", "-", "-y", stdin=RECIPE).stderr
    (tmp_path / "shop.yaml").write_text(RECIPE)
    file = {"filename": "a.txt", "content_type": "text/plain", "content": "aGk="}
    cases: list[tuple[dict[str, Any], object]] = [
        ({"data": {"From": "änna"}}, {"From": "änna"}),
        ({"files": {"file": ("a.txt", b"hi", "text/plain")}}, {"file": file}),
        ({"data": b"<a/>", "headers": {"Content-Type": "application/xml"}}, "<a/>"),
    ]
    with LocalFlow() as local:
        local.load(tmp_path / "shop.yaml")
        for request, value in cases:
            answer = api("POST", place, **request)
            assert result(api, answer)["value"] == value
            headers = {**answer.request.headers, "Idempotency-Key": str(value)}
            for _ in range(2):
                local.deliver("inbox.plain", answer.request.body, headers)
        assert [found["value"] for found in local.results("inbox.plain")] == [
            value for _, value in cases
        ]


def test_only_a_delivery_may_have_further_fields(api: Api) -> None:
    place, order = address(api, "typed.take"), {"id": 7, "new": 1}
    for _ in range(2):  # by the second time, the server knows the annotations
        assert result(api, api("POST", place, json=order)) == 7
    assert api("POST", place, json={"id": "seven", "new": 1}).status_code == 422
    assert (
        "'new' was unexpected" in api.cluster.invoke("send", "typed.take", json.dumps(order)).stderr
    )


def test_bad_requests_get_the_status_that_stops_a_sender(api: Api) -> None:
    place = address(api, "inbox.plain")
    assert api("POST", place, data=b'{"card": 1, "card": 2}').status_code == 400
    reference = {"$flowctl": "0" * 32, "type": "bytes", "size": 1}
    for named in (reference, {"$flowctl": "0" * 32}):
        assert "stored values" in api("POST", place, json={"a": named}).json()["detail"]
    assert api("POST", place, data=b"a" * 200_000).status_code == 413
    assert api("POST", place, json=4242).status_code == 422
    assert api("GET", place).status_code == 405
    events = api.cluster.flowctl("events", "socket", "inbox.plain")
    assert (events.count("refused"), "card" in events, "4242" in events) == (3, False, False)
    private: Any = api.cluster.json("show", "socket", "inbox.private")
    socket_id = re.findall(r"[0-9a-f]{32}", json.dumps(private))[0]
    for name in (socket_id, "0" * 32, "inbox.plain", "%00"):
        assert api("POST", f"/hooks/{name}", json={}).status_code == 404


def test_slack_verifies_the_address_and_sends_commands(api: Api) -> None:
    place = address(api, "inbox.chat")
    api.cluster.flowctl("secret", "set", "slack-webhook", stdin="signing")

    def post(body: bytes, age: int = 0) -> requests.Response:
        at = int(time.time()) - age
        signature = hmac.digest(b"signing", b"v0:%d:%s" % (at, body), "sha256").hex()
        headers = {"X-Slack-Request-Timestamp": str(at), "X-Slack-Signature": f"v0={signature}"}
        return api("POST", place, data=body, headers=FORM | headers)

    challenge = b'{"type": "url_verification", "challenge": "3eZb"}'
    assert post(challenge).text == "3eZb"
    assert api("POST", place, data=challenge).status_code == 401
    assert "flowctl-call" not in api("POST", place, data={"ssl_check": "1", "token": "a"}).headers
    assert post(b"command=%2Fship", age=400).status_code == 401
    assert result(api, post(b"command=%2Fship"))["value"] == {"command": "/ship"}
    assert len({result(api, post(b'{"event_id": "E1", "n": %d}' % n))["run"] for n in (1, 2)}) == 1


@pytest.mark.slow("browser")
def test_only_pages_of_an_allowed_origin_use_the_api(api: Api, site: int, tmp_path: Path) -> None:
    token = api.cluster.flowctl("token", "add", "page", "--role", "operator").strip()
    fetch = """fetch("%s/v1/networks/shop/sockets/inbox.private", {method: "POST", body: "1", headers: {
        Authorization: "Bearer %s", "Content-Type": "application/json", Prefer: "respond-async"}})
        .then(r => window.seen = `${r.status} ${r.headers.has("location")}`, () => window.seen = "blocked")"""

    async def seen_by(base: str, host: str, secret: str) -> object:
        async with open_page(base, f"http://{host}:{site}/?{secret}") as page:
            await page.until(f"location.href == 'http://{host}:{site}/?{secret}'")
            await page.evaluate(fetch % (api.address, secret))
            await page.until("window.seen")
            return await page.evaluate("window.seen")

    with start_browser(tmp_path) as base:
        assert asyncio.run(seen_by(base, "127.0.0.1", token)) == "202 true"
        assert asyncio.run(seen_by(base, "127.0.0.1", "wrong")) == "401 false"
        assert asyncio.run(seen_by(base, "localhost", token)) == "blocked"


def test_limited_tokens_do_nothing_else(api: Api) -> None:
    add = partial(api.cluster.flowctl, "token", "add")
    caller = add("caller", "--socket", "inbox.private").strip()
    metrics = add("prometheus", "--role", "metrics").strip()
    own = api("POST", f"{SOCKETS}/inbox.private", caller, data={"a": "1"})
    assert own.json()["value"] == {"a": "1"}
    other = api("POST", address(api, "inbox.plain"), json={})
    result(api, other)
    call, foreign = (f"/v1/calls/{answer.headers['flowctl-call']}" for answer in (own, other))
    assert api("GET", f"{call}/result", caller).json() == own.json()
    assert "flowctl_calls_total" in api("GET", "/metrics", metrics).text
    refused = [("POST", f"{SOCKETS}/inbox.{name}") for name in ("plain", "privat")]
    reads = (f"{foreign}/result", foreign, "/v1/sockets", "/v1/logs", "/v1/events/stream")
    refused += [("DELETE", call), *(("GET", path) for path in reads)]
    for token, more in ((caller, ("GET", "/metrics")), (metrics, ("GET", f"{call}/result"))):
        for method, path in (*refused, more):
            assert api(method, path, token).status_code == 403, path
        paths = api("GET", "/openapi.json", token).json()["paths"]
        described = [path for path in paths if path.startswith(SOCKETS)]
        assert described == [f"{SOCKETS}/inbox.private"] * (token == caller)
    for words in (("--role", "caller"), ("--role", "viewer", "--socket", "inbox.private")):
        assert api.cluster.invoke("token", "add", "bad", *words).returncode == 2


def test_an_address_is_shown_only_to_those_who_may_send(api: Api) -> None:
    add = partial(api.cluster.flowctl, "token", "add")
    viewer, operator = (add(role, "--role", role).strip() for role in ("viewer", "operator"))
    plain, push = (address(api, f"inbox.{name}")[-32:] for name in ("plain", "push"))
    assert plain in api("GET", "/v1/sockets/inbox.plain", operator).text
    assert push in api("GET", "/v1/sockets/inbox.push", operator).text
    assert push not in api("GET", "/v1/sockets/inbox.push", viewer).text
    for path in ("sockets/inbox.plain", "sockets", "processors/inbox", "networks/shop"):
        answer = api("GET", f"/v1/{path}", viewer)
        assert (answer.ok, plain in answer.text) == (True, False), path
    read_only = api.cluster.env | {"FLOWCTL_READONLY": "1"}
    for kind, name in (("socket", "inbox.plain"), ("socket", "inbox.push"), ("network", "shop")):
        shown = api.cluster.invoke("show", kind, name, "-o", "json", env=read_only).stdout
        assert ("inbox" in shown, plain in shown, push in shown) == (True, False, False), name


def test_svix_is_a_sender_of_standard_webhooks(api: Api) -> None:
    place, at = address(api, "inbox.mail"), str(int(time.time()))
    api.cluster.flowctl("secret", "set", "standard-webhook", stdin="whsec_c2lnbmluZw==")

    def post(name: str) -> str:
        digest = hmac.digest(b"signing", f"{name}.{at}.1".encode(), "sha256")
        signature = f"v1,{base64.b64encode(digest).decode()}"
        headers = {"Svix-Id": name, "Svix-Timestamp": at, "Svix-Signature": signature}
        return api("POST", place, data=b"1", headers=headers).headers["flowctl-call"]

    assert post("a") == post("a") != post("b")


def test_a_signed_delivery_runs_once_also_after_a_renaming(api: Api) -> None:
    flowctl, place = api.cluster.flowctl, address(api, "inbox.push")
    body = b"payload=%7B%22ref%22%3A+%22main%22%7D"
    early = api("POST", place, **from_github(body, "newer", "d1"))
    assert (early.status_code, "secret" in early.text) == (503, False)
    assert "secret shop/github-webhook has no value" in api.cluster.invoke("status").stdout
    flowctl("secret", "set", "github-webhook", stdin="newer")
    flowctl("secret", "set", "old", stdin="older")
    assert api("POST", place, **from_github(body, "wrong", "d1")).status_code == 401
    assert "the signature does not match" in flowctl("show", "socket", "inbox.push")
    assert api("POST", place, **from_github(b"{}", "newer", "d0", "ping")).text == "pong"
    first = api("POST", place, **from_github(body, "newer", "d1"))
    ran = result(api, first)
    assert ran["value"] == {"body": {"ref": "main"}, "headers": {"X-GitHub-Event": "push"}}
    token = flowctl("token", "add", "renamed", "--socket", "shop/inbox.private").strip()
    flowctl("rename", "processor", "inbox", "hooks")
    flowctl("rename", "network", "shop", "store")
    try:
        assert address(api, "hooks.push") == place
        again = api("POST", place, **from_github(body, "older", "d1"))
        assert again.headers["flowctl-call"] == first.headers["flowctl-call"]
        # It is behind the repeat in the queue of one executor.
        assert result(api, api("POST", place, **from_github(body, "older", "d2"))) != ran
        assert result(api, again) == ran
        assert api("POST", "/v1/networks/store/sockets/hooks.private", token, json=1).ok
    finally:
        flowctl("rename", "network", "store", "shop")
        flowctl("rename", "processor", "hooks", "inbox")


def test_a_replaced_address_ends_in_a_running_server(api: Api) -> None:
    first = address(api, "inbox.plain")
    assert api("POST", first, json={}).ok
    printed = api.cluster.flowctl(
        *["update", "socket", "inbox.plain", "--new-address", "-y", "-o", "json"]
    )
    second = address(api, "inbox.plain")
    assert second in printed
    assert (api("POST", first, json={}).status_code, api("POST", second, json={}).ok) == (404, True)
    with Flow("shop", state=api.cluster.settings.state, broker=api.cluster.settings.broker) as flow:
        third = flow.replace_webhook_path("inbox.plain")
        assert flow.webhook_path("inbox.plain") == third
    assert (api("POST", second, json={}).status_code, api("POST", third, json={}).ok) == (404, True)
