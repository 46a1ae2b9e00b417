-- What Celery's result backend stores beside the records of calls: states, saved groups and the counts of chords.

CREATE TABLE task_entry (
    network ${text} NOT NULL,
    id ${text} NOT NULL,
    state ${text} NOT NULL,
    content_type ${text} NOT NULL,
    body ${text} NOT NULL,
    number BIGINT NOT NULL,
    at BIGINT NOT NULL,
    PRIMARY KEY (network, id)
);
CREATE INDEX task_entry_at ON task_entry (at);
