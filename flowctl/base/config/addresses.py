"""Normalization of server URLs as Celery, kombu, SQLAlchemy and others write them (pure).

The results are understood by pika and libpq. Error messages do not contain the URL, which may
include a password.
"""

import re
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlencode, urlsplit

from flowctl.errors import InvalidInput

_RABBITMQ = {"amqp": "amqp", "pyamqp": "amqp", "librabbitmq": "amqp", "amqps": "amqps"}
_PASSWORD = "guest"
"""The password that RabbitMQ clients use if a URL contains only a user."""
_LOGIN = frozenset({"user", "password", "passfile", "service", "exchange"})
"""Options that belong to one user: those of libpq, and the exchange that an account may use."""
_SEVERAL = re.compile(r"[;,]\s*(?=\w+://)")
_NETLOC = re.compile(r"([^/]*//(?:[^/?#]*@)?)([^/?#]*)(.*)", re.DOTALL)
_DATABASE = re.compile(r"^(?:db\+)?(sqlite|postgresql|postgres)(?:\+\w+)?:", re.IGNORECASE)


def broker_address(url: str) -> str:
    """Return the normalized URL of a broker.

    >>> broker_address("pyamqp://me@mq:5672//")
    'amqp://me:guest@mq:5672/%2F'
    >>> broker_address("amqp://mq/shop")
    'amqp://mq/shop'
    >>> broker_address("amqp://me:x@mq1/shop;amqp://me:x@mq2:5673/shop")
    'amqp://me:x@mq1,mq2:5673/shop'

    Raises:
        InvalidInput: it is invalid.
    """
    if url.startswith("embedded://"):
        return url
    listed = [_parts(_node_address(node)) for one in _SEVERAL.split(url) for node in nodes_of(one)]
    before, _, after = listed[0]
    if any((other[0], other[2]) != (before, after) for other in listed):
        raise InvalidInput(
            "contains several brokers with different users, virtual hosts or options",
            remedy="list the nodes of one cluster: amqp://USER:PASSWORD@NODE1,NODE2,NODE3/VHOST",
        )
    hosts = [host for _, host, _ in listed]
    if len(hosts) > 1 and not all(hosts):
        raise InvalidInput("has an empty entry in its list of nodes")
    return f"{before}{','.join(hosts)}{after}"


def nodes_of(url: str) -> list[str]:
    """Return one URL for each of the hosts that a URL lists.

    >>> nodes_of("amqp://me:a,b@mq1,[::1]:5673/shop")
    ['amqp://me:a,b@mq1/shop', 'amqp://me:a,b@[::1]:5673/shop']
    """
    before, hosts, after = _parts(url)
    return [f"{before}{host.strip()}{after}" for host in hosts.split(",")]


def hosts_of(url: str) -> list[str]:
    """Return the names of the hosts that a URL lists, in lower case.

    >>> hosts_of("amqp://me:x@MQ1,[::1]:5673/shop")
    ['mq1', '::1']
    """
    return [urlsplit(node).hostname or "" for node in nodes_of(url)]


def caller_in(url: str) -> str:
    """Return the user of a broker's URL if that is a caller, which has exchanges of sockets.

    >>> caller_in("amqp://till:x@mq/?exchange=socket"), caller_in("amqp://ana:x@mq/")
    ('till', '')
    """
    return unquote(urlsplit(nodes_of(url)[0]).username or "") if "exchange=socket" in url else ""


def with_hosts(url: str, hosts: str) -> str:
    """Return a URL with another list of hosts and ports."""
    before, _, after = _parts(url)
    return f"{before}{hosts}{after}"


def _parts(url: str) -> tuple[str, str, str]:
    """Return the text before the hosts, the hosts with their ports, and the rest."""
    match = _NETLOC.match(url)
    return (match[1], match[2], match[3]) if match else (url, "", "")


def _node_address(url: str) -> str:
    scheme, _, rest = url.partition(":")
    if scheme.lower() not in _RABBITMQ or not rest.startswith("//"):
        raise InvalidInput(
            "is not a RabbitMQ URL",
            remedy="use amqp:// or amqps://, or the embedded broker: embedded:////FILE",
        )
    parts = _split(f"{_RABBITMQ[scheme.lower()]}:{rest}")
    query = f"?{parts.query}" if parts.query else ""
    return f"{parts.scheme}://{_with_password(parts)}{_virtual_host(parts.path)}{query}"


def state_address(url: str) -> str:
    """Return the normalized URL of a database.

    >>> state_address("postgresql+psycopg2://me@db/flow"), state_address("db+postgresql://db/flow")
    ('postgresql://me@db/flow', 'postgresql://db/flow')

    Raises:
        InvalidInput: the database is not supported.
    """
    match = _DATABASE.match(url)
    if match is None or not url[match.end() :].startswith("//"):
        raise InvalidInput(
            "is not the URL of a supported database",
            remedy="use postgresql:// or sqlite:///",
        )
    return f"{match[1].lower()}:{url[match.end() :]}"


def with_login(url: str, user: str, password: str, **options: str) -> str:
    """Return the URL of a server for another user, with further options.

    >>> with_login("amqp://me:secret@mq/%2F", "ana", "a/b", exchange="network")
    'amqp://ana:a%2Fb@mq/%2F?exchange=network'
    >>> with_login("postgresql://db/flow?user=me&password=secret&sslmode=require", "ana", "x")
    'postgresql://ana:x@db/flow?sslmode=require'
    """
    parts = urlsplit(url)
    kept = {key: value for key, value in parse_qsl(parts.query) if key not in _LOGIN} | options
    place = f"{quote(user, safe='')}:{quote(password, safe='')}@{parts.netloc.rpartition('@')[2]}"
    return parts._replace(netloc=place, query=urlencode(kept, safe="/", quote_via=quote)).geturl()


def _split(url: str) -> SplitResult:
    """Split a URL and check its host and port."""
    parts = urlsplit(url)
    user, _, place = parts.netloc.rpartition("@")
    if "#" in url or (not user and not _has_port(parts) and "@" in url):
        raise InvalidInput(
            "contains a character that must be escaped",
            remedy="in user names and passwords, write # as %23, / as %2F, ? as %3F and @ as %40",
        )
    if place.count(":") > 1 and not place.startswith("["):
        raise InvalidInput(
            "contains an IPv6 address without brackets", remedy=f"write [{place}], then the port"
        )
    if not _has_port(parts):
        raise InvalidInput("has an invalid port")
    return parts


def _has_port(parts: SplitResult) -> bool:
    """Return whether the port is valid or missing."""
    try:
        return parts.port is None or parts.port > 0
    except ValueError:
        return False


def _with_password(parts: SplitResult) -> str:
    """Return user, password and host, with the default password if there is only a user."""
    user, at, place = parts.netloc.rpartition("@")
    name, _, password = user.partition(":")
    return f"{name}:{password or _PASSWORD}@{place}" if at and name else place


def _virtual_host(path: str) -> str:
    """Return the path in the form that all clients read as the same virtual host.

    Some clients use only the part before a second slash, others (Celery) everything after the
    first.

    >>> [_virtual_host(path) for path in ("", "/", "//", "/%2f", "/shop", "//shop", "/a/b")]
    ['', '/', '/%2F', '/%2F', '/shop', '/%2Fshop', '/a%2Fb']
    """
    return path[:1] + quote(unquote(path[1:]), safe="")
