"""The three spellings of a socket, each with its own type, and the functions that convert them.

| type         | example            | unique in       |
|--------------|--------------------|-----------------|
| `SocketName` | `price.total`      | its network     |
| `Address`    | `shop/price.total` | the cluster     |
| `QueueName`  | `shop.price.total` | the broker      |

No other module builds or splits them. The part before the first dot is a processor in one and a
network in another, so the type checker refuses one kind where another is expected. At run time
all are `str`. Text from a user, a row or the broker gets its type where it is read:
`QueueName(text)`, which checks nothing.

Names of networks, processors and sockets contain neither dots nor slashes.
"""

from typing import TYPE_CHECKING, NewType, TypeGuard

SocketName = NewType("SocketName", str)
"""`processor.socket`. The call of a pattern, such as a pipeline, has only the processor."""
Address = NewType("Address", str)
"""`network/processor.socket`, or `network/name` of another object, such as a processor."""
QueueName = NewType("QueueName", str)
"""`network.processor.socket`, or `network.name` of a plug; also the queues derived from these."""

if TYPE_CHECKING:
    type SocketReference = SocketName | Address
    """A socket as a recipe names it: with the network only if that is another one."""
else:
    SocketReference = str  # decoders and the declarations of recipe keys need a single type

NO_SOCKET = SocketName("")
NO_QUEUE = QueueName("")
"""The values of fields and parameters that may name none."""
LEADER_QUEUE = QueueName("flowctl.leader")
"""An empty queue whose only consumer is the leading scheduler."""
DEAD = ".dead"
"""Suffix of a dead-letter queue."""
_TRASH = ".trash."
"""The separator between the name of a queue and the number of its trash."""
_UNROUTABLE = ".unroutable"
_PARKED_ENDS = (DEAD, _UNROUTABLE)
_ASIDE = ".moving"


# Names of sockets


def socket_name(processor: str, short_name: str) -> SocketName:
    """Return the name of a socket in its network.

    >>> socket_name("price", "total")
    'price.total'
    """
    return SocketName(f"{processor}.{short_name}")


def processor_of(socket: SocketReference) -> str:
    """Return the processor of a socket; of an address, the address of the processor.

    >>> processor_of("price.total"), processor_of("billing/price.total"), processor_of("price")
    ('price', 'billing/price', 'price')
    """
    return socket.partition(".")[0]


def short_name_of(socket: SocketReference) -> str:
    """Return the name of a socket in its processor.

    >>> short_name_of("price.total"), short_name_of("price")
    ('total', '')
    """
    return socket.partition(".")[2]


def split_socket(socket: SocketReference) -> tuple[str, str]:
    """Return the processor and the short name of a socket."""
    processor, _, short_name = socket.partition(".")
    return processor, short_name


def has_socket(name: str) -> bool:
    """Return whether a name is that of a socket, and not of a processor or the call of a pattern.

    >>> has_socket("shop/price.total"), has_socket("price")
    (True, False)
    """
    return "." in name


def has_short_name(name: str, short_name: str) -> bool:
    """Return whether a socket, in any of its spellings, has this name in its processor.

    >>> has_short_name("shop.price.total", "total"), has_short_name("total", "total")
    (True, False)
    """
    return name.endswith(f".{short_name}")


def with_processor(socket: SocketReference, processor: str) -> SocketName:
    """Return the name that a socket has in another processor.

    >>> with_processor("price.total", "cost"), with_processor("price", "cost")
    ('cost.total', 'cost')
    """
    _, dot, short_name = socket.partition(".")
    return SocketName(f"{processor}{dot}{short_name}")


def socket_prefix(processor: str) -> str:
    """Return the start of all sockets of a processor, given its name or its address.

    >>> socket_prefix("price"), socket_prefix("shop/price")
    ('price.', 'shop/price.')
    """
    return f"{processor}."


# Addresses


def address_of(network: str, name: str) -> Address:
    """Return the address of a socket, a processor or another object of a network.

    >>> address_of("shop", "price.total")
    'shop/price.total'
    """
    return Address(f"{network}/{name}")


def has_network(name: str) -> TypeGuard[Address]:
    """Return whether a name is an address."""
    return "/" in name


def reference_to(text: str) -> SocketReference:
    """Return the socket that a user wrote as `[NETWORK/]PROCESSOR.SOCKET`."""
    return Address(text) if has_network(text) else SocketName(text)


def network_in(address: Address) -> str:
    """Return the network in an address."""
    return address.partition("/")[0]


def split_address(address: Address) -> tuple[str, str]:
    """Return the network and the name in an address.

    >>> split_address("shop/price.total")
    ('shop', 'price.total')
    """
    network, _, name = address.partition("/")
    return network, name


def split_name(text: str) -> tuple[str, str]:
    """Return the network and the name in `[NETWORK/]NAME`; the network may be empty.

    >>> split_name("shop/price"), split_name("price")
    (('shop', 'price'), ('', 'price'))
    """
    network, _, name = text.rpartition("/")
    return network, name


def resolve_reference(network: str, socket: SocketReference) -> tuple[str, SocketName]:
    """Return the network and the name of a socket to which `network` refers.

    >>> resolve_reference("shop", "billing/price.total"), resolve_reference("shop", "price.total")
    (('billing', 'price.total'), ('shop', 'price.total'))
    """
    other, name = split_name(socket)
    return other or network, SocketName(name)


def address_prefix(network: str) -> Address:
    """Return the start of all addresses in a network."""
    return Address(f"{network}/")


def processor_address_prefix(network: str, processor: str) -> Address:
    """Return the start of the addresses of all sockets of a processor."""
    return Address(f"{network}/{processor}.")


# Names of queues


def queue_of(network: str, socket: SocketName) -> QueueName:
    """Return the queue of direct calls of a socket.

    >>> queue_of("shop", "parse.rows")
    'shop.parse.rows'
    """
    return QueueName(f"{network}.{socket}")


def socket_queue(network: str, processor: str, short_name: str) -> QueueName:
    """Return the queue of direct calls of a socket, given the parts of its name.

    >>> socket_queue("shop", "parse", "rows")
    'shop.parse.rows'
    """
    return QueueName(f"{network}.{processor}.{short_name}")


def named_queue(network: str, name: str) -> QueueName:
    """Return the queue with any name in a network, such as that of a plug."""
    return QueueName(f"{network}.{name}")


def queue_at(address: Address) -> QueueName:
    """Return the queue of direct calls of the socket with this address.

    >>> queue_at("shop/parse.rows")
    'shop.parse.rows'
    """
    return QueueName(address.replace("/", "."))


def address_of_queue(queue: QueueName) -> Address:
    """Return the address of the socket or plug that a queue is named after.

    >>> address_of_queue("shop.parse.rows")
    'shop/parse.rows'
    """
    return Address(queue.replace(".", "/", 1))


def network_of(queue: QueueName) -> str:
    """Return the network of a queue.

    >>> network_of("shop.parse.rows")
    'shop'
    """
    return queue.partition(".")[0]


def socket_of(queue: QueueName) -> SocketName:
    """Return the socket whose direct calls a queue holds; of other queues, the name in the network.

    >>> socket_of("shop.parse.rows")
    'parse.rows'
    """
    return SocketName(queue.partition(".")[2])


def split_queue(queue: QueueName) -> tuple[str, SocketName]:
    """Return the network and the socket of a queue, as `network_of` and `socket_of` do."""
    network, _, socket = queue.partition(".")
    return network, SocketName(socket)


def queue_prefix(network: str) -> QueueName:
    """Return the start of all queues of a network; the history of names uses it for all of them."""
    return QueueName(f"{network}.")


def processor_queue_prefix(network: str, processor: str) -> QueueName:
    """Return the start of the queues of all sockets of a processor."""
    return QueueName(f"{network}.{processor}.")


def is_prefix(name: str) -> bool:
    """Return whether a name stands for all queues of a network or processor."""
    return name.endswith(".")


def name_in_prefix(prefix: QueueName | Address) -> str:
    """Return the name that a prefix was made of.

    >>> name_in_prefix(queue_prefix("shop")), name_in_prefix("shop/price.")
    ('shop', 'shop/price')
    """
    return prefix.removesuffix(".")


def prefix_end(prefix: str) -> str:
    """Return the first text after all that start with a prefix, for ranges in an index.

    >>> "shop." < "shop.price.total" < prefix_end("shop.") < "shop2.price.total"
    True
    """
    return f"{prefix[:-1]}/"  # `.` is followed by `/`


def dead_queue(queue: QueueName) -> QueueName:
    """Return the dead-letter queue of the socket with this queue."""
    return QueueName(queue + DEAD)


def is_dead(queue: QueueName) -> bool:
    """Return whether a queue holds dead letters; a socket, plug or argument may be named `dead`.

    >>> is_dead("shop.parse.rows.dead"), is_dead("shop.parse.dead")
    (True, False)
    """
    return queue.endswith(DEAD) and queue.count(".") == 3


def live_queue(queue: QueueName) -> QueueName:
    """Return the queue of the socket for its dead-letter queue, and any other queue itself.

    >>> live_queue("shop.parse.rows.dead"), live_queue("shop.parse.rows")
    ('shop.parse.rows', 'shop.parse.rows')
    """
    return QueueName(queue.removesuffix(DEAD)) if is_dead(queue) else queue


def aside_queue(queue: QueueName) -> QueueName:
    """Return the queue that kept another one's messages while a scheduler of 0.9.0 replaced it."""
    return QueueName(queue + _ASIDE)


def replaced_queue(queue: QueueName) -> QueueName:
    """Return the queue whose messages an `aside_queue` keeps, and any other queue itself.

    >>> replaced_queue(aside_queue("shop.parse.rows"))
    'shop.parse.rows'
    """
    return QueueName(queue.removesuffix(_ASIDE))


def priority_queue(queue: QueueName, priority: str) -> QueueName:
    """Return the part of a queue for messages with another priority than its default."""
    return QueueName(f"{queue}:{priority}")


def priority_of(part: QueueName) -> str:
    """Return the priority of a part of a queue; empty for the default one.

    >>> priority_of(priority_queue("shop.parse.rows", "high")), priority_of("shop.parse.rows")
    ('high', '')
    """
    return part.partition(":")[2].partition("~")[0]


def successor(part: QueueName, number: int) -> QueueName:
    """Return the queue that takes the messages for a part of a queue after its limits changed.

    >>> successor("shop.parse.rows", 2), successor("shop.parse.rows:high", 2)
    ('shop.parse.rows:~2', 'shop.parse.rows:high~2')
    """
    return QueueName(f"{whole_queue(part)}:{priority_of(part)}~{number}")


def first_queue(queue: QueueName) -> QueueName:
    """Return the part of a queue for one of its successors, and any other queue itself.

    >>> first_queue("shop.parse.rows:~2"), first_queue("shop.parse.rows:high~2")
    ('shop.parse.rows', 'shop.parse.rows:high')
    """
    return QueueName(queue.partition("~")[0].removesuffix(":"))


def whole_queue(part: QueueName) -> QueueName:
    """Return the queue of the socket or plug for one of its parts, or for itself.

    >>> whole_queue(priority_queue("shop.parse.rows", "high")), whole_queue("shop.parse.rows")
    ('shop.parse.rows', 'shop.parse.rows')
    """
    return QueueName(part.partition(":")[0])


def unroutable_queue(network: str) -> QueueName:
    """Return the queue for messages whose plug was removed while they waited.

    >>> unroutable_queue("shop")
    'shop.unroutable'
    """
    return QueueName(network + _UNROUTABLE)


def trash_queue(queue: QueueName, number: str) -> QueueName:
    """Return a trash queue for the messages of a queue, which may itself be in the trash.

    The number has eight hexadecimal digits.

    >>> trash_queue("shop.parse.rows.trash.1f0c55e2", "77aa0b31")
    'shop.parse.rows.trash.77aa0b31'
    """
    return QueueName(f"{trashed_queue(queue)}{_TRASH}{number}")


def trashed_queue(queue: QueueName) -> QueueName:
    """Return the queue whose messages a trash queue holds, and any other queue itself."""
    return QueueName(queue.rpartition(_TRASH)[0]) if is_trash(queue) else queue


def is_trash(queue: QueueName) -> bool:
    """Return whether a queue is a trash queue; a processor or socket may be named `trash` too.

    >>> is_trash("shop.parse.rows.trash.1f0c55e2"), is_trash("shop.trash.incoming")
    (True, False)
    """
    if _TRASH not in queue:
        return False
    origin, _, number = queue.rpartition(_TRASH)
    return "." in origin and len(number) == 8 and not number.strip("0123456789abcdef")


def is_parked(queue: QueueName) -> bool:
    """Return whether no worker ever reads a queue, so that its messages are rows in the database.

    >>> [is_parked(f"shop.{name}") for name in ("a.b.dead", "a.b.trash.1f0c55e2", "unroutable")]
    [True, True, True]
    >>> is_parked("shop.parse.rows"), is_parked("shop.parse.unroutable")
    (False, False)
    """
    if queue.endswith(_PARKED_ENDS):
        return is_dead(queue) or queue == unroutable_queue(network_of(queue))
    return _TRASH in queue and is_trash(queue)
