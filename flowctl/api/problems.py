"""Errors as `application/problem+json` (RFC 9457), with the texts and exit codes of the CLI."""

from http import HTTPStatus

from msgspec import json
from starlette.responses import Response

from flowctl.base import exit_codes
from flowctl.errors import (
    CallFailed,
    FlowError,
    InvalidArguments,
    KeyConflict,
    Malformed,
    PublishFailed,
    RecipeError,
    TooLarge,
)
from flowctl.output.render.basics.table import Document
from flowctl.services.calls.http_bodies import UnsupportedType

_STATUSES = {
    exit_codes.FAILED: HTTPStatus.INTERNAL_SERVER_ERROR,
    exit_codes.USAGE: HTTPStatus.BAD_REQUEST,
    exit_codes.PARTIAL: HTTPStatus.SERVICE_UNAVAILABLE,
    exit_codes.NOT_FOUND: HTTPStatus.NOT_FOUND,
    exit_codes.CONFLICT: HTTPStatus.CONFLICT,
    exit_codes.DENIED: HTTPStatus.FORBIDDEN,
    exit_codes.UNREACHABLE: HTTPStatus.SERVICE_UNAVAILABLE,
    exit_codes.BAD_INPUT: HTTPStatus.UNPROCESSABLE_ENTITY,
    exit_codes.TIMEOUT: HTTPStatus.GATEWAY_TIMEOUT,
}
"""HTTP status of each exit code."""


class RejectedInput(Malformed):
    """The input does not fit the socket.

    `kind` is that of the failure with which a worker refuses it.
    """

    def __init__(self, message: str, kind: str, remedy: str) -> None:
        super().__init__(message, remedy=remedy)
        self.kind = kind


def result_address(call_id: str) -> str:
    """Return the path at which the result of a call can be read."""
    return f"/v1/calls/{call_id}/result"


def problem(
    status: int,
    detail: str,
    *,
    remedy: str = "",
    headers: dict[str, str] | None = None,
    **more: object,
) -> Response:
    """Return the response for an error; `more` are further members of the document."""
    document = {
        "type": "about:blank",
        "title": HTTPStatus(status).phrase,
        "status": status,
        "detail": detail,
    }
    if remedy:
        document["remedy"] = remedy
    return Response(
        json.encode(document | more), status, headers, media_type="application/problem+json"
    )


def response_of(error: FlowError, pending_call: str = "") -> Response:
    """Return the response for an error of flowctl.

    `pending_call` was accepted before the error, and continues.
    """
    more: Document = {"code": exit_codes.code_of(error)}
    status = status_of(error)
    headers = {}

    if isinstance(error, CallFailed | RejectedInput):
        more["kind"] = error.kind
    if isinstance(error, InvalidArguments):
        more["kind"] = "schema"
    if isinstance(error, RecipeError):
        more["problems"] = [str(recipe_problem) for recipe_problem in error.problems]

    if error.outcomes or pending_call:
        more["may_be_accepted"] = error.may_be_accepted or bool(pending_call)
    pending_call = pending_call or next(reversed(error.accepted + error.unconfirmed), "")
    if call_id := error.call_id if isinstance(error, CallFailed) else pending_call:
        more["call"] = headers["Flowctl-Call"] = call_id
    if pending_call:
        more["result"] = headers["Location"] = result_address(pending_call)

    if status is HTTPStatus.SERVICE_UNAVAILABLE:
        headers["Retry-After"] = "1"

    return problem(status, error.message, remedy=error.remedy, headers=headers, **more)


def status_of(error: FlowError) -> HTTPStatus:
    """Return the status of the response for an error."""
    match error:
        case TooLarge():
            return HTTPStatus.REQUEST_ENTITY_TOO_LARGE
        case PublishFailed() if "too large" in error.reasons.values():
            return HTTPStatus.REQUEST_ENTITY_TOO_LARGE
        case PublishFailed():
            return HTTPStatus.SERVICE_UNAVAILABLE
        case UnsupportedType():
            return HTTPStatus.UNSUPPORTED_MEDIA_TYPE
        case InvalidArguments() | KeyConflict() | CallFailed(kind="schema" | "malformed" | "key"):
            return HTTPStatus.UNPROCESSABLE_ENTITY
        case _:
            return _STATUSES[exit_codes.code_of(error)]
