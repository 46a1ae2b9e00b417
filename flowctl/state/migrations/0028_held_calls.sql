-- Calls that wait in the database instead of a queue: for their partition, their turn, or a decision.

CREATE TABLE held_call (
    seq ${serial},
    call_id ${text} NOT NULL,
    attempt BIGINT NOT NULL,
    socket ${text} NOT NULL,
    queue ${text} NOT NULL,
    reason ${text} NOT NULL,
    partition ${text} NOT NULL,
    since BIGINT NOT NULL,
    due_at BIGINT,
    run_id ${text} NOT NULL,
    canvas ${text} NOT NULL,
    priority BIGINT NOT NULL,
    limit_name ${text} NOT NULL,
    limit_partition ${text} NOT NULL,
    fair_partition ${text} NOT NULL,
    turn BIGINT NOT NULL DEFAULT 0,
    next_start BIGINT NOT NULL DEFAULT 0,
    lease ${text} NOT NULL DEFAULT '',
    starts BIGINT NOT NULL DEFAULT 0,
    successor ${text} NOT NULL DEFAULT '',
    message ${text}
);
CREATE UNIQUE INDEX held_call_id ON held_call (call_id, attempt) WHERE reason <> 'ended';
CREATE INDEX held_call_socket ON held_call (socket, reason, priority, turn, seq);
CREATE INDEX held_call_queue ON held_call (queue, reason) WHERE reason <> 'ended';
CREATE INDEX held_call_due ON held_call (socket, due_at) WHERE due_at IS NOT NULL;
CREATE INDEX held_call_run ON held_call (run_id) WHERE run_id <> call_id;
CREATE INDEX held_call_canvas ON held_call (canvas) WHERE canvas <> '';
CREATE INDEX held_call_debounce ON held_call (socket, partition, seq) WHERE reason = 'debounce' AND successor = '';
CREATE INDEX held_call_shared ON held_call (limit_name, due_at) WHERE reason = 'ended' AND limit_name <> socket;
CREATE INDEX held_call_limit ON held_call (limit_name, limit_partition, socket, priority, seq) WHERE reason = 'limit';
CREATE INDEX held_call_place ON held_call (limit_name, limit_partition)
    WHERE reason IN ('fair', 'running', 'retry', 'ended') AND limit_name <> '';
CREATE INDEX held_call_turn ON held_call (socket, fair_partition, priority, turn) WHERE turn > 0;
