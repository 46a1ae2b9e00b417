"""Lists documents and reads their passages; without an address, a local server offers Python's help texts."""

import functools
import itertools
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urljoin
from urllib.request import urlopen

SHORTEST = 200
"""Characters of a passage that is worth an embedding."""


def addresses(index: str = "") -> Iterator[str]:
    """Yield the address of each document that an index lists, one per line."""
    index = index or _local_server()
    for line in _lines(index):
        if line:
            yield urljoin(index, line)


def passages(address: str) -> Iterator[dict[str, str]]:
    """Yield the paragraphs of a text document while it is being received."""
    for _, lines in itertools.groupby(_lines(address), key=bool):
        text = " ".join(lines)
        if len(text) >= SHORTEST:
            yield {"address": address, "text": text}


def _lines(address: str) -> Iterator[str]:
    with urlopen(address, timeout=30) as response:
        charset = response.headers.get_content_charset("utf-8")
        yield from (line.decode(charset, "replace").strip() for line in response)


class _HelpTexts(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        from pydoc_data.topics import topics

        time.sleep(0.5)  # as a distant server would
        self.send_response(200)
        self.end_headers()
        self.wfile.write((topics.get(self.path[1:]) or "\n".join(topics)).encode())

    def log_message(self, *_: object) -> None:
        pass


class _Server(ThreadingHTTPServer):
    request_queue_size = 128


@functools.cache
def _local_server() -> str:
    server = _Server(("127.0.0.1", 0), _HelpTexts)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}/"
