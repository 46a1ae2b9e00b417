network: send-email
processors:
  send-email:
    description: Send e-mails over the SMTP server SMTP_HOST.
    source:
      code: |
        """E-mails (RFC 5322) over SMTP (RFC 5321)."""

        from __future__ import annotations

        import hashlib
        import os
        import re
        import smtplib
        import ssl
        from contextlib import closing, suppress
        from email import errors, policy, utils
        from email.header import Header
        from email.message import EmailMessage

        _KEYS = ("text", "html", "subject", "from", "to", "cc", "bcc", "reply_to")
        _HARMLESS = (errors.NonASCIILocalPartDefect, errors.ObsoleteHeaderDefect)


        def send(
            message: str | dict, to: str | list[str] | None = None, subject: str = "", *, context
        ) -> list[str]:
            """Send an e-mail and return the addresses of its recipients.

            `message` is the text, or an object with `text`, `html`, `subject`, `from`, `to`, `cc`, `bcc` and
            `reply_to`. MAIL_TO and MAIL_FROM are the default addresses. If the server refuses a recipient,
            nothing is sent. The connection is encrypted if the server supports it, which is required with
            SMTP_USER and SMTP_PASSWORD.
            """
            given = _fields(message if isinstance(message, dict) else {"text": message})
            for key, argument in (("to", to), ("subject", subject)):
                if argument and given.get(key) and given[key] != argument:
                    raise ValueError(f"{key}: got both {given[key]!r} and {argument!r}; give it once")
            if to is None and "to" not in given:  # not for an empty address: the mail is for somebody else
                to = os.environ.get("MAIL_TO")
            given["to"] = given.get("to") or to
            given["from"] = given.get("from") or os.environ["MAIL_FROM"]
            people = {key: _addresses(key, given.get(key)) for key in _KEYS[3:]}
            recipients = list(dict.fromkeys(a for key in ("to", "cc", "bcc") for _, a in people[key]))
            if not recipients:
                raise ValueError("the e-mail has no recipient: fill in `to`, or omit it and set MAIL_TO")
            if len(people["from"]) != 1:
                raise ValueError("from: expected one address")
            del people["bcc"]
            sender = people["from"][0][1]
            # The same in each attempt, so that receivers recognize a repetition.
            unique = hashlib.sha256(f"{context.call_id} {message}".encode()).hexdigest()[:32]
            headers = {
                "Date": utils.formatdate(localtime=True),
                "Message-ID": f"<{unique}@{sender.rpartition('@')[2]}>",
                **{key.replace("_", "-").title(): _mailboxes(found) for key, found in people.items() if found},
                "Subject": _subject(given.get("subject") or subject),
            }
            head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
            _deliver(sender, recipients, head.encode() + _body(given))
            return recipients


        def _fields(message: dict) -> dict:
            for key, value in message.items():
                if key not in _KEYS:
                    raise ValueError(f'unknown key "{key}"; the keys are {", ".join(_KEYS)}')
                if key in _KEYS[:3] and not isinstance(value, (str, type(None))):
                    raise ValueError(f"{key}: expected text, got {value!r:.100}")
            return dict(message)


        def _addresses(key: str, value: object) -> list[tuple[str, str]]:
            """Return names and addresses of a text with commas, or of a list of such texts."""
            found = []
            for text in (value if isinstance(value, list) else [value]) if value else ():
                try:
                    header = policy.default.header_factory("To", _line(key, text).strip().rstrip(","))
                    defects = [defect for defect in header.defects if not isinstance(defect, _HARMLESS)]
                    is_valid = header.addresses and not defects and all(a.domain for a in header.addresses)
                except (ValueError, IndexError, AttributeError, TypeError, errors.HeaderParseError):
                    is_valid = False  # the parser raises all of these
                if not is_valid:
                    raise ValueError(
                        f"{key}: invalid address {text!r}; write ana@example.org or "
                        '"Lopez, Ana" <ana@example.org>, with commas between addresses'
                    )
                found += [(item.display_name, _ascii_domain(item.addr_spec)) for item in header.addresses]
            return found


        def _ascii_domain(address: str) -> str:
            local, _, domain = address.rpartition("@")
            with suppress(UnicodeError):
                encoded = domain.encode("idna")
                if not domain.isascii() and encoded.decode("idna") == domain.lower():  # not so with ß
                    return f"{local}@{encoded.decode()}"
            return address


        def _line(key: str, text: str) -> str:
            lines = [line for line in text.splitlines() if line.strip()]
            if lines[1:]:
                raise ValueError(f"{key}: expected one line, got {text!r:.100}")
            return "".join(lines)


        def _is_plain(text: str) -> bool:
            """Return whether a text needs no encoding: receivers would decode "=?" and drop outer spaces."""
            return bool(re.fullmatch(r"[ -~]{0,900}", text)) and "=?" not in text and text == text.strip()


        def _encoded(text: str) -> str:
            return Header(text, "utf-8", header_name="Reply-To").encode(linesep="\r\n")


        def _subject(text: str) -> str:
            text = _line("subject", text)
            return text if _is_plain(text) else _encoded(text)


        def _mailboxes(people: list[tuple[str, str]]) -> str:
            def mailbox(name: str, address: str) -> str:
                shown = f'"{utils.quote(name)}"' if _is_plain(name) else _encoded(name)
                return f"{shown} <{address}>" if name else address

            return ",\r\n ".join(mailbox(*person) for person in people)


        def _body(given: dict) -> bytes:
            """Return the MIME headers and the content in short lines of ASCII, which every server accepts."""
            mail = EmailMessage(policy.SMTP.clone(cte_type="7bit"))
            parts = [(given[key], kind) for key, kind in (("text", "plain"), ("html", "html")) if given.get(key)]
            for number, (text, kind) in enumerate(parts or [("", "plain")]):
                add = mail.add_alternative if number else mail.set_content
                add(text, subtype=kind, cte="quoted-printable" if "\0" in text else None)
            return mail.as_bytes()


        def _deliver(sender: str, recipients: list[str], content: bytes) -> None:
            """Send a mail; only ConnectionError means that it was not sent and may be repeated."""
            host, port, is_sending = os.environ["SMTP_HOST"], int(os.environ["SMTP_PORT"]), False
            try:
                with closing(smtplib.SMTP(host, port, timeout=30)) as server:
                    _log_in(server)
                    is_ascii = content.isascii() and (sender + "".join(recipients)).isascii()
                    if not (is_ascii or server.has_extn("smtputf8")):
                        raise ValueError(f"{host} accepts only addresses in ASCII: {[sender, *recipients]}")
                    _check({f"the sender {sender}": server.mail(sender, [] if is_ascii else ["SMTPUTF8"])})
                    replies = {}
                    for address in recipients:
                        replies[address] = server.rcpt(address)
                        if replies[address][0] == 421:  # the server closes the connection
                            break
                    _check(replies)
                    server.sock.settimeout(600)  # RFC 5321, 4.5.3.2.6
                    is_sending = True
                    _check({f"the e-mail to {', '.join(recipients)}": server.data(content)})
                    with suppress(OSError):  # it is delivered
                        server.sock.settimeout(2)
                        server.quit()
            except _Refused as error:
                raise _refusal(error.args[0]) from None
            except smtplib.SMTPResponseException as error:
                raise _refusal({"the session": (error.smtp_code, error.smtp_error)}) from None
            except (smtplib.SMTPNotSupportedError, ssl.SSLCertVerificationError) as error:
                raise ValueError(f"{host}:{port}: {error}") from None
            except OSError as error:
                if is_sending:
                    reason = "the e-mail may have been delivered, so it is not repeated"
                    raise RuntimeError(f"{host}:{port}: {error}; {reason}") from None
                raise ConnectionError(f"{host}:{port}: {error}") from None


        def _log_in(server: smtplib.SMTP) -> None:
            user = os.environ.get("SMTP_USER", "")
            server.ehlo_or_helo_if_needed()
            if user:  # the password goes only to a server with a valid certificate
                server.starttls(context=ssl.create_default_context())
                server.login(user, os.environ["SMTP_PASSWORD"])
            elif server.has_extn("starttls"):
                server.starttls()
                server.ehlo_or_helo_if_needed()


        class _Refused(Exception):
            """Has the replies that are not positive, by what they refer to."""


        def _check(replies: dict[str, tuple[int, bytes]]) -> None:
            if refused := {what: reply for what, reply in replies.items() if reply[0] // 100 != 2}:
                raise _Refused(refused)


        def _refusal(replies: dict[str, tuple[int, bytes]]) -> Exception:
            shown = [f"{what} ({code} {text.decode(errors='replace')})" for what, (code, text) in replies.items()]
            is_temporary = all(code // 100 == 4 for code, _ in replies.values())
            message = f"nothing was sent: the server refused {', '.join(shown)}"
            return ConnectionError(message) if is_temporary else ValueError(message)
    sockets: {send: send}
    env: {SMTP_HOST: localhost, SMTP_PORT: "25", MAIL_FROM: flowctl@localhost}
    retry: {max: 2, on: [ConnectionError, TimeoutError]}
