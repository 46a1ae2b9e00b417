-- The version of the processor that the error of a deployment concerns, so that it is not taken for that of a later one.
-- -1: it has no error, or its agent is older than this column.

ALTER TABLE deployment ADD COLUMN failed_version BIGINT NOT NULL DEFAULT -1;
