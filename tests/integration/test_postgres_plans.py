"""Statements of a commit stay linear during a burst, when Postgres has no statistics yet."""

import re
from contextlib import closing

from msgspec.structs import replace

from flowctl.state.calls.call_rows import FIRST, write_calls
from flowctl.state.calls.sent_calls import count_sent_earlier
from flowctl.state.db.drivers import Mode
from flowctl.state.store import open_store
from tests.support import stores

SHOW_PLANS = """LOAD 'auto_explain'; SET LOCAL auto_explain.log_level = notice;
SET LOCAL auto_explain.log_analyze = on; SET LOCAL auto_explain.log_min_duration = 0"""


def test_redelivered_calls_are_not_compared_with_each_recorded_step(postgres_migrated_url):
    steps = [stores.call(f"step{number}", parent=f"call{number}") for number in range(10_000)]
    senders = [step.parent for step in steps[:300]]
    outcomes = [replace(stores.finished_commit(sender), may_have_sent=True) for sender in senders]

    with closing(open_store(postgres_migrated_url)) as store:
        database = store._database

        def plan_of_count():
            write_calls(database, steps, FIRST)
            database.execute(SHOW_PLANS)
            assert count_sent_earlier(database, outcomes) == dict.fromkeys(senders, 1)
            return database.cursor().connection.notices[-1]

        plan = database.run(plan_of_count, Mode.WRITE)

    assert "Scan" in plan
    assert sum(map(int, re.findall(r"Rows Removed by [\w ]+: (\d+)", plan))) <= len(steps)
