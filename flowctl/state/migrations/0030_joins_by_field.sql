-- The field by which a value is joined, for display; `key` is its digest.
ALTER TABLE slot ADD COLUMN field ${text} NOT NULL DEFAULT '';

-- The oldest values of a socket, for the timeout of its join.
CREATE INDEX slot_order ON slot (socket, seq);
