"""Alerts reach people: once at their begin and once at their end, grouped, through real servers."""

import contextlib
import dataclasses
import json
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flowctl.base.config.adaptor_urls import redact_url
from flowctl.errors import Misconfigured, StateUnavailable
from flowctl.features.alerts.services.alert_messages import chat_text, compose
from flowctl.features.alerts.storage.alerts import Alerts
from flowctl.features.monitoring.jobs import event_adaptors
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.features.monitoring.rules.server_findings import waiting_broker
from flowctl.model.calls.call_events import Mark
from flowctl.model.cluster.alerts import Alert, AlertChange
from flowctl.services.control import Control
from flowctl.services.records import stream
from tests.servers.authority import Authority
from tests.servers.ports import free_port
from tests.servers.smtp import smtp_server
from tests.support.cluster import until
from tests.support.stores import NOON
from tests.support.web_server import WebServer, reply, web_server
from tests.unit.features.monitoring.test_members import installed

pytestmark = pytest.mark.filterwarnings("ignore:Session.login_data is deprecated")
OK = reply(200, b"ok")
SECRET = "T0/B0/hunter2hunter2hunter2"


def alert(name: str = "parse", **fields: Any) -> Alert:
    usual = {
        "rule": "no-worker", "kind": "processor", "network": "shop", "severity": "warning",
        "at": NOON, "value": 0.0, "sentence": f"shop/{name} is starting",
    }  # fmt: skip
    return Alert(object=name, **usual | fields)


class Leader:
    """The adaptors of a new term."""

    def __init__(self, control: Control, *urls: str) -> None:
        control.store.scheduling.acquire("me", 86_400)
        lease = control.store.scheduling.lease()
        assert lease is not None
        self.control = control
        settings = dataclasses.replace(control.settings, adaptors=urls)
        self.adaptors = Adaptors(dataclasses.replace(control, settings=settings), lease.term)

    def turn(self, after: float = 0.0) -> Leader:
        self.control.clock.pass_(after)
        with contextlib.suppress(Misconfigured):
            self.adaptors.run()
        for adaptor in self.adaptors.channels():
            if adaptor._thread:
                adaptor._thread.join(60)
        return self

    def test(self) -> str:
        return self.adaptors.channels()[0].send_test("ana")


def slack(server: WebServer, options: str = "") -> str:
    return f"slack+{server.url}/{SECRET}#{options}"


def texts(server: WebServer) -> list[str]:
    return [json.loads(request.body)["text"] for request in server.requests]


def titles(server: WebServer) -> list[str]:
    return [text.splitlines()[0].strip("`").removeprefix("[flowctl] ") for text in texts(server)]


@pytest.fixture
def chat() -> Iterator[WebServer]:
    with web_server(OK) as server:
        yield server


def test_the_remedy_for_a_waiting_broker_arrives_whole(control: Control, chat: WebServer) -> None:
    sentence = waiting_broker(installed(postgres="h1", rabbitmq="h1 h2 h3")).sentence
    leader = Leader(control, slack(chat)).turn()
    control.store.alerts.change([alert("rabbitmq", kind="server", sentence=sentence)], [])
    leader.turn(60)
    assert sentence in texts(chat)[0]


def test_begins_and_ends_are_grouped_and_sent_once(control: Control, chat: WebServer) -> None:
    leader, change = Leader(control, slack(chat)).turn(), control.store.alerts.change
    change([alert("a")], [])
    leader.turn(5)
    change([alert("b", severity="critical")], [])
    assert titles(chat) == []
    leader.turn(5).turn()
    assert titles(chat) == ["CRITICAL: 2 alerts began: no-worker"]
    change([], [alert("a")])
    leader.turn(59)
    assert len(chat.requests) == 1
    leader.turn(1).turn(600)
    Leader(control, slack(chat, "every=5m")).turn()
    assert titles(chat)[1:] == ["no-worker ended: shop/a"]


def test_a_new_channel_starts_with_the_active_alerts(control: Control, chat: WebServer) -> None:
    control.store.alerts.change([alert("old"), alert("active")], [])
    control.store.alerts.change([], [alert("old")])
    Leader(control, slack(chat)).turn()
    Leader(control, slack(chat), f"slack+{chat.url}/other").turn().turn(600)
    assert [request.target for request in chat.requests] == [f"/{SECRET}", "/other"]
    assert titles(chat) == ["no-worker began: shop/active"] * 2


def test_changes_for_channels_are_not_listed_as_events(control: Control) -> None:
    control.store.alerts.change([alert()], [])
    found, _ = stream.read(control, Mark(), stream.EventFilter())
    assert [document["kind"] for _, document in found] == ["alert"]
    assert [event.kind for event in control.store.events.list()] == ["alert"]


def test_an_outage_loses_nothing_and_flapping_is_one_line(control: Control) -> None:
    port, change = free_port(), control.store.alerts.change
    leader = Leader(control, f"smtp://127.0.0.1:{port}?to=ana%2Bops@test,bo+x@test").turn()
    for _ in range(3):
        change([alert()], [])
        leader.turn(60)
        change([], [alert()])
    ((_, seconds, why),) = leader.adaptors.statuses()
    assert (seconds, "Connection refused" in why) == (120, True)
    with smtp_server(port=port) as mailbox:
        leader.turn(60).turn(600)
    (mail,) = mailbox.mails
    assert mailbox.recipients == [["ana+ops@test", "bo+x@test"]]
    assert mail["Subject"] == "[flowctl] no-worker began and ended: shop/parse"
    (line,) = mail.get_content().splitlines()
    assert line.endswith("began 3 times): shop/parse is starting")
    assert leader.adaptors.statuses()[0][1:] == (0.0, "")


@pytest.mark.parametrize("is_new_leader", [False, True])
def test_a_message_whose_position_was_not_stored(
    control: Control, monkeypatch: pytest.MonkeyPatch, is_new_leader: bool
) -> None:
    """The same leader remembers it; another repeats it unchanged, so that receivers recognize it."""
    advance = Alerts.advance

    def fail_after_sending(self: Alerts, name: str, sent: int, sending: int, *, term: int) -> None:
        if sent == sending:
            raise StateUnavailable("the database is away")
        advance(self, name, sent, sending, term=term)

    with smtp_server() as mailbox:
        url = f"smtp://127.0.0.1:{mailbox.port}?to=ana@test"
        leader = Leader(control, url).turn()
        control.store.alerts.change([alert("a")], [])
        with monkeypatch.context() as patch:
            patch.setattr(Alerts, "advance", fail_after_sending)
            leader.turn(10)
        control.store.alerts.change([alert("b")], [])
        (Leader(control, url) if is_new_leader else leader).turn(60).turn(60).turn(60)
    names = [mail["Subject"][-1] for mail in mailbox.mails]
    assert names == (["a", "a", "b"] if is_new_leader else ["a", "b"])
    assert len({mail["Message-ID"] for mail in mailbox.mails}) == 2


@pytest.mark.slow
def test_a_storm_takes_few_messages_and_counts_every_alert(
    control: Control, chat: WebServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_adaptors, "MOST_CHANGES", 200)
    with smtp_server() as mailbox:
        leader = Leader(control, slack(chat), f"smtp://127.0.0.1:{mailbox.port}?to=a@test").turn()
        control.store.alerts.change([alert(f"p{number}") for number in range(300)], [])
        leader.turn(10).turn().turn(600)
    assert titles(chat) == ["200 alerts began: no-worker", "100 alerts began: no-worker"]
    assert max(map(len, texts(chat))) < 4000
    *listed, rest = texts(chat)[0].splitlines()[2:-1]
    assert rest.startswith(f"{200 - len(listed)} more: {200 - len(listed)} no-worker began")
    assert [len(mail.get_content().splitlines()) for mail in mailbox.mails] == [200, 100]


def test_a_channel_chooses_by_severity_and_network(control: Control, chat: WebServer) -> None:
    critical = {"severity": "critical"}
    others = [alert("mild"), alert("far", network="other", **critical)]
    host = alert("h1", kind="agent", network="", **critical)
    control.store.alerts.change([*others, alert("near", **critical), host], [])
    Leader(control, slack(chat, "severity=critical&network=shop,till&name=prod")).turn()
    (text,) = texts(chat)
    assert text.startswith("`[prod] CRITICAL: 2 alerts began")
    assert ("shop/near" in text, "h1" in text) == (True, True)


def test_retry_after_is_respected(control: Control) -> None:
    control.store.alerts.change([alert()], [])
    with web_server(reply(429, b"rate_limited", "Retry-After: 90"), OK) as server:
        leader = Leader(control, slack(server)).turn().turn(89)
        assert len(server.requests) == 1
        leader.turn(1).turn(600)
        assert len(server.requests) == 2


def test_a_hanging_channel_is_reported_and_delays_no_other(
    control: Control, chat: WebServer, clock: Any
) -> None:
    released = threading.Event()
    control.store.alerts.change([alert()], [])
    with web_server(lambda handler: released.wait(60) and handler.wfile.write(OK)) as hanging:
        adaptors = Leader(control, slack(hanging), slack(chat)).adaptors
        adaptors.run()
        until(lambda: hanging.requests and chat.requests, "both got the message")
        assert adaptors.channels()[0].status()[2] == "", "every delivery takes a moment"
        clock.pass_(31)
        status = adaptors.channels()[0].status()
        released.set()
        adaptors.finish(60)
    assert status[1:] == (31, "it does not respond")


def test_texts_of_users_are_no_markup_and_contain_no_passwords() -> None:
    sentence = "<!channel> ``` @all \x1b[2J & amqp://me:hunter2@mq/\nTraceback: card 4711"
    odd = alert("a\r\nBcc: x@test", rule="`<r>`", sentence=sentence)
    message = compose([AlertChange(id=1, at=NOON, has_ended=False, alert=odd)], "flowctl")
    title, fence, line, end = chat_text(message).splitlines()
    assert title == "`[flowctl] '&lt;r&gt;' began: shop/a··Bcc: x@test`"
    assert line.endswith("&lt;!channel&gt; ''' @all  &amp; amqp://me:***@mq/")
    assert fence == end == "```"


@pytest.mark.parametrize(
    ("response", "cause"),
    [
        (reply(404, b"no_service"), "status 404 Reason: no_service"),
        (reply(404, f"Cannot POST /{SECRET}".encode()), "Cannot POST ***"),
        (reply(301, b"", f"Location: https://127.0.0.1/{SECRET}/"), "it redirects to"),
        (reply(200, b"<!DOCTYPE html>"), "web page"),
    ],
)
def test_refusals_of_a_webhook_name_the_cause_but_not_the_address(
    control: Control, response: bytes, cause: str, caplog: pytest.LogCaptureFixture
) -> None:
    control.store.alerts.change([alert()], [])
    with web_server(response) as server:
        error = Leader(control, slack(server)).turn().test()
    assert cause in error
    assert cause in caplog.text
    assert "hunter2" not in error + caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("url", "cause"),
    [
        ("smtp://127.0.0.1:1", "missing recipient"),
        ("smtp://127.0.0.1:1?to=ana", "to: invalid address"),
        ("smtp://127.0.0.1:1?to=a@test%0ABcc:b@test", "to: invalid address"),
        ("smtp://127.0.0.1:1?too=a@test", 'unknown option "too"'),
        ("smtp+tls://127.0.0.1:1?to=a@test", "expected smtp or"),
        ("smtp://me:hunter2#x@127.0.0.1:1?to=a@test", "invalid URL"),
        ("smtp://me:1/hunter2@127.0.0.1:1?to=a@test", "invalid URL"),
        ("smtp://me:1?hunter2@127.0.0.1:1?to=a@test", "invalid URL"),
        ("smtp://me:[hunter2@127.0.0.1:1?to=a@test", "invalid URL"),
        ("smtp:me:hunter2@127.0.0.1:1?to=a@test", "invalid URL"),
        ("slack://127.0.0.1:1/hunter2", "expected slack+https"),
        ("slack+https:/127.0.0.1:1/hunter2", "not an HTTP address"),
        ("socket:notify", "expected socket:NETWORK/"),
        ("socket:shop/notify.send", 'socket "notify.send" not found'),
        ("socket:shop/a.b?keys=body", "invalid keys"),
        ("socket:shop/a.b#severity=high", 'invalid severity "high"'),
        ("socket:shop/a.b#wait=soon", "invalid wait 'soon'"),
        ("socket:shop/a.b#network=shop,wait=1", "separated by &"),
    ],
)
def test_invalid_channels_name_the_cause(control: Control, url: str, cause: str) -> None:
    error = Leader(control, url).test()
    assert cause in error
    assert "hunter2" not in error + redact_url(url)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:Requiring AUTH while not requiring TLS")
def test_mail_with_tls_and_login(
    control: Control, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def send(scheme: str, login: str, port: int) -> str:
        return Leader(control, f"{scheme}://{login}127.0.0.1:{port}?to=ana@test").test()

    authority, tls = Authority(tmp_path / "ca"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*authority.issue("mail"))
    with (
        smtp_server() as plain,
        smtp_server(starttls=tls, password="p/ss") as upgraded,
        smtp_server(implicit=tls, password="päss") as secure,
    ):
        assert "STARTTLS" in send("smtp", "me:p%2Fss@", plain.port)
        assert "STARTTLS" in send("smtp+starttls", "", plain.port)
        assert "certificate verify failed" in send("smtp", "me:p%2Fss@", upgraded.port)
        assert "certificate verify failed" in send("smtps", "me:päss@", secure.port)
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.certificate))
        assert "refused the login (535" in send("smtp", "me:wrong@", upgraded.port)
        assert send("smtp", "me:p%2Fss@", upgraded.port) == ""
        assert send("smtps", "me:päss@", secure.port) == ""
    assert [len(box.mails) for box in (plain, upgraded, secure)] == [0, 1, 1]
    assert secure.mails[0]["Auto-Submitted"] == "auto-generated"


def test_an_unknown_recipient_does_not_hold_up_the_others(control: Control) -> None:
    with smtp_server() as mailbox:
        url = f"smtp://127.0.0.1:{mailbox.port}?to=gone@test"
        assert "nothing was sent" in Leader(control, url).test()
        assert "gone@test (550 no such user)" in Leader(control, f"{url},ana@test").test()
    assert mailbox.recipients == [["ana@test"]]


def test_a_full_mailbox_holds_up_nobody_and_gets_its_mail_later(control: Control) -> None:
    with smtp_server() as mailbox:
        mailbox.full.add("bo@test")
        url = f"smtp://127.0.0.1:{mailbox.port}?to=bo@test,gone@test,ana@test"
        leader = Leader(control, url).turn()
        assert "bo@test (452 4.2.2 mailbox full)" in leader.test()
        control.store.alerts.change([alert()], [])
        leader.turn(10)
        control.store.alerts.change([], [alert()])
        leader.turn(60).turn(60)
        assert mailbox.recipients == [["ana@test"]] * 3
        mailbox.full.clear()
        leader.turn(60).turn(600)
    assert mailbox.recipients[3:] == [["bo@test"]] * 2
    subjects = [mail["Subject"] for mail in mailbox.mails]
    assert subjects[3:] == subjects[1:3]
