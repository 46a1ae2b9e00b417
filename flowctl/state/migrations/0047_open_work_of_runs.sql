-- The calls of a run that were sent, and have no record yet. The key is its only index: most rows last for a moment.
CREATE TABLE queued_call (
    run_id ${text} NOT NULL,
    call_id ${text} NOT NULL,
    queue ${text} NOT NULL,
    parent ${text} NOT NULL,
    PRIMARY KEY (run_id, call_id)
)
${sqlite} WITHOUT ROWID
;

-- The finished calls of a run, except the one that has its ID, by the process that recorded them.
CREATE TABLE finished_count (
    run_id ${text} NOT NULL,
    writer BIGINT NOT NULL,
    calls BIGINT NOT NULL,
    PRIMARY KEY (run_id, writer)
)
${sqlite} WITHOUT ROWID
;
INSERT INTO finished_count (run_id, writer, calls)
SELECT run_id, 0, COUNT(*) FROM call WHERE status = 'finished' AND id <> run_id AND plug <> '(result)' GROUP BY run_id;

-- The other calls of a run. Most calls are finished when they get their record, and cost nothing here.
CREATE INDEX call_run_status ON call (run_id, status) WHERE status <> 'finished';
