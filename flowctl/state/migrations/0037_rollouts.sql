-- New versions of processors that run beside the previous ones.

CREATE TABLE rollout (
    id ${text} NOT NULL PRIMARY KEY,
    network ${text} NOT NULL REFERENCES network (name) ON DELETE CASCADE ON UPDATE CASCADE,
    state ${text} NOT NULL,
    reason ${text} NOT NULL,
    share ${real} NOT NULL,
    within ${real} NOT NULL,
    version BIGINT NOT NULL,
    previous ${text} NOT NULL,
    who ${text} NOT NULL,
    started_at BIGINT NOT NULL,
    serving_at BIGINT,
    ended_at BIGINT,
    evidence ${text} NOT NULL
);
CREATE UNIQUE INDEX rollout_active ON rollout (network) WHERE ended_at IS NULL;

-- The active rollout of a processor, and its specification before that.
ALTER TABLE processor ADD COLUMN rollout ${text} NOT NULL DEFAULT '';
ALTER TABLE processor ADD COLUMN stable ${text};

-- The rollout whose canary a worker has loaded, or cannot run.
ALTER TABLE worker ADD COLUMN canary ${text} NOT NULL DEFAULT '';
ALTER TABLE worker ADD COLUMN canary_error ${text} NOT NULL DEFAULT '';
