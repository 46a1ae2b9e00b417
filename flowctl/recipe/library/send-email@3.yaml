network: send-email
processors:
  send-email:
    description: Send e-mails over the SMTP server SMTP_HOST.
    source:
      code: |
        """E-mails (RFC 5322) over SMTP (RFC 5321)."""

        from __future__ import annotations

        import os

        from flowctl.portable import mail


        def send(
            message: str | dict, to: str | list[str] | None = None, subject: str = "", *, context
        ) -> list[str]:
            """Send an e-mail and return the addresses of its recipients.

            `message` is the text, or an object with `text`, `html`, `subject`, `from`, `to`, `cc`, `bcc` and
            `reply_to`. MAIL_TO and MAIL_FROM are the default addresses. If the server refuses a recipient,
            nothing is sent. The connection is encrypted if the server supports it, which is required with
            SMTP_USER and SMTP_PASSWORD; at port 465 it begins with TLS.
            """
            given = _fields(message if isinstance(message, dict) else {"text": message})
            for key, argument in (("to", to), ("subject", subject)):
                if argument and given.get(key) and given[key] != argument:
                    raise ValueError(f"{key}: got both {given[key]!r} and {argument!r}; give it once")
            if to is None and "to" not in given:  # not for an empty address: the mail is for somebody else
                to = os.environ.get("MAIL_TO")
            given["to"] = given.get("to") or to
            given["from"] = given.get("from") or os.environ["MAIL_FROM"]
            given["subject"] = given.get("subject") or subject
            # The same in each attempt, so that receivers recognize a repetition.
            composed = mail.compose(given, f"{context.call_id} {message}")
            if not composed.recipients:
                raise ValueError("the e-mail has no recipient: fill in `to`, or omit it and set MAIL_TO")
            user = os.environ.get("SMTP_USER", "")
            login = (user, os.environ["SMTP_PASSWORD"]) if user else ()
            mail.deliver(mail.MailServer(os.environ["SMTP_HOST"], int(os.environ["SMTP_PORT"]), *login), composed)
            return composed.recipients


        def _fields(message: dict) -> dict:
            for key, value in message.items():
                if key not in mail.KEYS:
                    raise ValueError(f'unknown key "{key}"; the keys are {", ".join(mail.KEYS)}')
                if key in mail.KEYS[:3] and not isinstance(value, (str, type(None))):
                    raise ValueError(f"{key}: expected text, got {value!r:.100}")
            return dict(message)
    sockets: {send: send}
    env: {SMTP_HOST: localhost, SMTP_PORT: "25", MAIL_FROM: flowctl@localhost}
    retry: {max: 2, on: [ConnectionError, TimeoutError]}
