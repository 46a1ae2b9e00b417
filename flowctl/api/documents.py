"""JSON responses."""

from collections.abc import Iterable, Mapping

import msgspec
from starlette.responses import Response


def json_response(
    document: object, *, status: int = 200, headers: Mapping[str, str] | None = None
) -> Response:
    """Return a value as a JSON response."""
    return Response(msgspec.json.encode(document), status, headers, media_type="application/json")


def with_warnings(response: Response, warnings: Iterable[str]) -> Response:
    """Return a response with a header for each warning."""
    for warning in warnings:
        # A warning may quote the reason of a lock, and a header is one line of ASCII.
        line = " ".join(warning.split()).encode("ascii", "backslashreplace").decode()
        response.headers.append("Flowctl-Warning", line)
    return response
