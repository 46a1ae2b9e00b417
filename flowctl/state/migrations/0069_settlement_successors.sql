-- A wait for an event asks whether its run replays or restarts another.
CREATE INDEX settlement_successor ON settlement (successor);

-- A replay that sends a separate run asks which ones the former run has sent.
CREATE INDEX IF NOT EXISTS event_sent ON event (run_id) WHERE action = 'sent';
