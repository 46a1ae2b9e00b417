"""Drives debugpy as VS Code does: by the Debug Adapter Protocol, with one session for each process."""

import itertools
import json
import queue
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO, Any, NamedTuple

from tests.support.cluster import TIMEOUT

Message = dict[str, Any]


class Session:
    """The connection to the debugger of one process."""

    def __init__(
        self, reader: IO[bytes], writer: IO[bytes], on_event: Callable[[Session, Message], None]
    ) -> None:
        self._writer = writer
        self._numbers = itertools.count(1)
        self._responses: dict[int, queue.Queue[Message]] = {}
        self._initialized = threading.Event()
        threading.Thread(target=self._read, args=(reader, on_event), daemon=True).start()

    def begin(self, command: str, configuration: Message, file: Path, line: int) -> None:
        """Launch or attach, and set one breakpoint."""
        self.request("initialize", adapterID="debugpy", pathFormat="path")
        self._send(command, configuration)  # its response follows the configuration
        assert self._initialized.wait(TIMEOUT)

        self.request("setBreakpoints", source={"path": str(file)}, breakpoints=[{"line": line}])
        self.request("configurationDone")

    def request(self, command: str, **arguments: object) -> Any:
        """Return the body of the response."""
        response = self._send(command, arguments).get(timeout=TIMEOUT)
        assert response["success"], response
        return response.get("body")

    def _send(self, command: str, arguments: Message) -> queue.Queue[Message]:
        number = next(self._numbers)
        self._responses[number] = queue.Queue()

        request = {"seq": number, "type": "request", "command": command, "arguments": arguments}
        body = json.dumps(request).encode()
        self._writer.write(b"Content-Length: %d\r\n\r\n%s" % (len(body), body))
        self._writer.flush()
        return self._responses[number]

    def _read(self, reader: IO[bytes], on_event: Callable[[Session, Message], None]) -> None:
        with suppress(OSError, ValueError):  # the test has closed the connection
            while header := reader.readline():
                reader.readline()
                message = json.loads(reader.read(int(header.partition(b":")[2])))

                if message["type"] == "response":
                    self._responses[message["request_seq"]].put(message)
                elif message.get("event") == "initialized":
                    self._initialized.set()
                elif message["type"] == "event":
                    on_event(self, message)


class Stop(NamedTuple):
    """A thread at a breakpoint."""

    session: Session
    thread: int
    frame: Message

    def value_of(self, expression: str) -> str:
        """Return the `repr` of an expression in the innermost frame."""
        body = self.session.request("evaluate", expression=expression, frameId=self.frame["id"])
        return str(body["result"])

    def resume(self) -> None:
        """Continue the program."""
        self.session.request("continue", threadId=self.thread)


class Editor(ExitStack):
    """Debugs `python -m MODULE` and its child processes, with a breakpoint in one file."""

    def __init__(self, file: Path, line: int) -> None:
        super().__init__()
        self._breakpoint = (file, line)
        self._events: queue.Queue[tuple[Session, Message]] = queue.Queue()
        self.output = ""

    def launch(self, module: str, *arguments: str, environment: Mapping[str, str]) -> None:
        """Start the program in the folder of the file."""
        command = [sys.executable, "-m", "debugpy.adapter"]
        adapter = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment
        )
        self.enter_context(adapter)
        self.callback(adapter.terminate)
        assert adapter.stdin
        assert adapter.stdout

        self._main = self._session(adapter.stdout, adapter.stdin)
        configuration = {
            "request": "launch",
            "module": module,
            "args": arguments,
            "cwd": str(self._breakpoint[0].parent),
            "console": "internalConsole",
        }
        self._main.begin("launch", configuration, *self._breakpoint)

    def wait_for_stop(self) -> Stop:
        """Return the next stop; the program must not end before."""
        session, event = self._next_outcome()
        assert event["event"] == "stopped", self.output

        thread = event["body"]["threadId"]
        frames = session.request("stackTrace", threadId=thread)["stackFrames"]
        return Stop(session, thread, frames[0])

    def wait_for_exit(self) -> int:
        """Return the exit code; the program must not stop before."""
        _, event = self._next_outcome()
        assert event["event"] == "exited", event
        return int(event["body"]["exitCode"])

    def _session(self, reader: Any, writer: Any) -> Session:
        return Session(reader, writer, lambda session, event: self._events.put((session, event)))

    def _next_outcome(self) -> tuple[Session, Message]:
        while True:
            session, event = self._events.get(timeout=TIMEOUT)
            kind = event["event"]
            if kind == "stopped" or (kind == "exited" and session is self._main):
                return session, event

            if kind == "output" and event["body"].get("category") != "telemetry":
                self.output += event["body"]["output"]
            elif kind == "debugpyAttach":
                self._attach(event["body"])

    def _attach(self, configuration: Message) -> None:
        address = ("127.0.0.1", configuration["connect"]["port"])
        connection = self.enter_context(socket.create_connection(address))
        stream = self.enter_context(connection.makefile("rwb"))
        self.callback(_shut_down, connection)  # ends the read, which `close` would wait for

        self._session(stream, stream).begin("attach", configuration, *self._breakpoint)


def _shut_down(connection: socket.socket) -> None:
    with suppress(OSError):  # the process has ended
        connection.shutdown(socket.SHUT_RDWR)
