-- Due times that the scheduler still has to send: those of a backfill, and those that wait for the previous run.

ALTER TABLE fire ADD COLUMN sent_at BIGINT;
ALTER TABLE fire ADD COLUMN waiting_since BIGINT;
ALTER TABLE fire ADD COLUMN backfill ${flag} NOT NULL DEFAULT FALSE;

CREATE INDEX fire_waiting ON fire (due_at) WHERE waiting_since IS NOT NULL;
CREATE INDEX fire_call ON fire (call_id);
