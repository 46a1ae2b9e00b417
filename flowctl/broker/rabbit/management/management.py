"""Users and policies of RabbitMQ, accessed over its HTTP API.

See https://www.rabbitmq.com/docs/management.
"""

import ssl
from collections.abc import Iterable
from http import HTTPStatus
from itertools import chain, count, filterfalse
from typing import Any
from urllib.parse import quote, unquote, urlencode, urlsplit

from msgspec import Struct

from flowctl.base import decoding
from flowctl.base.config.addresses import nodes_of
from flowctl.base.config.tls import check_broker
from flowctl.base.text.environments import is_pattern
from flowctl.broker.rabbit.address import tls_context
from flowctl.broker.rabbit.arguments import UNTRUSTED, network_exchange, socket_exchange
from flowctl.broker.rabbit.management.permissions import RESERVED, permissions_of, queues_of
from flowctl.broker.rabbit.management.policies import QueuePolicy, policy_of
from flowctl.errors import BrokerDenied, BrokerUnavailable, Conflict, InvalidInput, NotFound
from flowctl.model.addresses import QueueName, queue_prefix, successor
from flowctl.model.cluster.access import Account, Role
from flowctl.model.cluster.servers import BrokerNode
from flowctl.portable.formats import json_values
from flowctl.portable.http_requests import http_exchange

PORTS = {"amqp": ("http", 15672), "amqps": ("https", 15671)}
TIMEOUT = 20.0
_MARK = "flowctl"
"""A tag of the users that flowctl created: it changes no others."""
_ADMINISTRATOR = "administrator"
MONITORING = "monitoring"
_MANAGEMENT = "management"
"""Lets a user read the policies and queues of its own virtual host, which alerts need."""
_OWN = "flowctl."
"""The beginning of the names of all exchanges of flowctl."""


class SavedUser(Struct, frozen=True):
    """A user and its permissions as returned by the server, to restore them."""

    user: dict[str, Any]
    permissions: dict[str, Any] | None


class RabbitAccounts:
    """The users of a server and their permissions in one virtual host."""

    def __init__(self, broker: str, address: str = "", timeout: float = TIMEOUT) -> None:
        """`broker` is its AMQP URL; `address` that of the HTTP API, by default on the same hosts.

        Both may contain a user and a password; those of the AMQP URL are the default.
        """
        if not address:
            check_broker(broker)
        amqp = urlsplit(nodes_of(broker)[0])
        http = urlsplit(address)
        self._base, *self._others = map(_default_address, nodes_of(broker))
        if address:
            self._others = []
            self._base = http._replace(netloc=http.netloc.rpartition("@")[2]).geturl().rstrip("/")
        credentials = http if http.username else amqp
        self._user = unquote(credentials.username or "guest")
        self._broker_user = unquote(amqp.username or "guest")
        self._timeout = timeout
        self._vhost = unquote(amqp.path[1:]) or "/"
        login = http_exchange.basic(self._user, unquote(credentials.password or "guest"))
        self._headers = {"Authorization": login, "Content-Type": "application/json"}
        self._tls = tls_context(broker) if self._base.startswith("https:") else None

    def check(self) -> None:
        """Check that users can be changed.

        Raises:
            BrokerUnavailable: the API does not answer.
            BrokerDenied: this user is not an administrator.
        """
        if _ADMINISTRATOR not in _tags(self._request("GET", "whoami") or {}):
            raise self._permission_error("is not an administrator")

    def save(self, name: str) -> SavedUser | None:
        """Return the present state of a user for `restore`; None if there is none.

        Raises:
            Conflict: flowctl did not create it, or an installation in another virtual host uses it.
        """
        user = self._request("GET", "users", name)
        if user is None:
            return None

        if _MARK not in _tags(user):
            raise Conflict(
                f"RabbitMQ already has a user {name} that flowctl did not create",
                remedy=f"choose another name, or delete the user: rabbitmqctl delete_user {name}",
            )
        if other := self.other_installation(name):
            raise Conflict(
                f"RabbitMQ user {name} belongs to the installation in virtual host {other}",
                remedy="add an account with another name; "
                "if that installation is no longer in use: "
                f"rabbitmqctl clear_permissions -p {other} {name}",
            )

        return SavedUser(user, self._request("GET", "permissions", self._vhost, name))

    def other_installation(self, name: str) -> str:
        """Return the virtual host of another flowctl installation that a user serves, if any."""
        hosts = sorted(
            row["vhost"] for row in self._request("GET", "users", name, "permissions") or []
        )

        def has_flowctl(host: str) -> bool:
            exchanges = self._request(
                "GET", "exchanges", host, columns="name", disable_stats="true"
            )
            return any(row["name"].startswith(_OWN) for row in exchanges or [])

        # Without permissions here it was created for another, even if that has no network yet.
        others = (host for host in hosts if host != self._vhost)
        return next((host for host in others if self._vhost not in hosts or has_flowctl(host)), "")

    def remove(self, name: str) -> str:
        """Delete a user, unless another installation uses it.

        In that case, only revoke its permissions here, and return the virtual host of the other.

        Raises:
            Conflict: flowctl did not create it.
        """
        if other := self.other_installation(name):
            self._request("DELETE", "permissions", self._vhost, name)
        elif self.save(name):
            self.delete(name)
        return other

    def restore(self, name: str, saved: SavedUser | None) -> None:
        """Restore the state of a user that `save` returned."""
        if saved is None:
            self.delete(name)
            return
        self._put_user(name, _login(saved.user), _tags(saved.user))
        if saved.permissions is not None:
            self._permit(name, **{key: saved.permissions[key] for key in _PATTERNS})

    def put(self, account: Account, password: str = "") -> None:
        """Create or change a user; without a `password` it keeps the present one.

        Raises:
            InvalidInput: an account cannot be limited to one of its networks.
        """
        if reserved := RESERVED.intersection(account.networks):
            raise InvalidInput(f"an account cannot be limited to network {min(reserved)}")

        for network in filterfalse(is_pattern, account.networks):
            exchange = network_exchange(queue_prefix(network))
            self._request("PUT", "exchanges", self._vhost, exchange, json=_DIRECT)
        for queue in queues_of(account):
            self._bind_for_callers(queue)

        granted = permissions_of(account)
        present = self._request("GET", "users", account.name) or {}
        login = {"password": password} if password else _login(present)
        tags = [_MARK]
        if account.role is Role.SCHEDULER:
            tags.append(MONITORING if MONITORING in _tags(present) else _MANAGEMENT)
        if granted.is_administrator:
            tags.append(_ADMINISTRATOR)

        self._put_user(account.name, login, tags)
        self._permit(account.name, **{key: getattr(granted, key) for key in _PATTERNS})

    def _bind_for_callers(self, queue: QueueName) -> None:
        """Bind a socket's queue and its successors; a missing one is bound when it is declared."""
        exchange = socket_exchange(queue)
        self._request("PUT", "exchanges", self._vhost, exchange, json=_DIRECT)

        for name in chain([queue], (successor(queue, number) for number in count(2))):
            if self._request("GET", "queues", self._vhost, name, disable_stats="true") is None:
                return
            key = {"routing_key": name}
            self._request("POST", "bindings", self._vhost, "e", exchange, "q", name, json=key)

    def outdated_accounts(self, accounts: Iterable[Account]) -> list[str]:
        """Return the accounts whose permissions here are wrong; those without any are omitted."""
        rows = self._request("GET", "vhosts", self._vhost, "permissions") or []
        present = {row["user"]: [row[key] for key in _PATTERNS] for row in rows}
        return [
            account.name
            for account in accounts
            if account.name in present
            and present[account.name]
            != [getattr(permissions_of(account), key) for key in _PATTERNS]
        ]

    def tags_of(self, name: str) -> list[str]:
        """Return the tags of any user.

        Raises:
            NotFound: the server does not store it, as with users of LDAP.
        """
        user = self._request("GET", "users", name)
        if user is None:
            raise NotFound("RabbitMQ user", name, remedy="rabbitmqctl list_users")
        return _tags(user)

    def set_password(self, name: str, password: str) -> None:
        """Set the password of any user; its tags, permissions and connections stay."""
        self._put_user(name, {"password": password}, self.tags_of(name))

    def delete(self, name: str) -> None:
        """Delete a user, if there is one; the server closes its connections."""
        self._request("DELETE", "users", name)

    def disconnect(self, name: str) -> None:
        """Close all connections of a user: channels keep the permissions that they have checked."""
        self._request("DELETE", "connections", "username", name)

    def foreign(self) -> tuple[list[str], list[str]]:
        """Return the queues and the exchanges of other applications in the virtual host."""

        def list_objects(kind: str, columns: str) -> list[dict[str, str]]:
            return (
                self._request("GET", kind, self._vhost, columns=columns, disable_stats="true") or []
            )

        queues = list_objects("queues", "name")
        exchanges = list_objects("exchanges", "name")
        # flowctl binds each of its queues to its exchanges; this also finds those of deleted
        # networks.
        bindings = list_objects("bindings", "source,destination")
        flowctl_queues = {row["destination"] for row in bindings if row["source"].startswith(_OWN)}
        names = [row["name"] for row in exchanges if row["name"]]
        return (
            [row["name"] for row in queues if row["name"] not in flowctl_queues],
            [name for name in names if not name.startswith((_OWN, "amq."))],
        )

    def policies(self) -> list[QueuePolicy]:
        """Return each queue with the policies that apply to it."""
        # The policies that the server reports for a queue are statistics, which may be late or
        # disabled.
        kinds = [
            self._request("GET", kind, self._vhost) or []
            for kind in ("policies", "operator-policies")
        ]
        if not any(kinds):
            return []
        rows = self._request(
            "GET", "queues", self._vhost, columns="name,arguments", disable_stats="true"
        )
        return [policy_of(row["name"], row.get("arguments") or {}, *kinds) for row in rows or []]

    def limits(self) -> dict[str, int]:
        """Return the limits of the virtual host, such as `max-queues`."""
        rows = self._request("GET", "vhost-limits", self._vhost) or []
        return {name: value for row in rows for name, value in row["value"].items() if value >= 0}

    def channel_limit(self) -> int | None:
        """Return `max-channels` of the user in the broker's URL, if it has that limit."""
        rows = self._request("GET", "user-limits", self._broker_user) or []
        limits = (dict(row["value"]).get("max-channels", -1) for row in rows)
        return next((limit for limit in limits if limit >= 0), None)

    def nodes(self) -> list[BrokerNode]:
        """Return the nodes of the cluster; the user needs the tag `monitoring`."""
        rows = self._request("GET", "nodes", columns="name,running,partitions,disk_free") or []
        return [
            BrokerNode(
                name=row["name"],
                is_running=bool(row.get("running")),
                partitions=tuple(row.get("partitions") or ()),
                disk_free=free if isinstance(free := row.get("disk_free"), int) else None,
            )
            for row in rows
        ]

    def replicas(self) -> dict[str, list[str]]:
        """Return for each quorum queue the nodes that have a replica of it."""
        rows = self._request(
            "GET", "queues", self._vhost, columns="name,members", disable_stats="true"
        )
        return {row["name"]: row["members"] for row in rows or [] if row.get("members")}

    def unacknowledged(self) -> dict[str, int]:
        """Return the queues with unacknowledged messages, and their number some seconds ago."""
        key = "messages_unacknowledged"
        query = {"columns": f"name,{key}", "disable_stats": "true", "enable_queue_totals": "true"}
        rows = self._request("GET", "queues", self._vhost, json=None, **query)
        return {row["name"]: row[key] for row in rows or [] if row.get(key)}

    def allow_monitoring(self, name: str) -> None:
        """Let a user read the state of the nodes, and the connections of all virtual hosts."""
        user = self._request("GET", "users", name)
        if user is not None and MONITORING not in _tags(user):
            self._put_user(name, _login(user), [*_tags(user), MONITORING])

    def _put_user(self, name: str, login: dict[str, str], tags: list[str]) -> None:
        self._request("PUT", "users", name, json={**login, "tags": ",".join(tags)})

    def _permit(self, name: str, **patterns: str) -> None:
        self._request("PUT", "permissions", self._vhost, name, json=patterns)

    def _request(
        self, method: str, *path: str, json: dict[str, Any] | None = None, **query: str
    ) -> Any:
        """Send a request and return the answer; None if the object does not exist."""
        address = "/".join([self._base, "api", *(quote(part, safe="") for part in path)])
        url = f"{address}?{urlencode(query)}"
        body = None if json is None else json_values.dump(json).encode()

        try:
            answer = http_exchange.exchange(
                method, url, self._headers, body, self._timeout, self._tls
            )
        except (http_exchange.NoResponse, ValueError) as error:
            if isinstance(error.__cause__, ssl.SSLError):
                raise BrokerUnavailable(
                    f"no secure connection to the management API of RabbitMQ at {self._base}: "
                    f"{error}",
                    remedy=UNTRUSTED,
                ) from error
            if self._others:  # all requests may be repeated
                self._base = self._others.pop(0)
                return self._request(method, *path, json=json, **query)
            raise BrokerUnavailable(
                f"the management API of RabbitMQ does not answer at {self._base}",
                remedy="run `rabbitmq-plugins enable rabbitmq_management` on its host, "
                "or give the address with --management",
            ) from error

        if answer.status == HTTPStatus.NOT_FOUND and method != "PUT":
            return None
        if answer.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
            raise self._permission_error("was refused")

        text = answer.body.decode(errors="replace")
        if answer.status >= HTTPStatus.MULTIPLE_CHOICES:
            raise BrokerUnavailable(
                f"{method} {address}: RabbitMQ returned {answer.status}: "
                + answer.headers.get("Location", text[:200])
            )
        return decoding.decode(text, Any) if text else {}

    def _permission_error(self, why: str) -> BrokerDenied:
        return BrokerDenied(
            f"user {self._user} {why} by the management API of RabbitMQ at {self._base}",
            remedy="use the URL of an administrator, or: "
            f"rabbitmqctl set_user_tags {self._user} administrator",
        )


_DIRECT = {"type": "direct", "durable": True}
_PATTERNS = ("configure", "write", "read")


def _default_address(node: str) -> str:
    amqp = urlsplit(node)
    scheme, port = PORTS[amqp.scheme]
    host = f"[{amqp.hostname}]" if ":" in (amqp.hostname or "") else amqp.hostname
    return f"{scheme}://{host or 'localhost'}:{port}"


def _login(user: dict[str, Any]) -> dict[str, str]:
    """Return the fields with which a user keeps its password."""
    return {key: user[key] for key in ("password_hash", "hashing_algorithm") if key in user}


def _tags(user: dict[str, Any]) -> list[str]:
    """Return the tags of a user; before RabbitMQ 3.9 they are a text with commas."""
    tags = user.get("tags", [])
    return tags.split(",") if isinstance(tags, str) else tags
