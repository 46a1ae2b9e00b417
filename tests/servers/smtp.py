"""An SMTP server (aiosmtpd) on loopback."""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from email import message_from_bytes, policy
from typing import Any

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

from tests.servers.ports import free_port


class Mailbox:
    """Keeps the e-mails; refuses recipients whose address begins with `gone`, and for now those in `full`."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.mails: list[Any] = []
        self.recipients: list[list[str]] = []
        self.full: set[str] = set()

    async def handle_RCPT(
        self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any
    ) -> str:
        if address.startswith("gone"):
            return "550 no such user"
        if address in self.full:
            return "452 4.2.2 mailbox full"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Any) -> str:
        self.recipients.append(envelope.rcpt_tos)
        self.mails.append(message_from_bytes(envelope.content, policy=policy.default))
        return "250 OK"


@contextmanager
def smtp_server(
    *,
    port: int = 0,
    starttls: ssl.SSLContext | None = None,
    implicit: ssl.SSLContext | None = None,
    password: str = "",
) -> Iterator[Mailbox]:
    """Run a server; with a `password`, it accepts e-mails only after a login."""

    def check(_server: Any, _session: Any, _envelope: Any, _method: str, login: Any) -> AuthResult:
        return AuthResult(success=login.password == password.encode(), handled=False)

    mailbox = Mailbox(port or free_port())
    controller = Controller(
        mailbox, hostname="127.0.0.1", port=mailbox.port, server_hostname="test", ready_timeout=60,
        ssl_context=implicit, tls_context=starttls, authenticator=check,
        auth_required=bool(password), auth_require_tls=not implicit,
    )  # fmt: skip
    controller.start()
    try:
        yield mailbox
    finally:
        controller.stop()
