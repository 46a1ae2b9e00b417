"""E-mails (RFC 5322) over SMTP (RFC 5321), for the entry `send-email` and for alerts."""

from __future__ import annotations

import base64
import hashlib
import re
import smtplib
import ssl
from collections.abc import Mapping
from contextlib import closing, suppress
from email import errors, policy, utils
from email.header import Header
from email.message import EmailMessage
from typing import Any, NamedTuple

KEYS = ("text", "html", "subject", "from", "to", "cc", "bcc", "reply_to")
TLS_PORT = 465
"""The port at which connections begin with TLS (RFC 8314)."""
_HARMLESS = (errors.NonASCIILocalPartDefect, errors.ObsoleteHeaderDefect)

Replies = Mapping[str, tuple[int, bytes | str]]
"""Code and text of replies of the server, by what they refer to."""


class MailServer(NamedTuple):
    """An SMTP server.

    Without `tls` and `user`, STARTTLS is used if it is offered, with any certificate.
    """

    host: str
    port: int
    user: str = ""
    password: str = ""
    tls: str = ""
    """`implicit` or `starttls`; both require a valid certificate, as a `user` does."""


class Mail(NamedTuple):
    """An e-mail with its envelope."""

    sender: str
    recipients: list[str]
    content: bytes


def compose(given: Mapping[str, Any], unique: str, *, is_automatic: bool = False) -> Mail:
    """Return the e-mail with these `KEYS`. The same `unique` text gives the same Message-ID.

    Raises:
        ValueError: an address or the subject is invalid.
    """
    people = {key: _parse_addresses(key, given.get(key)) for key in KEYS[3:]}
    receivers = people["to"] + people["cc"] + people["bcc"]
    recipients = list(dict.fromkeys(address for _, address in receivers))
    if len(people["from"]) != 1:
        raise ValueError("from: expected one address")
    del people["bcc"]

    sender = people["from"][0][1]
    digest = hashlib.sha256(unique.encode()).hexdigest()[:32]
    headers = {
        "Date": utils.formatdate(localtime=True),
        "Message-ID": f"<{digest}@{sender.rpartition('@')[2]}>",
        **{
            key.replace("_", "-").title(): _address_header(addresses)
            for key, addresses in people.items()
            if addresses
        },
        "Subject": _subject_header(given.get("subject") or ""),
        **({"Auto-Submitted": "auto-generated"} if is_automatic else {}),  # no replies (RFC 3834)
    }

    head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return Mail(sender, recipients, head.encode() + _mime_body(given))


def _parse_addresses(key: str, value: Any) -> list[tuple[str, str]]:
    """Return names and addresses of a text with commas, or of a list of such texts."""
    if not value:
        return []

    texts = value if isinstance(value, list) else [value]
    people = []
    for text in texts:
        try:
            header = policy.default.header_factory(
                "To", _single_line(key, text).strip().rstrip(",")
            )
            defects = [defect for defect in header.defects if not isinstance(defect, _HARMLESS)]
            parsed = (
                header.addresses if not defects and all(a.domain for a in header.addresses) else ()
            )
        except (ValueError, IndexError, AttributeError, TypeError, errors.HeaderParseError):
            parsed = ()  # the parser raises all of these

        if not parsed:
            raise ValueError(
                f"{key}: invalid address {text!r}; write ana@example.org or "
                '"Lopez, Ana" <ana@example.org>, with commas between addresses'
            )
        people += [(address.display_name, _ascii_domain(address.addr_spec)) for address in parsed]

    return people


def _ascii_domain(address: str) -> str:
    local, _, domain = address.rpartition("@")
    with suppress(UnicodeError):
        encoded = domain.encode("idna")
        if not domain.isascii() and encoded.decode("idna") == domain.lower():  # not so with ß
            return f"{local}@{encoded.decode()}"
    return address


def _single_line(key: str, text: str) -> str:
    lines = [line for line in text.splitlines() if line.strip()]
    if lines[1:]:
        raise ValueError(f"{key}: expected one line, got {text!r:.100}")
    return "".join(lines)


def _is_plain(text: str) -> bool:
    """Return whether a text needs no encoding; receivers decode "=?" and drop outer spaces."""
    return bool(re.fullmatch(r"[ -~]{0,900}", text)) and "=?" not in text and text == text.strip()


def _encoded_header(text: str) -> str:
    return Header(text, "utf-8", header_name="Reply-To").encode(linesep="\r\n")


def _subject_header(text: str) -> str:
    text = _single_line("subject", text)
    return text if _is_plain(text) else _encoded_header(text)


def _address_header(people: list[tuple[str, str]]) -> str:
    def mailbox(name: str, address: str) -> str:
        shown = f'"{utils.quote(name)}"' if _is_plain(name) else _encoded_header(name)
        return f"{shown} <{address}>" if name else address

    return ",\r\n ".join(mailbox(*person) for person in people)


def _mime_body(given: Mapping[str, Any]) -> bytes:
    """Return the MIME headers and the content in short ASCII lines, which all servers accept."""
    mail = EmailMessage(policy.SMTP.clone(cte_type="7bit"))
    parts = [
        (given[key], kind) for key, kind in (("text", "plain"), ("html", "html")) if given.get(key)
    ]
    for number, (text, kind) in enumerate(parts or [("", "plain")]):
        add = mail.add_alternative if number else mail.set_content
        add(text, subtype=kind, cte="quoted-printable" if "\0" in text else None)
    return mail.as_bytes()


def deliver(server: MailServer, mail: Mail, *, skip_refused: bool = False) -> Replies:
    """Send an e-mail to all recipients or none, and return the refusals that were skipped.

    With `skip_refused`, recipients that the server refuses do not hold up the others.

    Raises:
        ConnectionError: it was not sent, and may be repeated.
        RuntimeError: it may have been delivered.
        ValueError: it was refused permanently.
    """
    place = f"{server.host}:{server.port}"
    is_sending = False

    try:
        with closing(_connect(server)) as session:
            _log_in(session, server)
            skipped = _send_envelope(session, server.host, mail, skip_refused)
            _set_timeout(session, 600)  # RFC 5321, 4.5.3.2.6
            is_sending = True
            _raise_if_refused(
                {f"the e-mail to {', '.join(mail.recipients)}": session.data(mail.content)}
            )
            with suppress(OSError):  # it is delivered
                _set_timeout(session, 2)
                session.quit()
    except _Refused as error:
        raise _refusal_error(error.args[0]) from None
    except smtplib.SMTPResponseException as error:
        what = "the login" if isinstance(error, smtplib.SMTPAuthenticationError) else "the session"
        raise _refusal_error({what: (error.smtp_code, error.smtp_error)}) from None
    except ssl.SSLCertVerificationError as error:
        remedy = "SSL_CERT_FILE names a file of trusted authorities"
        raise ValueError(f"{place}: {error}; {remedy}") from None
    except smtplib.SMTPNotSupportedError as error:
        raise ValueError(f"{place}: {error}") from None
    except OSError as error:
        if is_sending:
            raise RuntimeError(f"{place}: {error}; the e-mail may have been delivered") from None
        raise ConnectionError(f"{place}: {error}") from None

    return skipped


def _connect(server: MailServer) -> smtplib.SMTP:
    if server.tls == "implicit" or server.port == TLS_PORT:
        context = ssl.create_default_context()
        return smtplib.SMTP_SSL(server.host, server.port, timeout=30, context=context)
    return smtplib.SMTP(server.host, server.port, timeout=30)


def _set_timeout(session: smtplib.SMTP, seconds: float) -> None:
    if session.sock:
        session.sock.settimeout(seconds)


def _log_in(session: smtplib.SMTP, server: MailServer) -> None:
    session.ehlo_or_helo_if_needed()
    # A password goes only to a server with a valid certificate.
    is_required = server.user or server.tls
    if not isinstance(session, smtplib.SMTP_SSL) and (is_required or session.has_extn("starttls")):
        session.starttls(context=ssl.create_default_context() if is_required else None)
        session.ehlo_or_helo_if_needed()
    login = f"\0{server.user}\0{server.password}"
    if not login.isascii():  # `login` accepts only ASCII
        plain = base64.b64encode(login.encode()).decode()
        _raise_if_refused({"the login": session.docmd("AUTH", f"PLAIN {plain}")})
    elif server.user:
        session.login(server.user, server.password)


def _send_envelope(session: smtplib.SMTP, host: str, mail: Mail, skip_refused: bool) -> Replies:
    addresses = [mail.sender, *mail.recipients]
    is_ascii = mail.content.isascii() and "".join(addresses).isascii()
    if not (is_ascii or session.has_extn("smtputf8")):
        raise ValueError(f"{host} accepts only addresses in ASCII: {addresses}")

    _raise_if_refused(
        {f"the sender {mail.sender}": session.mail(mail.sender, [] if is_ascii else ["SMTPUTF8"])}
    )

    replies = {}
    for address in mail.recipients:
        replies[address] = session.rcpt(address)
        if replies[address][0] == 421:  # the server closes the connection
            raise _Refused({address: replies[address]})

    refused = {what: reply for what, reply in replies.items() if reply[0] // 100 != 2}
    if not skip_refused or len(refused) == len(replies):
        _raise_if_refused(refused)
    return refused


class _Refused(Exception):
    """Has the replies that are not positive, by what they refer to."""


def _raise_if_refused(replies: Replies) -> None:
    if refused := {what: reply for what, reply in replies.items() if reply[0] // 100 != 2}:
        raise _Refused(refused)


def describe(replies: Replies) -> list[str]:
    """Return each subject with the reply of the server."""
    return [
        f"{what} ({code} {text if isinstance(text, str) else text.decode(errors='replace')})"
        for what, (code, text) in replies.items()
    ]


def _refusal_error(replies: Replies) -> Exception:
    is_temporary = all(code // 100 == 4 for code, _ in replies.values())
    message = f"nothing was sent: the server refused {', '.join(describe(replies))}"
    return ConnectionError(message) if is_temporary else ValueError(message)
