"""The HTTP client, as the entries `http-request` and `webhook` and data processors use it."""

import base64
import gzip
import hashlib
import hmac
import threading
import traceback
import zlib
from socketserver import StreamRequestHandler
from typing import Any

import pytest

from flowctl.portable.http_requests import http_client, http_exchange
from tests.integration.library_entries import load, new_context
from tests.support.web_server import Reply, reply, web_server

JSON, CSV = "Content-Type: application/json", "Content-Type: text/csv"
HEAD = b"HTTP/1.1 200 OK\r\n"


def request(url: str, **options: object) -> Any:
    return load("http-request")["request"]({"url": url, **options}, context=new_context())


def response(sent: Reply, **options: object) -> Any:
    with web_server(sent) as server:
        return request(server.url, **options)


def silence(handler: StreamRequestHandler) -> None:
    handler.rfile.read()


def test_the_request_is_sent_as_given() -> None:
    form = {"content-type": "application/x-www-form-urlencoded"}
    with web_server(reply()) as server:
        request(server.url + "/ä b?q=%20#top", method="put", body={"a": 1}, headers={"X-Page": 2})
        request(server.url, method="POST", body="ü")
        request(server.url, method="POST", body={"a": ["x y", True]}, headers=form)
    first, second, third = server.requests
    assert (first.method, first.target, first.body) == ("PUT", "/%C3%A4%20b?q=%20", b'{"a": 1}')
    assert (first.headers["X-Page"], first.headers["Content-Type"]) == ("2", "application/json")
    assert second.body.decode(second.headers.get_content_charset() or "ascii") == "ü"
    assert third.body == b"a=x+y&a=true"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"url": "file:///a"}, "not an HTTP address"),
        ({"json": 1}, 'unknown key "json"'),
        ({"timeout": "2s"}, "invalid timeout"),
        ({"headers": {"X-Key": "a\r\nb: c"}}, "the header X-Key has a line break"),
        ({"headers": {"X-Key": None}}, "the header X-Key is null"),
        ({"body": "abc", "headers": {"Content-Length": 2}}, "does not match the body"),
    ],
)
def test_an_invalid_request_is_not_sent(options: dict[str, Any], message: str) -> None:
    with web_server(reply()) as server, pytest.raises(ValueError, match=message):
        request(**{"url": server.url, **options})
    assert server.requests == []


@pytest.mark.parametrize(
    ("sent", "body"),
    [
        (reply(200, b'{"a": 1}', "Content-Type: application/hal+json"), {"a": 1}),
        (reply(200, b'\xef\xbb\xbf{"a": 1}', JSON), {"a": 1}),
        (reply(200, gzip.compress(b"[1", mtime=0) + gzip.compress(b"]", mtime=0), JSON, "Content-Encoding: gzip"), [1]),
        (reply(200, zlib.compress(b"a"), "Content-Encoding: deflate"), "a"),
        (reply(200, zlib.compress(b"a", wbits=-15), "Content-Encoding: deflate"), "a"),
        (reply(200, b"\xe4\x80", f"{CSV}; charset=ISO-8859-1"), "ä€"),
        (reply(200, "ä".encode("utf-16"), CSV), "ä"),
        (b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + reply(200, b"a"), "a"),
        (HEAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n", "ab"),
        (HEAD + b"\r\nuntil the end", "until the end"),
        (b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n", ""),
    ],
    ids=range(11),
)  # fmt: skip
def test_bodies_are_decoded(sent: bytes, body: object) -> None:
    found = response(sent)
    assert (found["body"], "encoding" in found) == (body, False)


@pytest.mark.parametrize("content_type", ["image/png", "text/csv", "text/plain; charset=none"])
def test_other_bytes_arrive_as_base64(content_type: str) -> None:
    found = response(reply(200, b"caf\xe9", f"Content-Type: {content_type}"))
    assert (found["encoding"], base64.b64decode(found["body"])) == ("base64", b"caf\xe9")


def test_repeated_headers_keep_all_values() -> None:
    sent = reply(200, b"", "Link: a", "Link: b", "Set-Cookie: c=1", "Set-Cookie: d=2")
    headers = response(sent)["headers"]
    assert (headers["Link"], headers["Set-Cookie"]) == ("a, b", ["c=1", "d=2"])


@pytest.mark.parametrize(
    ("sent", "error", "message"),
    [
        (reply(200, b"id\n250\n", CSV)[:-3], ConnectionError, "after 4 of 7 bytes"),
        (HEAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n", ConnectionError, "end of the body"),
        (HEAD + b"Content-Type: text/csv\r\n", ConnectionError, "end of the headers"),
        (reply(200, gzip.compress(b"a", mtime=0)[:-4], "Content-Encoding: gzip"), ConnectionError, "end of"),
        (reply(200, b"abc", "Content-Length: 2"), ConnectionError, "invalid Content-Length"),
        (reply(200, b"abc", "no header"), ConnectionError, "malformed header"),
        (reply(200, b"a", "Content-Encoding: br"), ValueError, "Content-Encoding br"),
        (reply(200, b"abc", "Content-Encoding: gzip"), ValueError, "not valid gzip"),
        (HEAD + b"\r\n" + b"a" * 101, ValueError, "larger than"),
        (reply(200, gzip.compress(b"a" * 101, mtime=0), "Content-Encoding: gzip"), ValueError, "larger than"),
        (reply(200, b'{"a": 1, "a": 2}', JSON), ValueError, 'duplicate key "a"'),
        (reply(422, b'{"error":\n "no email"}'), ValueError, '422 Reason: {"error": "no email"}'),
        (reply(302, b"", "Location: /"), ValueError, "more than 10 redirects"),
        (reply(302, b"", "Location: file:///a"), ValueError, "invalid redirect"),
    ],
    ids=range(14),
)  # fmt: skip
def test_incomplete_or_rejected_responses_fail(
    sent: bytes, error: type[Exception], message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http_exchange, "LARGEST", 100)
    with web_server(sent) as server:
        for fetch in (request, http_client.download):
            with pytest.raises(error, match=message):
                fetch(server.url)


def test_objects_of_data_processors() -> None:
    replies = (reply(200, "a;b\n1;2,5\n".encode("utf-16"), CSV), reply(200, b"a\n\xe4", CSV))
    with web_server(*replies, reply(206, b"a\n1", CSV)) as server:
        assert http_client.download(server.url) == [{"a": "1", "b": "2,5"}]
        with pytest.raises(ValueError, match=r":2:1: the byte 0xE4 .* declare the right charset"):
            http_client.download(server.url)
        with pytest.raises(ValueError, match="not complete"):
            http_client.download(server.url)


@pytest.mark.slow
def test_the_timeout_includes_a_slow_body() -> None:
    def drip(handler: StreamRequestHandler) -> None:
        handler.wfile.write(HEAD + b"\r\n")
        for _ in range(1000):
            handler.wfile.write(b"a")
            threading.Event().wait(0.02)

    with pytest.raises(TimeoutError, match="no complete response within"):
        response(drip, timeout=0.3)


@pytest.mark.parametrize(
    "sent", [silence, b"", reply(500), reply(504), reply(200, b"ab")[:-1]], ids=range(5)
)
@pytest.mark.slow
def test_a_post_that_may_have_run_is_repeated_only_with_a_key(sent: Reply) -> None:
    timeout = 0.3 if sent is silence else 30
    with web_server(sent) as server:
        with pytest.raises(RuntimeError, match="so it is not repeated"):
            request(server.url, method="POST", timeout=timeout)
        with pytest.raises((ConnectionError, TimeoutError)):
            request(server.url, method="POST", timeout=timeout, headers={"idempotency-key": "k"})
    keys = [item.headers.get_all("Idempotency-Key") for item in server.requests]
    assert ["k"] in keys
    assert all(keys)


@pytest.mark.parametrize(
    "headers",
    [
        ["Retry-After: 12"],
        ["Retry-After: Sun, 06 Nov 1994 08:49:42 GMT", "Date: Sun, 06 Nov 1994 08:49:30 GMT"],
    ],
)
def test_a_declined_post_is_repeated_when_the_server_requests_it(headers: list[str]) -> None:
    with pytest.raises(ConnectionError, match="status 429") as caught:
        response(reply(429, b"", *headers), method="POST")
    assert vars(caught.value)["retry_after"] == 12


def test_redirects_of_a_post() -> None:
    moved = [reply(status, b"", "Location: /new") for status in (307, 303, 302)]
    with web_server(*moved[:2], reply(), moved[2], moved[1], reply(503)) as server:
        assert request(server.url, method="POST", body="a")["status"] == 200
        with pytest.raises(ValueError, match="status 302 Reason; it redirects to /new"):
            request(server.url, method="POST")
        with pytest.raises(RuntimeError, match="not repeated"):
            request(server.url, method="POST")
    seen = [(item.method, item.body) for item in server.requests[:3]]
    assert seen == [("POST", b"a"), ("POST", b"a"), ("GET", b"")]


def test_credentials_reach_only_their_origin_and_no_failure() -> None:
    secret = "s3cret"
    with web_server(reply(403)) as other:
        moves = (reply(302, b"", "Location: /a"), reply(302, b"", f"Location: {other.url}"))
        with web_server(*moves) as server:
            url = server.url.replace("//", f"//ana:{secret}%40@") + f"/?key={secret}"
            with pytest.raises(ValueError, match="without X-Api-Key: status 403") as caught:
                request(url, headers={"X-Api-Key": secret, "Accept": "a/b"})
    login = "Basic " + base64.b64encode(f"ana:{secret}@".encode()).decode()
    assert [item.headers["Authorization"] for item in server.requests] == [login] * 2
    last = other.requests[0].headers
    assert (last["Accept"], last["X-Api-Key"], last["Authorization"]) == ("a/b", None, None)
    assert secret not in "".join(traceback.format_exception(caught.value))


def test_a_proxy_is_used(monkeypatch: pytest.MonkeyPatch) -> None:
    with web_server(reply(200, b"proxy")) as proxy, web_server(reply(200, b"direct")) as server:
        monkeypatch.setenv("http_proxy", proxy.url)
        monkeypatch.setenv("no_proxy", "other")
        assert request(server.url + "/a")["body"] == "proxy"
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        assert request(server.url)["body"] == "direct"
    assert proxy.requests[0].target == server.url + "/a"


def test_webhook(monkeypatch: pytest.MonkeyPatch) -> None:
    send, context = load("webhook")["send"], new_context()
    with web_server(reply(), reply(500, b"full"), reply(303, b"", "Location: /login")) as server:
        monkeypatch.setenv("WEBHOOK_URL", server.url + "/secret?key=secret")
        monkeypatch.setenv("WEBHOOK_SECRET", "s")
        assert send({"order": 7}, context) == 200
        with pytest.raises(ConnectionError, match=f"^POST {server.url}: status 500 Reason: full$"):
            send(1, context)
        with pytest.raises(ValueError, match="status 303"):
            send(1, context)
    seen = server.requests[0]
    digest = hmac.new(b"s", b'{"order": 7}', hashlib.sha256).hexdigest()
    assert (seen.body, seen.headers["X-Signature-256"]) == (b'{"order": 7}', f"sha256={digest}")
    assert seen.headers["Idempotency-Key"] == context.call_id
