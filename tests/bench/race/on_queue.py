"""A quorum queue alone, as the limit of the broker: `on_queue.py VERB COUNT`.

Sends are confirmed. `on_queue.py serve NAME` runs the function, records nothing, and acknowledges in groups.
"""

import os
import sys

import pacing
import pika
import work

NAME = os.environ["RACE_QUEUE"]
GROUP = 10
PERSISTENT = pika.BasicProperties(delivery_mode=2)

connection = pika.BlockingConnection(pika.URLParameters(os.environ["RACE_BROKER"]))
channel = connection.channel()
channel.queue_declare(NAME, durable=True, arguments={"x-queue-type": "quorum"})
channel.confirm_delivery()


def publish(number):
    channel.basic_publish("", NAME, str(number).encode(), PERSISTENT, mandatory=True)


def send(count):
    for number in range(int(count)):
        publish(number)


def paced(count):
    pacing.send_paced(publish, count)


def serve(_name):
    channel.basic_qos(prefetch_count=100 * GROUP)
    for method, _, body in channel.consume(NAME):
        if not method.redelivered:  # the last group of the previous round
            work.mark(body)
        if method.delivery_tag % GROUP == 0:
            channel.basic_ack(method.delivery_tag, multiple=True)


if __name__ == "__main__":
    {verb.__name__: verb for verb in (send, paced, serve)}[sys.argv[1]](*sys.argv[2:])
    connection.close()
