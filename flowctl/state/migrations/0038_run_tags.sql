-- The tags of runs. One of the two values is empty: accounts with hidden payloads cannot read `input_value`.

CREATE TABLE run_tag (
    run_id ${text} NOT NULL,
    name ${text} NOT NULL,
    value ${text} NOT NULL,
    input_value ${text} NOT NULL,
    network ${text} NOT NULL,
    socket ${text} NOT NULL,
    at BIGINT NOT NULL
);
CREATE UNIQUE INDEX run_tag_run ON run_tag (run_id, name, value, input_value, network);
CREATE INDEX run_tag_value ON run_tag (value, at) WHERE value <> '';
CREATE INDEX run_tag_input ON run_tag (input_value, at) WHERE input_value <> '';
CREATE INDEX run_tag_at ON run_tag (at);
${postgres} ALTER TABLE run_tag REPLICA IDENTITY FULL;
