"""A chat and an outside monitor on the administrator's machine; they note when requests arrive."""

import json
import re
from typing import NamedTuple

from tests.bare_hosts.administrator import Administrator
from tests.bare_hosts.machines import ADMIN
from tests.support.cluster import TIMEOUT, until

_PORT = 8000
_SERVER = f"""
import http.server, json, sys, time

class Chat(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        with open(sys.argv[2], "a") as file:
            file.write(json.dumps([time.time(), self.path, body]) + "\\n")
        self.send_response(200)
        self.end_headers()

    do_GET = do_POST

http.server.ThreadingHTTPServer((sys.argv[1], {_PORT}), Chat).serve_forever()
"""


class Line(NamedTuple):
    """A line of a message, such as `BEGAN critical database-down (...): ...`."""

    at: float
    """When it arrived, in seconds since 1970."""
    text: str


class Chat:
    """Lasts as long as the administrator's machine."""

    def __init__(self, admin: Administrator) -> None:
        self._admin = admin
        self._file = admin.site.shared / "chat"
        self._address = admin.site.address(ADMIN)
        if not self._file.exists():
            self._file.touch()
            server = ("python3", "-c", _SERVER, self._address, str(self._file))
            admin.site.engine.run("exec", "--detach", ADMIN, *server)

    def subscribe(self) -> None:
        """Make it the channel `chat` of the administrator's cluster.

        By default, the last message about one outage would delay the first about the next.
        """
        url = f"slack+http://{self._address}:{_PORT}/hook#every=5s"
        self._admin.run("alerts", "set-channel", "chat", stdin=url)

    def monitor(self) -> None:
        """Make it the watchdog of the administrator's cluster, which calls every five seconds."""
        url = f"watchdog+http://{self._address}:{_PORT}/alive#every=5s"
        self._admin.run("alerts", "set-channel", "monitor", stdin=url)

    def monitor_calls(self, *, since: float) -> list[float]:
        """Return the times at which the watchdog was called."""
        return [at for at, _ in self._requests("/alive", since)]

    def lines(self, pattern: str, *, since: float = 0) -> list[Line]:
        """Return the lines that match a regular expression, and have arrived since a time."""
        return [
            Line(at, text)
            for at, body in self._requests("/hook", since)
            for text in json.loads(body)["text"].splitlines()
            if re.search(pattern, text)
        ]

    def await_line(self, pattern: str, *, since: float = 0, timeout: float = TIMEOUT) -> Line:
        """Wait for the first of `lines`."""
        what = f"the chat gets {pattern}"
        return until(lambda: self.lines(pattern, since=since), what, timeout=timeout, pause=1)[0]

    def _requests(self, path: str, since: float) -> list[tuple[float, str]]:
        requests = map(json.loads, self._file.read_text().split("\n")[:-1])
        return [(at, body) for at, target, body in requests if target == path and at >= since]
