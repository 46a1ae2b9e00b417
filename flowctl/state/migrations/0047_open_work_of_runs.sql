-- The calls of a run that were sent, and have no record yet. The key is its only index: most rows last for a moment.
CREATE TABLE queued_call (
    run_id ${text} NOT NULL,
    call_id ${text} NOT NULL,
    queue ${text} NOT NULL,
    parent ${text} NOT NULL,
    cleans_up ${flag} NOT NULL,
    PRIMARY KEY (run_id, call_id)
)
${sqlite} WITHOUT ROWID
;

-- The finished calls of a run, except the one that has its ID, by the process that recorded them, and the last of them.
CREATE TABLE finished_count (
    run_id ${text} NOT NULL,
    writer BIGINT NOT NULL,
    calls BIGINT NOT NULL,
    last_call ${text} NOT NULL,
    PRIMARY KEY (run_id, writer)
)
${sqlite} WITHOUT ROWID
;

-- The branches of the lists of a run, by the socket with which they begin and the process that counted them.
CREATE TABLE part_count (
    run_id ${text} NOT NULL,
    socket ${text} NOT NULL,
    writer BIGINT NOT NULL,
    done BIGINT NOT NULL,
    total BIGINT NOT NULL,
    failed BIGINT NOT NULL,
    PRIMARY KEY (run_id, socket, writer)
)
${sqlite} WITHOUT ROWID
;

-- The person for whom the program of the account `who` has decided.
ALTER TABLE decision ADD COLUMN person ${text} NOT NULL DEFAULT '';

-- The queues that earlier releases have used, whose workers write neither table. `served_until` is in the year 3000 while they may run.
CREATE TABLE previous_queue (
    queue ${text} NOT NULL PRIMARY KEY,
    served_until BIGINT NOT NULL,
    drained_at BIGINT NOT NULL
);
INSERT INTO previous_queue (queue, served_until, drained_at)
SELECT queue, 32503680000000000, 0 FROM (SELECT queue FROM socket UNION SELECT queue FROM plug) AS used;

-- The sockets that only the canary of a rollout has.
ALTER TABLE rollout ADD COLUMN new_sockets ${text} NOT NULL DEFAULT '[]';

-- The calls of a run that have not finished. Most calls are finished when they get their record, and cost nothing here.
CREATE INDEX IF NOT EXISTS call_run_status ON call (run_id, status) WHERE status <> 'finished';

-- The failures that may have no dead letter, for an alert.
CREATE INDEX IF NOT EXISTS call_silent ON call (finished_at) WHERE status = 'failed' AND (substr(error, 1, 7) = 'record:' OR substr(error, 1, 11) = 'incomplete:' OR substr(error, 1, 9) = 'TooLarge:' OR substr(error, 1, 8) = 'segment:' OR substr(error, 1, 8) = 'removed:' OR substr(error, 1, 7) = 'purged:' OR substr(error, length(error) - 7) = ' (final)');
