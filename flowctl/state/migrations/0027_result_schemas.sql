-- The JSON Schema of the result of a typed task; empty for other functions.
ALTER TABLE task ADD COLUMN result ${text} NOT NULL DEFAULT '';
