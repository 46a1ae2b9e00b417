-- The extensions that the leading scheduler has, and their faults.
ALTER TABLE lease ADD COLUMN extensions ${text} NOT NULL DEFAULT '{}';
