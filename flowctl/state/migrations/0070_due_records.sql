-- The outcome of each due time. It is empty until the scheduler has derived it from the calls of the run,
-- also for the due times of earlier releases.
ALTER TABLE fire ADD COLUMN outcome ${text} NOT NULL DEFAULT '';
ALTER TABLE fire ADD COLUMN reason ${text} NOT NULL DEFAULT '';
ALTER TABLE fire ADD COLUMN period ${text} NOT NULL DEFAULT '';
ALTER TABLE fire ADD COLUMN backfill_id ${text} NOT NULL DEFAULT '';
ALTER TABLE fire ADD COLUMN ended_at BIGINT;
ALTER TABLE fire ADD COLUMN version BIGINT NOT NULL DEFAULT 0;
ALTER TABLE fire ADD COLUMN result ${blob};
ALTER TABLE fire ADD COLUMN result_type ${text} NOT NULL DEFAULT '';
ALTER TABLE fire ADD COLUMN steps ${text} NOT NULL DEFAULT '[]';
ALTER TABLE fire ADD COLUMN upstream ${text} NOT NULL DEFAULT '[]';
-- The digests of the tags by which a deletion finds the result or the reason after the calls have expired.
ALTER TABLE fire ADD COLUMN tag_digests ${text} NOT NULL DEFAULT '';
-- Until then, a skipped due time raises an alert.
ALTER TABLE fire ADD COLUMN alert_until BIGINT;
-- Earlier due times were deleted. Earlier releases kept 1,000 of a socket, and 100 of a run-time schedule.
ALTER TABLE fire ADD COLUMN follows_gap ${flag} NOT NULL DEFAULT FALSE;
UPDATE fire SET follows_gap = TRUE WHERE (socket, due_at) IN (
    SELECT socket, MIN(due_at) FROM fire WHERE call_id <> '' GROUP BY socket
    HAVING COUNT(*) >= CASE WHEN MAX(schedule_id) IS NULL THEN 1000 ELSE 100 END
);
CREATE INDEX fire_gap ON fire (socket, due_at) WHERE follows_gap;
CREATE INDEX fire_alert ON fire (alert_until) WHERE alert_until IS NOT NULL;
CREATE INDEX fire_backfill ON fire (backfill_id) WHERE outcome = '' AND backfill_id <> '';
CREATE INDEX fire_running ON fire (call_id) WHERE outcome = '' AND call_id <> '';
CREATE INDEX fire_blocked ON fire (socket, due_at) WHERE outcome = 'blocked';

-- The due times of the runs that a later run has replaced in `fire`.
CREATE TABLE former_run (
    call_id ${text} NOT NULL PRIMARY KEY,
    socket ${text} NOT NULL,
    due_at BIGINT NOT NULL,
    period ${text} NOT NULL
);

ALTER TABLE schedule ADD COLUMN period ${text} NOT NULL DEFAULT '';
ALTER TABLE schedule ADD COLUMN after_tasks ${text} NOT NULL DEFAULT '';
ALTER TABLE schedule ADD COLUMN ready_by ${text} NOT NULL DEFAULT '';

-- Requests to run past due times, until all of these have ended.
CREATE TABLE backfill (
    id ${text} NOT NULL PRIMARY KEY,
    socket ${text} NOT NULL,
    period ${text} NOT NULL,
    times ${text} NOT NULL,
    total BIGINT NOT NULL,
    released BIGINT NOT NULL,
    at_once BIGINT NOT NULL,
    paused ${flag} NOT NULL,
    again ${flag} NOT NULL,
    from_step ${text} NOT NULL,
    requested_at BIGINT NOT NULL,
    resumed_at BIGINT NOT NULL
);
