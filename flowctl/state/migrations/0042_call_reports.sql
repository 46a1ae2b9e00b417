-- What shows whether the calls of a worker move.
ALTER TABLE worker ADD COLUMN call_report ${text};

-- The longest call of a socket; short calls are left out, so that they cost nothing.
CREATE INDEX call_long ON call (network, socket, duration) WHERE duration > 10 AND status = 'finished';

-- The latest failures, however long their calls took.
CREATE INDEX call_failed ON call (finished_at) WHERE status = 'failed';
