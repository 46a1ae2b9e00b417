"""The limit of broker and database: a program that does only what a durable hop cannot do without."""

import multiprocessing
import time
from contextlib import closing

import pika
import psycopg2

from flowctl.model.ids import new_id
from tests.bench.race.marks import WARM

PREFETCH, BATCH = 1024, 256
"""As in a worker with short calls."""
_REPLIES = "amq.rabbitmq.reply-to"
_TIMEOUT = 60.0
_RECORD = """
WITH delivered AS (SELECT unnest(%(ids)s::text[]) AS id), calls AS (
    INSERT INTO call (id, run_id, parent, network, processor, socket, plug, argument, status, attempt,
        worker, agent, at, outputs, error, output, size)
    SELECT id, id, '', 'bare', 'bare', 'bare.f', '', '', 'finished', 1, 'w', 'a', %(at)s, 0, '', '', 1
    FROM delivered)
INSERT INTO result (call_id, content_type, body) SELECT id, 'application/json', '1' FROM delivered
"""


def rate(broker: str, state: str, queue: str, count: int) -> float:
    """Return how many waiting messages a second can be received, recorded and then acknowledged.

    It writes into the tables of flowctl, and runs no function.
    """
    with (
        closing(psycopg2.connect(state)) as database,
        closing(pika.BlockingConnection(pika.URLParameters(broker))) as connection,
    ):
        database.autocommit = True
        channel, cursor = connection.channel(), database.cursor()
        channel.basic_qos(prefetch_count=PREFETCH)
        ids: list[str] = []
        commits: list[tuple[int, float]] = []
        for number, (method, properties, _) in enumerate(channel.consume(queue), 1):
            ids.append(properties.message_id)
            if len(ids) == BATCH or number == count:
                cursor.execute(
                    _RECORD, {"ids": f"{{{','.join(ids)}}}", "at": time.time_ns() // 1000}
                )
                channel.basic_ack(method.delivery_tag, multiple=True)
                commits.append((number, time.perf_counter()))
                ids.clear()
            if number == count:
                break
    first, began = commits[int(len(commits) * WARM)]
    return (count - first) / (commits[-1][1] - began)


def trips(broker: str, state: str, queue: str, count: int) -> list[float]:
    """Return the seconds from sending each message to the reply of a process that has recorded it."""
    server = multiprocessing.get_context("spawn").Process(
        target=_serve, args=(broker, state, queue, count), daemon=True
    )
    server.start()
    took = []
    with closing(pika.BlockingConnection(pika.URLParameters(broker))) as connection:
        channel, replies = connection.channel(), []
        channel.basic_consume(_REPLIES, lambda *reply: replies.append(reply), auto_ack=True)
        for number in range(count):
            began = time.perf_counter()
            properties = pika.BasicProperties(
                message_id=new_id(), reply_to=_REPLIES, delivery_mode=2
            )
            channel.basic_publish("", queue, b"1", properties)
            connection.process_data_events(_TIMEOUT)
            assert len(replies) > number, "no reply"
            took.append(time.perf_counter() - began)
    server.join(_TIMEOUT)
    return took


def _serve(broker: str, state: str, queue: str, count: int) -> None:
    """Record each message and reply to it; acknowledge all at the end, so that none waits for that."""
    with (
        closing(psycopg2.connect(state)) as database,
        closing(pika.BlockingConnection(pika.URLParameters(broker))) as connection,
    ):
        database.autocommit = True
        channel, cursor = connection.channel(), database.cursor()
        channel.basic_qos(prefetch_count=count)
        cursor.execute(f"PREPARE record AS {_RECORD % {'ids': '$1', 'at': '$2'}}")
        for method, properties, body in channel.consume(queue):
            values = f"{{{properties.message_id}}}", time.time_ns() // 1000
            cursor.execute("EXECUTE record (%s, %s)", values)
            channel.basic_publish("", properties.reply_to, body)
            if method.delivery_tag == count:
                channel.basic_ack(count, multiple=True)
                break
