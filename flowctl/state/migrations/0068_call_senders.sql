-- The caller that has sent the run of a call. Earlier releases leave the default, which means unknown.

ALTER TABLE call ADD COLUMN sender ${text} NOT NULL DEFAULT '?';
