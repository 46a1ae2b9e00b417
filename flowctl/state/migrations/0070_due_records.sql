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
CREATE INDEX fire_running ON fire (call_id) WHERE outcome = '' AND call_id <> '';
CREATE INDEX fire_blocked ON fire (socket, due_at) WHERE outcome = 'blocked';

ALTER TABLE schedule ADD COLUMN period ${text} NOT NULL DEFAULT '';
ALTER TABLE schedule ADD COLUMN after_tasks ${text} NOT NULL DEFAULT '';
ALTER TABLE schedule ADD COLUMN ready_by ${text} NOT NULL DEFAULT '';

-- Requests to run past due times, until all of these have ended.
CREATE TABLE backfill (
    id ${text} NOT NULL PRIMARY KEY,
    socket ${text} NOT NULL,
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
