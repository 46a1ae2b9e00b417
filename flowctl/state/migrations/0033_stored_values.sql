-- Values that messages and records only refer to. The row is written before the content, so a crash leaves
-- no content without one.
CREATE TABLE stored_value (
    id ${text} NOT NULL PRIMARY KEY,
    store ${text} NOT NULL,
    size BIGINT NOT NULL,
    networks ${text} NOT NULL,
    is_complete ${flag} NOT NULL,
    unused_since BIGINT
);

-- The content of those that are stored in this database.
CREATE TABLE value_chunk (
    value_id ${text} NOT NULL,
    position BIGINT NOT NULL,
    content ${blob} NOT NULL,
    PRIMARY KEY (value_id, position)
);

-- The stores that were configured. The newest gets new values.
CREATE TABLE value_store (
    url ${text} NOT NULL PRIMARY KEY,
    credentials ${text},
    set_at BIGINT NOT NULL
);

CREATE INDEX call_references ON call (id) WHERE ${input_refers};
CREATE INDEX result_references ON result (call_id) WHERE ${body_refers};
CREATE INDEX stream_value_references ON stream_value (call_id) WHERE ${body_refers};
