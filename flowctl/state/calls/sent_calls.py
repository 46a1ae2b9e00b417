"""Records the calls that functions sent as queued, in the commit of their senders.

So they count in their run at once, and a key that is on record is not sent a second time. A call
that is sent as `separate` starts a run. It has no parent, and is no output (`separate_runs.py`).

`sender` is the outcome of the sending call. Its `sent` has the new records, and its `outgoing`
their messages. A send whose ID is taken, as by the same idempotency key, is dropped, or gets a new
ID if the sender `may_repeat`, as a Celery task does. A send that is no exact repeat becomes a
failed call (`key_conflicts.py`). These functions change the sender in place, so that only the
remaining messages are stored and published.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from msgspec import structs

from flowctl.base.text.approval_links import hide_links
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Recipient
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Message
from flowctl.model.ids import CallId, descendant_id
from flowctl.model.states import CallStatus
from flowctl.portable.celery.entries import Entry, sends_id
from flowctl.state.calls.call_rows import FIRST, write_calls
from flowctl.state.db.bulk_sql import look_up, upsert
from flowctl.state.db.database import Database
from flowctl.state.db.deferred_writes import DeferredWrites
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import update
from flowctl.state.db.traffic_tables import CallRow
lazy from flowctl.model.calls import dropped_sends, keyed_inputs
lazy from flowctl.portable.tasks.list_keys import split_item_key
lazy from flowctl.state.calls import key_conflicts, reused_keys, separate_runs
lazy from flowctl.state.calls.list_keys import ListKeys
lazy from flowctl.state.calls.restarted_keys import RestartedKeys

_SENT = """SELECT parent FROM "call"
WHERE parent {among} AND parent <> '' AND plug = '' AND replays = ''"""
_DELAYED = "SELECT message_id FROM timer WHERE message_id = {0}"


def record_sent_calls(database: Database, senders: Sequence[Finished]) -> None:
    """Record the `sent` calls of these outcomes, and remove from them those sent before."""
    first: dict[str, Call] = {}
    for sender in senders:
        if any(sent.message.keyed for sent in sender.outgoing):
            _reuse_keys(database, sender)
            key_conflicts.refuse_sends(database, sender)
        for call in sender.sent:
            first.setdefault(call.id, call)

    # A client's send with a key and a delay has no record, and must not be overtaken.
    keyed = [
        (sent.message.id,) for sender in senders for sent in sender.outgoing if sent.message.keyed
    ]
    for (call_id,) in look_up(database, _DELAYED, keyed):
        first.pop(call_id, None)

    written = write_calls(database, first.values(), FIRST)
    for sender in senders:
        note_sends(database, sender.call.network, sender.further_calls)
        repeats = {
            call.id for call in sender.sent if call.id not in written or first[call.id] is not call
        }

        if not repeats:
            continue
        if sender.may_repeat:
            _send_again(database, sender, repeats)
        else:
            _drop(database, sender, repeats)

    _record_separate_runs(database, senders)


def _record_separate_runs(database: Database, senders: Sequence[Finished]) -> None:
    # No call has sent those of a `QUEUED` sender.
    calls = (sender for sender in senders if sender.call.status is not CallStatus.QUEUED)
    if with_runs := [sender for sender in calls if sender.separate_calls]:
        separate_runs.record(database, with_runs)


def count_sent_earlier(database: Database, outcomes: Sequence[Finished]) -> Mapping[str, int]:
    """Count the calls that these have sent before their outcomes, by sender."""
    senders = [outcome.call.id for outcome in outcomes if outcome.may_have_sent]
    if not senders or isinstance(database, DeferredWrites):  # the `Recorder` has found none before
        return {}

    # Not `look_up`: in its join, Postgres compares all pairs while its statistics are outdated.
    among, keys = database.driver.among(senders)
    rows = database.execute(_SENT.format(among=among), keys).fetchall()
    return Counter(parent for (parent,) in rows)


def add_outputs(database: Database, counts: Mapping[str, int]) -> None:
    """Add to the `outputs` of calls."""
    for call_id, count in counts.items():
        update(database, CallRow, [CallRow.id == call_id], outputs=CallRow.outputs + count)


def _drop(database: Database, sender: Finished, repeats: set[CallId]) -> None:
    """Remove the sent calls whose keys are on record."""
    dropped_outputs = sum(bool(call.parent) for call in sender.sent if call.id in repeats)
    # The others have no key, such as the one notice that several failures send to a gather.
    sends = {call.id for call in sender.sent if call.id in repeats and not call.plug}
    sender.sent = tuple(call for call in sender.sent if call.id not in repeats)
    sender.outgoing = tuple(sent for sent in sender.outgoing if sent.message.id not in repeats)

    if sends and sender.call.status is not CallStatus.QUEUED:  # else no call has sent them
        reason = "a call with the same key exists"
        dropped = dropped_sends.DroppedSends(
            attempt=sender.call.attempt, count=len(sends), reason=reason
        )
        sender.events += (dropped.event(sender.call, database.clock.now()),)

    sender.call = structs.replace(sender.call, outputs=sender.call.outputs - dropped_outputs)
    if sender.record:
        # The row of a call that starts a canvas also counts the first steps.
        add_outputs(database, {sender.call.id: -dropped_outputs})


def _send_again(database: Database, sender: Finished, repeats: set[CallId]) -> None:
    """Give new IDs to the sent calls whose IDs are on record."""
    source = sender.call.id, str(sender.call.started_at), str(sender.call.attempt)
    ids = {old: CallId(descendant_id(old, "again", old, *source)) for old in repeats}
    _replace_ids(sender, ids)
    new = set(ids.values())
    write_calls(database, [call for call in sender.sent if call.id in new], FIRST)
    note_sends(database, sender.call.network, ids.items())


def _reuse_keys(database: Database, sender: Finished) -> None:
    """Give each send with a key the ID of that key's latest call.

    If that call was cancelled before it started, the send gets a new ID. So does a send with
    `restart_failed` whose work has failed.
    """
    _follow_lists(database, sender)

    sent_ids = {call.id for call in sender.sent}
    keyed = {
        sent.message.id: sent.delay
        for sent in sender.outgoing
        if sent.message.keyed and sent.message.id in sent_ids
    }
    if not keyed:
        return

    keys = reused_keys.ReusedKeys(database)
    network = sender.call.network
    ids = keys.present(network, list(keyed))

    cancelled = keys.cancelled_unstarted(Recipient(network), list(ids.values()))
    if free := {first: last for first, last in ids.items() if last in cancelled}:
        ids |= keys.renew(network, free, max(keyed[first] for first in free))

    restarting = {sent.message.id for sent in sender.outgoing if sent.restart_failed is True}
    if latest := {first: last for first, last in ids.items() if first in restarting}:
        ids |= _restart(database, sender, latest, max(keyed[first] for first in latest))

    _replace_ids(sender, {first: last for first, last in ids.items() if first != last})


def _follow_lists(database: Database, sender: Finished) -> None:
    """Give values the IDs under which they were sent before, in a list or alone.

    The new values of a list that may replace an earlier one are refused.
    """
    uses: dict[CallId, keyed_inputs.KeyUse] = {}
    lengths = Counter[tuple[str, str]]()
    for message in (sent.message for sent in sender.outgoing if sent.message.id in sender.keys):
        scope, key = sender.keys[message.id]
        use = keyed_inputs.KeyUse(scope, key, keyed_inputs.fingerprint_of(message))
        if item := split_item_key(key):
            use = use._replace(key=item[0], position=lengths[scope, item[0]], occurrence=item[1])
            lengths[scope, item[0]] += 1
        uses[message.id] = use

    first_ids = ListKeys(database).first_ids(sender.call.network, list(uses.values()))
    _replace_ids(sender, {own: id_ for own, id_ in zip(uses, first_ids, strict=True) if own != id_})
    key_conflicts.refuse_replacements(
        database, sender, dict(zip(first_ids, uses.values(), strict=True))
    )


def _restart(
    database: Database, sender: Finished, latest: Mapping[CallId, CallId], delay: float
) -> dict[CallId, CallId]:
    """Return the new calls of the keys that start again; both are by the first IDs of the keys."""
    restarts = RestartedKeys(database)
    planned = restarts.plan(list(latest.values()))
    if planned.warnings:
        warnings = "".join(f"warning: {warning}\n" for warning in planned.warnings)
        sender.call = structs.replace(sender.call, output=hide_links(sender.call.output) + warnings)
        if sender.record:
            update(database, CallRow, [CallRow.id == sender.call.id], output=sender.call.output)

    successors = planned.successors
    new = {first: successors[last] for first, last in latest.items() if last in successors}
    if not new:
        return {}

    starts = {new[call.id]: call.socket for call in sender.separate_calls if call.id in new}
    _, overtaken = restarts.replace(sender.call.network, planned, starts, delay)
    return {first: id_ for first, id_ in new.items() if latest[first] not in overtaken}


def _replace_ids(sender: Finished, ids: Mapping[CallId, CallId]) -> None:
    if not ids:
        return
    sender.sent = tuple(_with_id(call, ids.get(call.id, call.id)) for call in sender.sent)
    sender.outgoing = tuple(
        structs.replace(sent, message=_with_id(sent.message, ids[sent.message.id]))
        if sent.message.id in ids
        else sent
        for sent in sender.outgoing
    )


def _with_id[Sent: (Call, Message)](sent: Sent, call_id: CallId) -> Sent:
    """Return a record or a message with another ID, which a run that it starts gets too."""
    run_id = sent.run_id if sent.parent else call_id
    return structs.replace(sent, id=call_id, run_id=run_id)


def note_sends(database: Database, network: str, calls: Collection[tuple[str, str]]) -> set[str]:
    """Store the calls of Celery tasks, given as (`own_call_id`, call); return the new entries."""
    if not calls:
        return set()
    now = micros(database.clock.now())
    rows = [(network, *Entry(f"{sends_id(task_id)}/{id_}"), now) for task_id, id_ in sorted(calls)]
    columns = "network", *Entry._fields, "at"
    return upsert(database, "task_entry", columns, rows, "ON CONFLICT DO NOTHING")
