-- The `by` from which `limit_partition` was computed, so that a worker finds the calls that were
-- held under another one. Workers of 0.9.0 leave it empty.
ALTER TABLE held_call ADD COLUMN limit_by ${text} NOT NULL DEFAULT '';
