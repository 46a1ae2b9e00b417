-- The objects that a withdrawn canary has added, and that stay while its runs need them.
ALTER TABLE rollout ADD COLUMN leftovers ${text} NOT NULL DEFAULT '[]';
