"""An executor driven over a real socketpair, as a worker drives it."""

import contextlib
import json
import os
import sys
from pathlib import Path
from typing import Any

from agentd.execution.frames import Frame, Kind, Reader, pack
from agentd.execution.launch import Launched, kill_group, spawn
from tests.support.inbox import TIMEOUT

BASE = getattr(sys, "_base_executable", sys.executable)


class Bench:
    """An executor on the bench: frames in, frames out."""

    def __init__(self, python: str, folder: Path, env: dict[str, str] | None = None) -> None:
        self.launched: Launched = spawn(python, env=env or {}, cwd=folder)
        self.launched.link.settimeout(TIMEOUT)
        self.reader = Reader()
        self.frames: list[Frame] = []

    def send(self, frame: Kind, body: bytes = b"", /, **head: Any) -> None:
        self.launched.link.sendall(pack(frame, head, body))

    def next(self) -> Frame:
        while not self.frames:
            data = self.launched.link.recv(1 << 20)
            if not data:
                raise EOFError
            self.frames += self.reader.feed(data)
        return self.frames.pop(0)

    def call(
        self,
        task: str,
        value: object = None,
        *,
        named: bool = False,
        plugs: tuple[str, ...] = (),
        body: bytes | None = None,
        content_type: str = "application/json",
        **more: Any,
    ) -> list[Frame]:
        """Send a call and return all frames up to its end."""
        self.send(
            Kind.CALL,
            json.dumps(value).encode() if body is None else body,
            id="c1",
            task=task,
            content_type=content_type,
            named=named,
            plugs=plugs,
            context={"call_id": "c1", "run_id": "r1", "socket": "p.s", "attempt": 1},
            **more,
        )
        frames = [self.next()]
        while frames[-1].kind not in (Kind.DONE, Kind.FAILED):
            frames.append(self.next())
        assert all(frame.head["id"] == "c1" for frame in frames)
        return frames

    def result(self, task: str, value: object = None, **more: Any) -> Any:
        """Call and return the result; whatever else happens is an error."""
        (frame,) = self.call(task, value, **more)
        assert frame.kind is Kind.DONE, frame
        return json.loads(frame.body)

    def failure(self, task: str, value: object = None, **more: Any) -> dict[str, Any]:
        last = self.call(task, value, **more)[-1]
        assert last.kind is Kind.FAILED, last
        return last.head

    def close(self) -> None:
        kill_group(self.launched.process.pid, self.launched.token)
        self.launched.process.wait()
        self.launched.link.close()
        for stream in (self.launched.stdout, self.launched.stderr):
            with contextlib.suppress(OSError):
                os.close(stream)


def printed_text(frames: list[Frame], stream: str = "stdout") -> str:
    mine = [f for f in frames if f.kind is Kind.OUTPUT and f.head["stream"] == stream]
    return "".join(frame.body.decode() for frame in mine)


def read_all(stream: int) -> bytes:
    """Read a pipe to its end."""
    data = b""
    while chunk := os.read(stream, 65536):
        data += chunk
    return data


def yields(frames: list[Frame]) -> list[tuple[str | None, Any]]:
    return [(f.head["plug"], json.loads(f.body)) for f in frames if f.kind is Kind.YIELD]
