"""Decisions about approvals: with a token, or on the page of a link.

Only POST decides; mail scanners open links.
"""

import asyncio
from html import escape
from urllib.parse import parse_qs

import msgspec
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response

from flowctl.api.access import Limits, body_of, call_id_of, check, token_of
from flowctl.api.problems import status_of
from flowctl.base import decoding
from flowctl.client.session import ClientSession
from flowctl.errors import FlowError, InvalidInput, NotFound, Refused
from flowctl.model.calls.approvals import MAX_COMMENT, Approval, Verdict
from flowctl.model.cluster.access import Right
from flowctl.output.render.calls.approvals import value_text
lazy from flowctl.services.calls import approvals

_VERDICTS = {"approve": Verdict.APPROVED, "reject": Verdict.REJECTED}
_FORM_LIMITS = Limits(body=64_000)
_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; style-src 'unsafe-inline'; form-action 'self';"
    " frame-ancestors 'none'; base-uri 'none'",
    "Cache-Control": "no-store",
    "X-Robots-Tag": "noindex",
}
_PAGE = """<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width, \
initial-scale=1">
<title>{title}</title>
<style>
:root {{ color-scheme: light dark }}
body {{ font: 1rem/1.5 system-ui, sans-serif; max-width: 38rem; \
margin: 3rem auto; padding: 0 1rem }}
pre {{ background: #8882; padding: 1rem; border-radius: .4rem; \
white-space: pre-wrap; overflow-wrap: anywhere }}
label, input, textarea {{ display: block; width: 100%; box-sizing: border-box; font: inherit }}
label {{ margin: 1rem 0 }} input, textarea {{ padding: .4rem }}
button {{ font: inherit; color: white; border: 0; border-radius: .4rem; \
padding: .6rem 1.6rem; margin-right: .6rem }}
[value=approve] {{ background: #1a7f37 }} [value=reject] {{ background: #cf222e }}
</style>
<h1>{title}</h1>
{content}
</html>"""
# The first button is the one that Enter in a field presses: Enter must not decide.
_FORM = """<p>{waits}</p>
<pre>{value}</pre>
<form method="post"><button disabled hidden></button>
<label>Your name <input name="name" required maxlength="{name}" autocomplete="name"></label>
<label>Comment <textarea name="comment" rows="2" maxlength="{comment}"></textarea></label>
<button name="verdict" value="approve">Approve</button>\
<button name="verdict" value="reject">Reject</button>
</form>"""


class _Body(msgspec.Struct, forbid_unknown_fields=True):
    comment: str = ""


async def comment_of(request: Request) -> str:
    """Return the comment in the optional body of a decision."""
    try:
        return decoding.decode(await body_of(request, _FORM_LIMITS) or b"{}", _Body).comment
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise InvalidInput(f"invalid body: {error}", remedy='send {"comment": "..."}') from None


class ApprovalHandlers:
    """Handlers that decide."""

    def __init__(self, session: ClientSession) -> None:
        self._session = session

    async def decide(self, request: Request) -> Response:
        """Approve or reject a call, by the last part of the address."""
        token = await asyncio.to_thread(token_of, self._session, request)
        # Only the role is checked here, for any network of the token; `limit_to` hides the others.
        # First: the refusals of `decide` name the socket, and who has decided with which comment.
        check(token, Right.APPROVE, next(iter(token.networks), ""))
        call_id = call_id_of(request)
        verdict = _VERDICTS[request.url.path.rpartition("/")[2]]
        comment = await comment_of(request)
        control = self._session.control.limit_to(token).for_user("api")
        await asyncio.to_thread(approvals.decide, control, call_id, verdict, comment)
        return Response(status_code=204)

    async def link(self, request: Request) -> Response:
        """Show the page of a link, or decide by its form."""
        control = self._session.control
        token = request.path_params["token"]

        try:
            if request.method != "POST":
                approval = await asyncio.to_thread(approvals.find_by_link, control, token)
                return _page(
                    f"Approval: {approval.socket}", await asyncio.to_thread(self._form, approval)
                )

            form = parse_qs((await body_of(request, _FORM_LIMITS)).decode(errors="replace"))
            choice, name, comment = (
                form.get(key, [""])[0] for key in ("verdict", "name", "comment")
            )
            if choice not in _VERDICTS:
                raise InvalidInput("choose Approve or Reject")

            verdict = _VERDICTS[choice]
            await asyncio.to_thread(
                approvals.decide_by_link, control, token, verdict, name, comment
            )
        except NotFound, Refused:
            return _page(
                "Link not valid", "<p>It was used, has expired, or is incomplete.</p>", 410
            )
        except InvalidInput as error:
            return _page("Nothing was decided", f"<p>Go back: {escape(error.message)}.</p>", 400)
        except FlowError as error:
            return _page("Not available", "<p>Open the link again later.</p>", status_of(error))

        return _page(verdict.capitalize(), "<p>Your decision is recorded.</p>")

    def _form(self, approval: Approval) -> str:
        value = escape(value_text(approvals.whole_value(self._session.control, approval)))
        waits = f"Waiting since {approval.since:%Y-%m-%d %H:%M %Z}."
        if approval.expires_at:
            waits += f" Expires {approval.expires_at:%Y-%m-%d %H:%M %Z}."
        return _FORM.format(waits=waits, value=value, name=approvals.MAX_NAME, comment=MAX_COMMENT)


def _page(title: str, content: str, status: int = 200) -> Response:
    return HTMLResponse(_PAGE.format(title=escape(title), content=content), status, _HEADERS)
