"""The library entry `send-email`, against an SMTP server of the test."""

from collections.abc import Iterator
from email import message_from_string, policy
from socketserver import StreamRequestHandler, TCPServer
from typing import Any

import pytest

from tests.integration.library_entries import load, new_context
from tests.support.web_server import run_server


class MailServer(TCPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Session)
        self.replies: dict[str, str] = {}
        """By the beginning of a command; an empty reply closes the connection."""
        self.recipients: list[str] = []
        self.contents: list[bytes] = []

    def mail(self, number: int = -1) -> Any:
        return message_from_string(self.contents[number].decode(), policy=policy.default)


class Session(StreamRequestHandler):
    server: MailServer

    def handle(self) -> None:
        self.respond("greeting", "220 test")
        for line in map(bytes.decode, self.rfile):
            if line.lower().startswith("rcpt"):
                self.server.recipients.append(line[line.index("<") + 1 : line.rindex(">")])
            if line.lower().startswith("data"):
                self.respond("start", "354 go on")
                lines = iter(self.rfile.readline, b".\r\n")
                self.server.contents.append(b"".join(item.removeprefix(b".") for item in lines))
            if not self.respond(line.lower(), "250 ok"):
                return

    def respond(self, line: str, default: str) -> bool:
        replies = self.server.replies
        text = next((replies[start] for start in replies if line.startswith(start)), default)
        return bool(text and self.wfile.write(f"{text}\r\n".encode()))


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[MailServer]:
    with run_server(MailServer()) as made:
        monkeypatch.setenv("SMTP_HOST", "127.0.0.1")
        monkeypatch.setenv("SMTP_PORT", str(made.server_address[1]))
        monkeypatch.setenv("MAIL_FROM", "Flow <flow@test>")
        monkeypatch.setenv("MAIL_TO", "ana@test")
        yield made


def send(message: object, context: object = None) -> Any:
    return load("send-email")["send"](message, context=context or new_context())


def test_all_recipients_get_the_mail(server: MailServer) -> None:
    message = {
        "text": "Grüße\n.\n" + "x" * 2000, "html": "<b>hi</b>", "reply_to": "desk@test",
        "to": ['"López, Ana" <ana@test>, bo@test'], "cc": "cy@bücher.test", "bcc": "di@test",
    }  # fmt: skip
    expected = ["ana@test", "bo@test", "cy@xn--bcher-kva.test", "di@test"]
    assert send(message) == server.recipients == expected
    mail, (content,) = server.mail(), server.contents
    assert [item.display_name for item in mail["To"].addresses] == ["López, Ana", ""]
    assert (mail["Cc"], mail["Reply-To"], mail["MIME-Version"]) == (expected[2], "desk@test", "1.0")
    text, html = (part.get_content().splitlines() for part in mail.iter_parts())
    assert (text, html) == (["Grüße", ".", "x" * 2000], ["<b>hi</b>"])
    assert content.isascii()
    assert b"di@test" not in content
    assert max(map(len, content.split(b"\r\n"))) <= 998


def test_only_a_repeated_call_has_the_same_message_id(server: MailServer) -> None:
    context = new_context()
    assert send("a", context) == send("a", context) == send("a") == ["ana@test"]
    first, second, third = (server.mail(number)["Message-ID"] for number in range(3))
    assert first == second != third
    assert server.mail()["Date"].datetime.tzinfo


@pytest.mark.parametrize(
    "subject",
    ["Report\n", "=?utf-8?q?a=0D=0ABcc:_x@test?=", " ü  " * 40, "x" * 1200, "a\0b", "a  b " * 40],
    ids=range(6),
)
def test_subject_is_kept_verbatim(server: MailServer, subject: str) -> None:
    send({"subject": subject, "text": "Grüße"})
    mail = server.mail()
    assert (mail["Subject"], mail.get_content().strip()) == (subject.rstrip("\n"), "Grüße")


@pytest.mark.parametrize(
    ("message", "error"),
    [
        ({"body": "a"}, 'unknown key "body"'),
        ({"text": 5}, "text: expected text"),
        ({"subject": "a\nBcc: x@test"}, "subject: expected one line"),
        ({"to": "a@test; b@test"}, "to: invalid address"),
        ({"to": "a@test b@test"}, "to: invalid address"),
        ({"cc": "Lopez, Ana <a@test>"}, "cc: invalid address"),
        ({"bcc": ["a@test", ""]}, "bcc: invalid address"),
        ({"to": "a@test\nb@test"}, "to: invalid address"),
        ({"to": ""}, "no recipient"),
        ({"to": None}, "no recipient"),
        ({"to": "zoë@test"}, "only addresses in ASCII"),
    ],
)
def test_invalid_message_sends_no_mail(server: MailServer, message: object, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        send(message)
    assert server.recipients == []


def test_a_recipient_beside_those_of_the_message_is_not_dropped(server: MailServer) -> None:
    with pytest.raises(ValueError, match="to: got both 'ana@test' and 'bo@test'"):
        load("send-email")["send"]({"to": "ana@test"}, to="bo@test", context=new_context())
    assert server.recipients == []


def test_an_empty_recipient_is_not_replaced_by_the_default(server: MailServer) -> None:
    with pytest.raises(ValueError, match="no recipient"):
        load("send-email")["send"]("a", to="", context=new_context())
    assert send({"to": [], "bcc": "bo@test"}) == server.recipients == ["bo@test"]


def test_the_reply_of_a_server_that_closes_is_reported(server: MailServer) -> None:
    server.replies.update({"rcpt to:<ana": "421 too many", "rcpt to:<bo": ""})
    with pytest.raises(ConnectionError, match=r"ana@test \(421 too many\)"):
        send({"to": ["ana@test", "bo@test"]})


def test_addresses_beyond_ascii_need_smtputf8(server: MailServer) -> None:
    server.replies["ehlo"] = "250-test\r\n250 SMTPUTF8"
    assert send({"to": "zoë@straße.test"}) == server.recipients == ["zoë@straße.test"]


@pytest.mark.parametrize(
    ("command", "reply", "error", "message"),
    [
        ("rcpt to:<bo", "550 unknown", ValueError, r"nothing was sent: .* bo@test \(550 unknown\)"),
        ("rcpt to:<bo", "451 later", ConnectionError, r"bo@test \(451 later\)"),
        ("greeting", "421 busy", ConnectionError, "421 busy"),
        ("mail", "", ConnectionError, "closed"),
        ("data", "451 later", ConnectionError, "451 later"),
        ("data", "554 spam", ValueError, "554 spam"),
        ("data", "", RuntimeError, "may have been delivered"),
    ],
)
def test_only_undelivered_mail_is_retried(
    server: MailServer, command: str, reply: str, error: type[Exception], message: str
) -> None:
    server.replies[command] = reply
    with pytest.raises(error, match=message):
        send({"to": ["ana@test", "bo@test"]})
    assert len(server.contents) == (command == "data")


def test_error_after_delivery_is_not_a_failure(server: MailServer) -> None:
    server.replies["quit"] = ""
    assert send("a") == ["ana@test"]
