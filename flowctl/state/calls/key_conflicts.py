"""Turns the sends with keys that cannot run into failed calls (`model/calls/refused_sends.py`).

The sends of a function are checked in the commit of its call. A call that runs again repeats its
own earlier sends, whatever their arguments are: they may contain the time of the attempt.
"""

from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

from flowctl.model.calls import refused_sends
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.keyed_inputs import KeyUse, fingerprints_of
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.calls.list_values import ListValues
from flowctl.state.calls.reused_keys import ReusedKeys
from flowctl.state.calls.settlements import Settlements
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database
from flowctl.state.db.traffic_tables import HAS_EXPECTED_FAILURE, IS_UNRUN

_RECORD = f"""SELECT id, run_id, parent, status, {IS_UNRUN}, {HAS_EXPECTED_FAILURE}
FROM "call" WHERE id = {{0}}"""
_WITHOUT_RESULT = (CallStatus.FAILED, CallStatus.CANCELLED)


class _Record(NamedTuple):
    """The columns of `_RECORD`."""

    id: CallId
    run_id: str
    parent: str
    status: str
    is_unrun: bool
    is_expected: bool


def refuse_sends(database: Database, sender: Finished) -> None:
    """Record the inputs of the sends with keys; replace those that cannot run by dead letters."""
    inputs = fingerprints_of(sent.message for sent in sender.sent_messages)
    if not inputs:
        return

    keys = ReusedKeys(database)
    network = sender.call.network
    records = [_Record(*row) for row in look_up(database, _RECORD, [(id_,) for id_ in inputs])]
    keys.forget_inputs(network, [record.id for record in records if record.is_unrun])
    first = keys.claim(network, inputs, max(sent.delay for sent in sender.outgoing))

    reasons = {
        record.id: refused_sends.WITHOUT_RESULT
        for record in records
        if record.run_id != sender.call.run_id and _lacks_result(database, record)
    }
    own = {record.id for record in records if record.parent == sender.call.id}
    for id_ in first.keys() - own:
        if not first[id_].matches(inputs[id_]):
            reasons[id_] = refused_sends.OTHER_ARGUMENTS

    if reasons:
        _replace_by_letters(database, sender, reasons, keys.first_ids(network, list(reasons)))


def refuse_replacements(
    database: Database, sender: Finished, uses: Mapping[CallId, KeyUse]
) -> None:
    """Record the values of lists; replace the new ones by dead letters if a list is not admitted.

    `uses` are the sends with keys, by the IDs of their first calls.
    """
    values = ListValues(database)
    network = sender.call.network
    listed = values.keys_of_lists(network, [use for use in uses.values() if use.position is None])

    lists = defaultdict[CallId, list[CallId]](list)
    for id_, use in uses.items():
        if use.position is not None or use.single_id in listed:
            lists[use.single_id].append(id_)

    for _, ids in sorted(lists.items()):  # the order of the locks
        if replacement := values.admit(network, uses[ids[0]], ids):
            reasons = dict.fromkeys(replacement.new, refused_sends.REPLACES_VALUE)
            _replace_by_letters(database, sender, reasons, {id_: id_ for id_ in reasons})


def _lacks_result(database: Database, record: _Record) -> bool:
    """Return whether the work of a key is not done, and no call is going to do it."""
    if record.status not in _WITHOUT_RESULT or record.is_unrun or record.is_expected:
        return False
    repairs = Settlements(database).live_repairs(record.run_id)
    return not any(row.call_id == record.id for row in repairs)


def _replace_by_letters(
    database: Database,
    sender: Finished,
    reasons: Mapping[CallId, str],
    first_ids: Mapping[CallId, CallId],
) -> None:
    """Refuse sends; a retry of each uses the key that has its ID in `first_ids`."""
    now = database.clock.now()
    refused = [
        refused_sends.refused_send(sent, first_ids[id_], reasons[id_], sender.call.worker, now)
        for sent in sender.outgoing
        if (id_ := sent.message.id) in reasons
    ]
    records, letters, events = zip(*refused, strict=True)

    sender.sent = (*(call for call in sender.sent if call.id not in reasons), *records)
    others = (sent for sent in sender.outgoing if sent.message.id not in reasons)
    sender.outgoing = (*others, *letters)
    sender.events += events
