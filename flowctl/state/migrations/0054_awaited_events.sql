-- Events, and the steps that wait for them, are held calls that are found by their name.
CREATE INDEX held_call_name ON held_call (socket, partition, seq) WHERE reason IN ('event', 'kept');
-- The events that are reserved for a wait, whose ID is the comment.
CREATE INDEX decision_reserved ON decision (comment) WHERE is_released = 2;
