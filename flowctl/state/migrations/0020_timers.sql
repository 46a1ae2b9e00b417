-- Messages that wait for a delay or for the next attempt of their call.

CREATE TABLE timer (
    message_id ${text} NOT NULL,
    attempt BIGINT NOT NULL,
    queue ${text} NOT NULL,
    due_at BIGINT NOT NULL,
    place BIGINT NOT NULL,
    in_trash BIGINT NOT NULL,
    run_id ${text} NOT NULL,
    canvas ${text} NOT NULL,
    message ${text} NOT NULL,
    PRIMARY KEY (message_id, attempt, queue)
);
CREATE INDEX timer_due ON timer (in_trash, due_at, place);
CREATE INDEX timer_queue ON timer (queue, due_at, place);
CREATE INDEX timer_run ON timer (run_id);
CREATE INDEX timer_canvas ON timer (canvas);
