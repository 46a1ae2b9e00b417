-- The history of names, which events held until now; see model/networks/name_history.py.

CREATE TABLE name_change (
    seq ${sequence},
    at BIGINT NOT NULL,
    network ${text} NOT NULL,
    old ${text} NOT NULL,
    new ${text} NOT NULL,
    keeps_keys ${flag} NOT NULL
);

INSERT INTO name_change (at, network, old, new, keeps_keys)
SELECT at, network,
    CASE kind WHEN 'plug' THEN network || '.' || object ELSE object END,
    CASE kind WHEN 'plug' THEN network || '.' || note ELSE note END,
    FALSE
FROM event WHERE kind <> 'call' AND kind IN ('queue', 'plug') AND action = 'renaming' ORDER BY id;

-- Former names that are in use again.
INSERT INTO name_change (at, network, old, new, keeps_keys)
SELECT MAX(earlier.at), used.network, used.name, '', TRUE
FROM (
    SELECT name AS network, name || '.' AS name FROM network
    UNION SELECT network, queue FROM socket
    UNION SELECT network, network || '.' || name FROM plug
) AS used
JOIN name_change AS earlier ON earlier.old = used.name OR (
    substr(earlier.old, length(earlier.old)) = '.' AND substr(used.name, 1, length(earlier.old)) = earlier.old
)
GROUP BY used.network, used.name ORDER BY used.name;

-- The IDs of calls with keys are derived from this; it stays when the socket gets another name.
ALTER TABLE socket ADD COLUMN key_scope ${text} NOT NULL DEFAULT '';
UPDATE socket SET key_scope = queue;

-- The IDs that sockets have had, so that an undo of a removal returns them.
CREATE TABLE socket_identity (
    id ${text} NOT NULL PRIMARY KEY,
    network ${text} NOT NULL,
    key_scope ${text} NOT NULL,
    at BIGINT NOT NULL
);
CREATE INDEX socket_identity_scope ON socket_identity (key_scope, at);
INSERT INTO socket_identity (id, network, key_scope, at) SELECT id, network, key_scope, created_at FROM socket;

-- Keys whose first call was cancelled before it started, with the call that has the key now.
CREATE TABLE reused_key (
    network ${text} NOT NULL REFERENCES network (name) ON DELETE CASCADE ON UPDATE CASCADE,
    first_id ${text} NOT NULL,
    call_id ${text} NOT NULL,
    at BIGINT NOT NULL,
    PRIMARY KEY (first_id, network)
);
CREATE INDEX reused_key_at ON reused_key (at);

-- The call that received a tag; empty in the rows of 0.5.0, whose statements name no index.
ALTER TABLE run_tag ADD COLUMN call_id ${text} NOT NULL DEFAULT '';
DROP INDEX run_tag_run;
CREATE UNIQUE INDEX run_tag_run ON run_tag (run_id, name, value, input_value, network, call_id);
