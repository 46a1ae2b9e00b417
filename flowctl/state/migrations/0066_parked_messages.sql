-- Messages that no worker receives: dead letters, the trash, and those without a consumer.

CREATE TABLE parked_message (
    message_id ${text} NOT NULL,
    queue ${text} NOT NULL,
    digest ${text} NOT NULL,
    place BIGINT NOT NULL,
    run_id ${text} NOT NULL,
    message ${text} NOT NULL,
    PRIMARY KEY (message_id, queue, digest)
);
CREATE INDEX parked_message_queue ON parked_message (queue, place, message_id);
CREATE INDEX parked_message_run ON parked_message (run_id);
