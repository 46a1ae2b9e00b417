-- The last start of each slow rate, which all workers and their successors share.

CREATE TABLE rate_start (
    network ${text} NOT NULL REFERENCES network (name) ON DELETE CASCADE ON UPDATE CASCADE,
    owner ${text} NOT NULL,
    agent ${text} NOT NULL,
    at BIGINT NOT NULL,
    PRIMARY KEY (network, owner, agent)
);
