"""A program that sends calls to flowctl one at a time: `on_flowctl.py VERB COUNT`."""

import sys

import pacing

from flowctl import Flow


def send(socket, count):
    for number in range(int(count)):
        socket.send(number)


def paced(socket, count):
    pacing.send_paced(socket.send, count)


if __name__ == "__main__":
    verb, count = sys.argv[1:]
    with Flow() as flow:
        {"send": send, "paced": paced}[verb](flow.one.mark, count)
