-- Decisions about the calls that approvals hold.

CREATE TABLE decision (
    call_id ${text} PRIMARY KEY,
    verdict ${text} NOT NULL,
    who ${text} NOT NULL,
    comment ${text} NOT NULL,
    at BIGINT NOT NULL,
    is_released BIGINT NOT NULL
);
CREATE INDEX decision_new ON decision (call_id) WHERE is_released = 0;
