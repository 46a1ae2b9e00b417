"""Lists the calls that wait for a decision, and decides about them.

The message of such a call waits among the held calls in the database. A decision is stored beside
the message, which stays held until the scheduler or a worker has seen the decision. A person
without an account can decide one call through a link with a secret token.
"""

import hmac
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime

from msgspec import structs

from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.base.text.formatting import one_line, printable
from flowctl.errors import (
    Conflict,
    Denied,
    InvalidInput,
    Malformed,
    Misconfigured,
    NotFound,
    Refused,
)
from flowctl.model.addresses import split_queue
from flowctl.model.calls.approvals import (
    LINK_HEADER,
    LINK_TOKEN,
    MAX_COMMENT,
    Approval,
    Decision,
    Verdict,
    link_digest,
)
from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason
from flowctl.model.calls.tags import Selector
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Right, Role, Token
from flowctl.model.cluster.journal import Author
from flowctl.model.cuts import Bounded, bounded
from flowctl.model.ids import CallId, is_id
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
from flowctl.services.networks.renamed_queues import present_sockets
from flowctl.services.object_names import scope
lazy from flowctl.services import change_log
lazy from flowctl.services.calls import calls
lazy from flowctl.services.queues import stored_calls
lazy from flowctl.services.records import tags as run_tags
lazy from flowctl.services.values.payloads import with_stored_json

MAX_NAME = 80
"""Characters of the name that the user of a link, or a program, gives."""
_AT_ONCE = 500
"""IDs in one query."""
_UNDECIDED = HeldQuery(reason=HoldReason.APPROVAL, is_undecided=True)


def pending(
    control: Control, network: str = "", name: str = "", limit: int = 1000, offset: int = 0
) -> list[Approval]:
    """Return the calls that wait for a decision, oldest first.

    `name` is that of a processor or socket.
    """
    queries = _queries(control, network, name)
    if len(queries) == 1:
        held = stored_calls.held_calls(control, queries[0], limit=limit, offset=offset)
        return _approvals(control, held)

    held = [
        call
        for query in queries
        for call in stored_calls.held_calls(control, query, limit=limit + offset)
    ]
    return _approvals(control, sorted(held, key=lambda call: call.since)[offset:][:limit])


def count_pending(control: Control, network: str = "", name: str = "") -> int:
    """Return the number of all calls that `pending` selects."""
    queries = _queries(control, network, name)
    return sum(row.count for query in queries for row in stored_calls.count_held(control, query))


def _queries(control: Control, network: str, name: str) -> list[HeldQuery]:
    query = structs.replace(_UNDECIDED, network=scope(control, network))
    if not name:
        return [query]
    return [
        structs.replace(query, socket=socket.queue)
        for socket in control.store.flows.sockets(query.network)
        if name in (socket.processor, socket.name)
    ]


def with_tags(control: Control, approvals: Sequence[Approval]) -> list[Approval]:
    """Return approvals with the tags of their runs."""
    by_run = run_tags.of_runs(control, {approval.run_id for approval in approvals})
    return [
        structs.replace(approval, tags=tuple(by_run.get(approval.run_id, ())))
        for approval in approvals
    ]


def refusals(control: Control, approvals: Sequence[Approval]) -> dict[str, str]:
    """Return why the user cannot decide, for those networks of these approvals where it is so."""
    reasons = {}
    for network in sorted({approval.network for approval in approvals}):
        try:
            control.may_write(Right.APPROVE, network)
        except Denied as error:
            reasons[network] = error.message
    return reasons


def pending_at(
    control: Control, socket: Socket, *, tags: Selector, run_id: str, limit: int
) -> Bounded[Approval]:
    """Return the oldest calls that wait at one approval: of all runs, or of some."""
    if limit < 1:
        raise InvalidInput(f"invalid limit {limit}: expected 1 or more")
    undecided = control.store.traffic.approvals.undecided
    ids, cuts = bounded(lambda count: undecided(socket.queue, tags, run_id, count), limit, "oldest")
    held = []
    for start in range(0, len(ids), _AT_ONCE):
        query = structs.replace(_UNDECIDED, ids=ids[start : start + _AT_ONCE])
        held += stored_calls.held_calls(control, query, limit=_AT_ONCE)
    return Bounded(_approvals(control, held), cuts)


def _undecided(control: Control, query: HeldQuery, limit: int) -> list[HeldCall]:
    """Return the held calls of a query that have no decision yet."""
    return stored_calls.held_calls(control, structs.replace(query, is_undecided=True), limit=limit)


def _approvals(control: Control, held: Sequence[HeldCall]) -> list[Approval]:
    """Return held calls as approvals, which expire at their timeout or at an earlier deadline."""
    deadlines = control.store.traffic.deadlines.of_messages(call.message for call in held)
    return [_approval(call, deadlines.get(call.message.id)) for call in held]


def _approval(call: HeldCall, deadline: datetime | None = None) -> Approval:
    message = call.message
    network, socket = split_queue(call.socket)
    return Approval(
        id=message.id,
        network=network,
        socket=socket,
        run_id=message.run_id,
        since=call.since,
        expires_at=min(filter(None, (call.due_at, deadline)), default=None),
        value=Value(hide_links_in_body(message.body), message.content_type)
        if message.content_type
        else None,
    )


def find(control: Control, name: str) -> Approval:
    """Return the waiting call with this ID or ID prefix, or the only one of the run with it.

    Raises:
        NotFound: there is no such call.
        Refused: it does not wait for a decision.
    """
    call_id = name if is_id(name) else _whole_id(control, name)
    for query in (HeldQuery(ids=[call_id]), HeldQuery(run_id=call_id)):
        undecided = _undecided(control, structs.replace(query, reason=HoldReason.APPROVAL), 20)
        if len(undecided) > 1:
            named = ", ".join(
                f"{call.message.id[:12]} ({_approval(call).socket})" for call in undecided
            )
            raise Refused(f"several approvals wait in run {name}", remedy=f"name one of {named}")
        if undecided:
            return _approvals(control, undecided)[0]
    raise _not_waiting(control, call_id)


def _whole_id(control: Control, prefix: str) -> str:
    try:
        return calls.find(control, prefix).id
    except NotFound:
        # Its record has the former name of a renamed network, which a limited account cannot read.
        ids = control.store.traffic.approvals.ids_with(prefix)
        query = HeldQuery(ids=ids, reason=HoldReason.APPROVAL)
        if len(ids) != 1 or not _undecided(control, query, 1):
            raise
        return ids[0]


def _not_waiting(control: Control, call_id: str) -> Refused:
    call = calls.find(control, call_id)
    decision = control.store.traffic.approvals.decisions([call_id]).get(call.id)
    if decision is None:
        state = f"it is {call.status}"
    else:
        state = "it has expired" if decision.verdict is Verdict.EXPIRED else decision.sentence
    return Refused(
        f"call {call_id[:12]} of {call.socket} waits for no decision: {state}",
        remedy="list those that do: flowctl ls approvals",
    )


def decide(control: Control, name: str, verdict: Verdict, comment: str = "") -> Approval:
    """Approve or reject a call, which `find` looks up; the history gets an entry.

    Raises:
        Denied: the user lacks the right `approve`.
        Refused: it has a decision, or its time has passed.
    """
    control.refuse_readonly()
    approval = find(control, name)
    control.may_write(Right.APPROVE, approval.network)
    _record(control, approval, verdict, comment)
    return approval


def decide_exactly(control: Control, call_id: str, verdict: Verdict, comment: str = "") -> Approval:
    """Do the same for a whole ID; that of a first call does not stand for the rest of its run."""
    control.refuse_readonly()
    query = HeldQuery(ids=[call_id], reason=HoldReason.APPROVAL)
    if not (undecided := _undecided(control, query, 1)):
        raise _not_waiting(control, call_id)
    (approval,) = _approvals(control, undecided)
    decide_for(control, approval, verdict, None, comment)
    return approval


def find_at(control: Control, socket: Socket, call_id: str) -> Approval:
    """Return the call with this whole ID that waits at one approval.

    The ID of a run is not accepted: a repeated request would decide about its next call.

    Raises:
        NotFound: this approval has no such call.
        Refused: the call has a decision, or has ended.
    """
    if is_id(call_id):
        query = HeldQuery(socket=socket.queue, ids=[call_id], reason=HoldReason.APPROVAL)
        if undecided := _undecided(control, query, 1):
            return _approvals(control, undecided)[0]
        recorded = control.store.traffic.calls.find([CallId(call_id)])
        if (socket.network, socket.name) in present_sockets(control, recorded).values():
            raise _not_waiting(control, call_id)
    raise NotFound(
        "approval",
        call_id,
        message=f"no call {call_id!r} waits at {socket.name}, so nothing was decided",
        remedy="pass the whole `id` of a value that `pending()` returns",
    )


def decide_for(
    control: Control, approval: Approval, verdict: Verdict, person: str | None, comment: str
) -> None:
    """Decide with the rights of the account, for a person whom its program names.

    Raises:
        Denied: the account lacks the right `approve`.
    """
    control.refuse_readonly()
    control.may_write(Right.APPROVE, approval.network)
    name = printable(" ".join((person or "").split()))
    if person is not None and not 0 < len(name) <= MAX_NAME:
        raise InvalidInput(f"`by` must be a name of 1 to {MAX_NAME} characters")
    _record(control, approval, verdict, comment, name)


def _record(
    control: Control, approval: Approval, verdict: Verdict, comment: str, person: str = ""
) -> None:
    """Store a decision and its entry in the history, in one transaction."""
    if len(comment) > MAX_COMMENT:
        raise InvalidInput(f"the comment has more than {MAX_COMMENT:,} characters")
    comment = printable(" ".join(comment.split()))
    now = control.clock.now()
    if approval.expires_at and approval.expires_at <= now:
        raise Refused(f"call {approval.id[:12]} of {approval.socket} has expired")
    decision = Decision(
        call_id=approval.id,
        verdict=verdict,
        who=control.who,
        comment=comment,
        at=now,
        person=person,
    )
    verb = "approve" if verdict is Verdict.APPROVED else "reject"

    def work() -> None:
        control.store.traffic.approvals.decide(decision)
        change_log.note(
            control.with_comment(comment),
            verb,
            f"flowctl {verb} {approval.id}",
            (f"call/{approval.id}",),
            f"call of {approval.socket} {verdict}" + (f" for {person}" if person else ""),
            network=approval.network,
        )

    try:
        control.store.journal.run_locked(work)
    except Conflict:
        raise _not_waiting(control, approval.id) from None


def find_by_link(control: Control, token: str) -> Approval:
    """Return the call that a link decides about.

    Raises:
        NotFound: the link is wrong, was used, or has expired.
    """
    if parts := LINK_TOKEN.fullmatch(token):
        query = HeldQuery(ids=[parts[1]], reason=HoldReason.APPROVAL)
        for call in _undecided(control, query, 1):
            is_open = call.due_at is None or call.due_at > control.clock.now()
            digest = call.message.extra.get(LINK_HEADER, "")
            if is_open and hmac.compare_digest(digest, link_digest(token)):
                return _approvals(control, [call])[0]
    raise NotFound("link", "", message="this link was used, has expired, or is incomplete")


def whole_value(control: Control, approval: Approval) -> Value | None:
    """Return the value of an approval with the content of its stored texts, lists and objects."""
    if approval.value is None:
        return None
    with suppress(NotFound, Malformed, Misconfigured):  # its references still describe it
        value = with_stored_json(control, approval.value)
        return Value(hide_links_in_body(value.body), value.content_type)
    return approval.value


def decide_by_link(control: Control, token: str, verdict: Verdict, name: str, comment: str) -> None:
    """Decide for whoever has a link; the history has the `name` that they gave.

    Raises:
        NotFound: see `find_by_link`.
    """
    control.refuse_readonly()
    if not (name := printable(one_line(name.strip(), MAX_NAME))):
        raise InvalidInput("enter your name")
    approval = find_by_link(control, token)
    author = Author(who=f"{name} (link)", interface="link")
    # As with a token, the author is not the account of the server.
    rights = Token(
        name=author.who,
        role=Role.OPERATOR,
        networks=(),
        created_by="",
        created_at=approval.since,
        expires_at=approval.expires_at,
    )
    _record(replace(control, author=author, token=rights), approval, verdict, comment)
