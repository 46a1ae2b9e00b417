-- The values that streams have passed on. Where `track` excludes them, one row without a type has the last position.
CREATE TABLE stream_value (
    call_id ${text} NOT NULL,
    position BIGINT NOT NULL,
    content_type ${text} NOT NULL,
    size BIGINT NOT NULL,
    body ${blob} NOT NULL,
    PRIMARY KEY (call_id, position)
);

-- The number of positions of a gather, which a stream sends last; 0 in rows of earlier releases.
ALTER TABLE gathering ADD COLUMN total BIGINT NOT NULL DEFAULT 0;
