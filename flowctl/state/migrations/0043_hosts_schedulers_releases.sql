-- The release of a worker process. It is valid while `release_expires_at` equals `expires_at`: a worker of
-- 0.5.0 that has the name and the process ID of its predecessor renews only the latter.
ALTER TABLE worker_report ADD COLUMN release ${text} NOT NULL DEFAULT '';
ALTER TABLE worker_report ADD COLUMN release_expires_at BIGINT NOT NULL DEFAULT 0;

-- The scheduler processes, also those that do not lead.
CREATE TABLE scheduler (
    holder ${text} NOT NULL PRIMARY KEY,
    name ${text} NOT NULL,
    hostname ${text} NOT NULL,
    pid BIGINT NOT NULL,
    release ${text} NOT NULL,
    heartbeat_at BIGINT NOT NULL,
    expires_at BIGINT NOT NULL
);

-- The hosts of `flowctl host`.
CREATE TABLE host (
    name ${text} NOT NULL PRIMARY KEY,
    address ${text} NOT NULL,
    path ${text} NOT NULL,
    python ${text} NOT NULL,
    agent ${text} NOT NULL,
    roles ${text} NOT NULL,
    failure ${text} NOT NULL
);

-- The process of a worker that its agent is to replace after the running calls.
ALTER TABLE worker ADD COLUMN superseded BIGINT NOT NULL DEFAULT 0;

-- Whether the work of a drained agent is to move to other agents.
ALTER TABLE agent ADD COLUMN moves_work ${flag} NOT NULL DEFAULT FALSE;
