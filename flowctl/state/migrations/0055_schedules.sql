-- All schedules, with the position of the scheduler in each. The leader copies the declared ones here; their `key` is empty.
CREATE TABLE schedule (
    id ${text} NOT NULL PRIMARY KEY,
    socket ${text} NOT NULL,
    key ${text} NOT NULL,
    cron ${text} NOT NULL,
    every ${real} NOT NULL,
    once_at ${text} NOT NULL,
    timezone ${text} NOT NULL,
    catchup ${text} NOT NULL CHECK (catchup IN ('skip', 'once', 'all')),
    overlap ${text} NOT NULL CHECK (overlap IN ('allow', 'skip', 'queue-one')),
    paused ${flag} NOT NULL,
    payload ${text} NOT NULL,
    tags ${text} NOT NULL,
    timed_at BIGINT NOT NULL,
    handled_until BIGINT NOT NULL,
    check_at BIGINT,
    is_held ${flag} NOT NULL,
    -- Senders write rows, and one row that the scheduler cannot read would stop all schedules.
    CHECK (every BETWEEN 0 AND 1e300),
    CHECK (timed_at BETWEEN -60000000000000000 AND 253402300799999999 AND handled_until BETWEEN -60000000000000000 AND 253402300799999999),
    CHECK (check_at BETWEEN -60000000000000000 AND 253402300799999999)
);
CREATE UNIQUE INDEX schedule_key ON schedule (socket, key);
CREATE INDEX schedule_due ON schedule (check_at) WHERE check_at IS NOT NULL;
CREATE INDEX schedule_declared ON schedule (socket) WHERE key = '';
CREATE INDEX schedule_held ON schedule (socket) WHERE is_held;

-- Set for the due times of a run-time schedule, which are deleted with it.
ALTER TABLE fire ADD COLUMN schedule_id ${text};
CREATE INDEX fire_schedule ON fire (schedule_id) WHERE schedule_id IS NOT NULL;
CREATE INDEX fire_declared ON fire (socket, due_at) WHERE schedule_id IS NULL;
