-- What passed through a queue or a network since the last sample, with a histogram of durations.

ALTER TABLE sample ADD COLUMN traffic ${text};

-- The named pages of charts that users pinned.
ALTER TABLE network ADD COLUMN pages ${text} NOT NULL DEFAULT '[]';
