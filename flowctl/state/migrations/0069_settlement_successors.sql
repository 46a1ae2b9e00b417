-- A wait for an event asks whether its run replays or restarts another.
CREATE INDEX settlement_successor ON settlement (successor);
