-- The debounced calls that have passed their wait, so that a retry cannot follow a newer call.

CREATE TABLE debounce_winner (
    call_id ${text} NOT NULL PRIMARY KEY,
    socket ${text} NOT NULL,
    digest ${text} NOT NULL,
    sent_at BIGINT NOT NULL,
    successor ${text} NOT NULL
);
CREATE INDEX debounce_winner_newest ON debounce_winner (socket, digest) WHERE successor = '';
