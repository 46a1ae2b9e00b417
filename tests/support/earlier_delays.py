"""Delays messages inside the brokers, as releases before the table of timers did."""

import sqlite3
import time
import warnings
from contextlib import closing

import pika

from flowctl.broker.embedded.file import pack
from flowctl.broker.properties import to_properties
from flowctl.broker.rabbit.arguments import delay_level
from flowctl.model.calls.messages import Outgoing


def delay_in_broker(url: str, *messages: Outgoing) -> None:
    """Leave messages with a delay in a broker whose queues are declared."""
    if url.startswith("amqp"):
        _delay_in_rabbit(url, messages)
        return
    with closing(sqlite3.connect(url.removeprefix("embedded:///"), timeout=90)) as file:
        file.execute("BEGIN IMMEDIATE")
        for outgoing in messages:
            insert_delayed(file, outgoing, time.time() + outgoing.delay)
        file.commit()


def insert_delayed(file: sqlite3.Connection, outgoing: Outgoing, due: float) -> None:
    """Write a delayed message into the file of the embedded broker."""
    message = outgoing.message
    (row,) = file.execute("SELECT next_id FROM counter").fetchone()
    (queue,) = file.execute("SELECT id FROM queue WHERE name = ?", (outgoing.queue,)).fetchone()
    file.execute("UPDATE counter SET next_id = next_id + 1")
    file.execute("UPDATE queue SET delayed = delayed + 1 WHERE id = ?", (queue,))
    file.execute(
        "INSERT INTO message (id, queue, owner, seq, message_id, ready_at) VALUES (?, ?, -1, ?, ?, ?)",
        (row, queue, row, message.id, due),
    )
    file.execute("INSERT INTO content VALUES (?, ?, ?)", (row, pack(message), message.body))


def _delay_in_rabbit(url: str, messages: tuple[Outgoing, ...]) -> None:
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        connection = pika.BlockingConnection(pika.URLParameters(url))
    with closing(connection):
        channel = connection.channel()
        channel.confirm_delivery()
        for outgoing in messages:
            level = delay_level(outgoing.delay)
            name = f"flowctl.delay.{level}ms"
            arguments = {
                "x-queue-type": "quorum",
                "x-delivery-limit": 1_000_000,
                "x-message-ttl": level,
                "x-dead-letter-exchange": "flowctl.due",
                "x-dead-letter-strategy": "at-least-once",
                "x-overflow": "reject-publish",
            }
            channel.queue_declare(name, durable=True, arguments=arguments)
            channel.exchange_declare(name, "fanout", durable=True)
            channel.queue_bind(name, name, "")
            properties = pika.BasicProperties(**to_properties(outgoing.message))
            channel.basic_publish(name, outgoing.queue, outgoing.message.body, properties)
