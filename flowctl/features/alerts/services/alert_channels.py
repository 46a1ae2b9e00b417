"""The built-in adaptors for alerts: e-mail, Slack-compatible webhooks, sockets, and watchdogs.

Each such channel is configured by a URL; `channel_sources.py` finds the URLs.
`features/monitoring/jobs/event_adaptors.py` groups the changes of alerts into messages, and repeats
a `send` that raises an error.
"""

import socket
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from urllib.parse import SplitResult, unquote

import msgspec

from flowctl.base.config.adaptor_urls import split_url
from flowctl.base.system.polling import poll
from flowctl.errors import Misconfigured, NotFound, TimedOut
from flowctl.features.alerts.rules.alert_rules import SEVERITIES
from flowctl.features.alerts.services.alert_messages import AlertMessage, chat_text
from flowctl.model.addresses import QueueName, live_queue
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.cluster.alerts import Alert
from flowctl.model.ids import CallId, derived_id
from flowctl.model.networks.flow import Socket
from flowctl.portable.http_requests import http_client, http_exchange
from flowctl.portable.smtp import mail
from flowctl.portable.tasks.durations import to_seconds
from flowctl.services.control import Control
lazy from flowctl.services.calls import calls
lazy from flowctl.services.networks import sockets

_HTTP_TIMEOUT = 15.0
_CALL_TIMEOUT = 30.0
_MAIL_SCHEMES = {"smtp": ("", 25), "smtp+starttls": ("starttls", 587), "smtps": ("implicit", 465)}
"""The kind of TLS and the default port of each."""
_SHORTEST_INTERVAL = 5.0
"""Seconds; the leader evaluates the alerts this often, and only then calls a watchdog."""
_IGNORED = (b"OK (not found)", b"OK (rate limited)")
"""The answers, with status 200, to calls that Healthchecks has not counted."""
_MOST_DEFERRED = 100
"""E-mails that are kept for a recipient whom the server refuses temporarily."""
_DEFERRED_PAUSE = 60.0
"""Seconds between attempts to send the kept e-mails."""


@dataclass(frozen=True)
class ChannelOptions:
    """What follows `#` in the URL of a channel."""

    severity: str
    """The least severity."""
    network: tuple[str, ...]
    wait: float
    """Seconds for which the first change waits for others."""
    every: float
    """Least seconds between two messages."""
    name: str
    """The name of the cluster in subjects."""


class Channel(ABC):
    """Where messages about alerts are sent."""

    needs_database = False

    def __init__(self, control: Control, url: SplitResult) -> None:
        self._control = control
        self.options = options = _read_options(url.fragment)
        place = url._replace(netloc=url.netloc.rpartition("@")[2], fragment="").geturl()
        self.identity = derived_id("channel", place, options.severity, *sorted(options.network))
        """The name under which its progress is stored; a new password or timing keeps it."""

    def accepts(self, alert: Alert) -> bool:
        """Return whether an alert is for this channel.

        Alerts of hosts and servers belong to every network.
        """
        networks = self.options.network
        is_chosen = not networks or alert.network in ("", *networks)
        # `warning` is the lower of the two severities, so such a channel gets all alerts.
        return is_chosen and self.options.severity in ("warning", alert.severity)

    @abstractmethod
    def send(self, message: AlertMessage, key: str) -> str:
        """Send a message; return who did not get it, and why. Repetitions have the same key."""

    def confirm(self, message: AlertMessage, key: str) -> str:
        """Send a message, and check as far as possible that it has arrived."""
        return self.send(message, key)

    def catch_up(self) -> None:  # noqa: B027 - most channels have one receiver
        """Repeat messages for those who could not get them when others did."""


class MailChannel(Channel):
    """`smtp://USER:PASSWORD@HOST:PORT?to=ADDRESS,ADDRESS&from=ADDRESS`."""

    def __init__(self, control: Control, url: SplitResult) -> None:
        super().__init__(control, url)
        if url.scheme not in _MAIL_SCHEMES or not url.hostname or url.path.strip("/"):
            raise Misconfigured(f"expected {' or '.join(_MAIL_SCHEMES)}://HOST?to=ADDRESS")

        tls, port = _MAIL_SCHEMES[url.scheme]
        user = unquote(url.username or "")
        password = unquote(url.password or "")
        self._server = mail.MailServer(url.hostname, url.port or port, user, password, tls)

        given = _read_pairs(url.query, ("to", "from"))
        if "to" not in given:
            raise Misconfigured("missing recipient; add ?to=ADDRESS")
        sender = user if "@" in user else f"flowctl@{socket.gethostname()}"
        self._addresses = {"from": [sender], **given}
        mail.compose(self._addresses, "")  # invalid addresses are reported before the first alert

        self._deferred: dict[str, deque[mail.Mail]] = {}
        self._tried_at = -inf

    def send(self, message: AlertMessage, key: str) -> str:
        """Send an e-mail, and keep it for recipients whom the server refuses temporarily."""
        self._send_deferred()  # a begin comes before its end
        composed = self._compose(message, key)
        refused = mail.deliver(self._server, composed, skip_refused=True)
        for address, (code, _) in refused.items():
            if code < 500:  # SMTP refuses temporarily with 4xx
                kept = self._deferred.setdefault(address, deque(maxlen=_MOST_DEFERRED))
                kept.append(composed._replace(recipients=[address]))
        return _describe_refused(refused)

    def confirm(self, message: AlertMessage, key: str) -> str:
        """Send an e-mail once."""
        composed = self._compose(message, key)
        return _describe_refused(mail.deliver(self._server, composed, skip_refused=True))

    def catch_up(self) -> None:
        """Send the kept e-mails, after a pause."""
        if self._control.clock.monotonic() - self._tried_at >= _DEFERRED_PAUSE:
            self._send_deferred()

    def _compose(self, message: AlertMessage, key: str) -> mail.Mail:
        fields = {**self._addresses, "subject": message.subject, "text": message.text}
        return mail.compose(fields, key, is_automatic=True)

    def _send_deferred(self) -> None:
        for kept in self._deferred.values():
            with suppress(ConnectionError, RuntimeError):  # they stay for the next attempt
                while kept:
                    with suppress(ValueError):  # now the refusal is permanent
                        mail.deliver(self._server, kept[0])
                    kept.popleft()
        self._tried_at = self._control.clock.monotonic()


def _describe_refused(replies: mail.Replies) -> str:
    refused = ", ".join(mail.describe(replies))
    return refused and f"the server refused {refused}; the other recipients got the e-mail"


class ChatChannel(Channel):
    """`slack+https://HOST/PATH`."""

    def __init__(self, control: Control, url: SplitResult) -> None:
        super().__init__(control, url)
        self._url = url._replace(fragment="").geturl().removeprefix("slack+")
        if url.scheme not in ("slack+http", "slack+https"):
            raise Misconfigured("expected slack+https://HOST/PATH")
        http_exchange.split(self._url)

    def send(self, message: AlertMessage, key: str) -> str:
        """Post a message."""
        response = http_client.request(
            "POST",
            self._url,
            {"Content-Type": "application/json"},
            msgspec.json.encode({"text": chat_text(message)}),
            timeout=_HTTP_TIMEOUT,
            repeatable=True,
            follow=False,
            name="to the webhook",
        )
        if response.body.lstrip().lower().startswith((b"<!doctype", b"<html")):
            raise Misconfigured("the address is that of a web page, not of a webhook")
        return ""


class WatchdogChannel(Channel):
    """`watchdog+https://HOST/PATH`: an outside monitor, which raises an alarm when calls stop."""

    def __init__(self, control: Control, url: SplitResult) -> None:
        _read_pairs(url.fragment, ("every",))
        super().__init__(control, url)
        self._url = url._replace(fragment="").geturl().removeprefix("watchdog+")
        if url.scheme not in ("watchdog+http", "watchdog+https"):
            raise Misconfigured("expected watchdog+https://HOST/PATH")
        http_exchange.split(self._url)
        if self.options.every < _SHORTEST_INTERVAL:
            raise Misconfigured(f"every must be at least {_SHORTEST_INTERVAL:g}s")

    def accepts(self, alert: Alert) -> bool:
        """Refuse all alerts: a call would tell the monitor that the cluster works."""
        return False

    def send(self, message: AlertMessage, key: str) -> str:
        """Call the monitor as a test."""
        self.call()
        return ""

    def call(self) -> None:
        """Tell the monitor that the cluster works."""
        response = http_client.request(
            "GET", self._url, timeout=_HTTP_TIMEOUT, follow=False, name="to the monitor"
        )
        if (answer := response.body.strip()) in _IGNORED:
            raise Misconfigured(f"the monitor has ignored the call: {answer.decode()}")


class SocketChannel(Channel):
    """`socket:NETWORK/PROCESSOR.SOCKET?keys=KEY,KEY`."""

    needs_database = True

    def __init__(self, control: Control, url: SplitResult) -> None:
        super().__init__(control, url)
        self._address = url.netloc + url.path
        if url.scheme != "socket" or not all(self._address.partition("/")):
            raise Misconfigured("expected socket:NETWORK/PROCESSOR.SOCKET")
        known = AlertMessage.__struct_fields__
        self._keys = ",".join(_read_pairs(url.query, ("keys",)).get("keys", known)).split(",")
        if not set(self._keys) <= set(known):
            raise Misconfigured(f"invalid keys; choose from {', '.join(known)}")

    def accepts(self, alert: Alert) -> bool:
        """Omit alerts that the messages themselves could cause: each would lead to the next."""
        if not super().accepts(alert):
            return False
        if alert.network:
            with suppress(NotFound):  # `send` reports it
                target = self._target()
                return alert.network != target.network or not self._concerns_target(alert, target)
        return True

    def _target(self) -> Socket:
        return sockets.find_target(self._control, self._address)

    def _concerns_target(self, alert: Alert, target: Socket) -> bool:
        if (alert.kind, alert.object) == ("processor", target.processor):
            return len(self._control.store.flows.sockets(target.network, target.processor)) == 1
        return alert.kind == "queue" and live_queue(QueueName(alert.object)) == target.queue

    def send(self, message: AlertMessage, key: str) -> str:
        """Queue a call."""
        with suppress(calls.CancelledKey):  # a repetition of a call that a user has cancelled
            self._call(self._target(), message, key)
        return ""

    def confirm(self, message: AlertMessage, key: str) -> str:
        """Queue a call, and wait for its outcome if that is recorded."""
        control = self._control
        state = ""
        target = self._target()
        ids = self._call(target, message, key)
        if not calls.is_recorded(control, target):
            return ""
        for _ in poll(0.2, timeout=_CALL_TIMEOUT):
            outcome, state = calls.progress(control, ids)
            if outcome is not None:
                calls.refuse_failed(outcome)
                return ""
        raise TimedOut(f"no result within {_CALL_TIMEOUT:g} s: {state}")

    def _call(self, target: Socket, message: AlertMessage, key: str) -> list[CallId]:
        body = msgspec.json.encode({name: getattr(message, name) for name in self._keys})
        options = SendOptions(key=key, key_suffices=True, tolerates_outage=True)
        return calls.send(self._control, target, [Payload(body=body)], options)


CHANNELS: dict[str, Callable[[Control, SplitResult], Channel]] = {
    "slack": ChatChannel,
    "smtp": MailChannel,
    "smtps": MailChannel,
    "socket": SocketChannel,
    "watchdog": WatchdogChannel,
}


def open_channel(control: Control, name: str, url: str) -> Channel:
    """Return the channel of a URL with one of the names in `CHANNELS`.

    Raises:
        Misconfigured, ValueError: the URL is invalid.
    """
    parts = split_url(url)
    if parts is None:
        raise Misconfigured("invalid URL; in a password, write / ? # [ ] as %2F %3F %23 %5B %5D")
    return CHANNELS[name](control, parts)


def _read_pairs(text: str, known: Collection[str]) -> dict[str, list[str]]:
    """Return the values by name; unlike in forms, `+` is no space, since addresses contain it."""
    values_by_name: dict[str, list[str]] = {}
    for pair in filter(None, text.split("&")):
        name, _, value = pair.partition("=")
        if name not in known or not value:
            problem = "missing value of" if name in known else "unknown"
            raise Misconfigured(f'{problem} option "{name}"; the options are {", ".join(known)}')
        values_by_name.setdefault(name, []).append(unquote(value))
    return values_by_name


def _read_options(fragment: str) -> ChannelOptions:
    pairs = _read_pairs(fragment, ChannelOptions.__dataclass_fields__)
    given = {name: ",".join(values) for name, values in pairs.items()}
    if any("=" in value for value in given.values()):
        raise Misconfigured("options after # are separated by &")
    options = ChannelOptions(
        severity=given.get("severity", "warning"),
        network=tuple(filter(None, given.get("network", "").split(","))),
        wait=to_seconds(given.get("wait", "10s"), "wait"),
        every=to_seconds(given.get("every", "1m"), "every"),
        name=given.get("name", "flowctl"),
    )
    if options.severity not in SEVERITIES:
        raise Misconfigured(f'invalid severity "{options.severity}"; use warning or critical')
    return options
