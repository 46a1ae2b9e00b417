"""The first process of a container: `python container.py SOCKET`.

It connects to the worker, receives the files and the command of the executor, and starts it. It
ends when the executor ends or the worker closes the connection, and the kernel then kills
everything in the container. User code cannot delay that, since it runs in other processes. A byte
from the worker is the number of a signal for the executor. Each new executor waits for this
program, so it imports little.
"""

import array
import json
import os
import select
import signal
import socket
import struct
import sys

_MOST_FILES = 8


def receive(connection: socket.socket) -> "tuple[dict, list[int]]":  # type: ignore[type-arg]
    """Return the start request and the files that came with it; exit if the worker is gone."""
    files = array.array("i")
    data, ancillary, _flags, _address = connection.recvmsg(
        4, socket.CMSG_SPACE(_MOST_FILES * files.itemsize)
    )
    for _level, _type, numbers in ancillary:
        files.frombytes(numbers[: len(numbers) - len(numbers) % files.itemsize])
    if not data:
        os._exit(0)

    text = b""
    while len(text) < struct.unpack("I", data)[0]:
        chunk = connection.recv(1 << 16)
        if not chunk:
            os._exit(0)
        text += chunk
    return json.loads(text.decode()), list(files)


def execute(start_request: "dict", files: "list[int]") -> None:  # type: ignore[type-arg]
    """Replace this process by the executor."""
    link, stdout, stderr, *permits = files
    os.setsid()
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(stdout, 1)
    os.dup2(stderr, 2)

    for number in (link, *permits):
        os.set_inheritable(number, True)
    for number in (stdout, stderr):
        os.close(number)

    numbers = [str(number) for number in (link, os.getppid(), *permits)]
    environment = dict(os.environ, **start_request["environment"])
    python = start_request.get("python")  # a mounted one
    if python and "LD_PRELOAD" in environment:  # for the program; process.py restores it
        environment["FLOWCTL_PRELOAD"] = environment.pop("LD_PRELOAD")
    command = [*(python or [sys.executable]), *start_request["arguments"], *numbers]
    os.execve(command[0], command, environment)


def status_of(executor: int) -> "int | None":
    """Reap all processes that have ended; return the executor's status if it is one of them."""
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return None
        if pid in (0, executor):
            return status if pid else None


def main() -> None:
    """Start the executor and wait for its end, or that of the worker."""
    worker = socket.socket(socket.AF_UNIX)
    worker.connect(sys.argv[1])
    start_request, files = receive(worker)

    ended, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.signal(signal.SIGCHLD, lambda number, frame: None)
    signal.set_wakeup_fd(wakeup)

    executor = os.fork()
    if not executor:
        try:
            execute(start_request, files)
        finally:
            os._exit(127)

    for number in files:
        os.close(number)
    worker.sendall(b"\0")

    while True:
        if ended in select.select([worker.fileno(), ended], [], [])[0]:
            os.read(ended, 64)
            status = status_of(executor)
            if status is not None:
                worker.sendall(struct.pack("i", status))
                break
        elif request := worker.recv(1):
            os.kill(executor, request[0])
        else:
            break
    os._exit(0)


if __name__ == "__main__":
    main()
