-- One table for each kind of record that `lease`, `claim`, `ask` and `told` held. Their rows are copied.

-- Running daemons must not write between the copy and the end of the migration.
${postgres} LOCK TABLE lease, claim, ask, told IN SHARE ROW EXCLUSIVE MODE;

-- The worker that runs a call. `queue` and `message` are set while the broker no longer has the message.
CREATE TABLE call_owner (
    call_id ${text} PRIMARY KEY,
    worker ${text} NOT NULL,
    expires_at BIGINT NOT NULL,
    queue ${text} NOT NULL DEFAULT '',
    message ${text},
    CHECK ((queue = '') = (message IS NULL))
);
CREATE INDEX call_owner_worker ON call_owner (worker);
CREATE INDEX call_owner_claimed ON call_owner (expires_at) WHERE queue <> '';

INSERT INTO call_owner (call_id, worker, expires_at, queue, message)
SELECT call_id, worker, expires_at, queue, message FROM claim;

INSERT INTO call_owner (call_id, worker, expires_at)
SELECT substr(name, 6), holder, expires_at FROM lease WHERE name LIKE 'call/%'
ON CONFLICT (call_id) DO UPDATE SET worker = excluded.worker, expires_at = excluded.expires_at;

-- What the worker process of a deployment has taken over from the desired state.
CREATE TABLE worker_report (
    network ${text} NOT NULL,
    deployment ${text} NOT NULL,
    worker ${text} NOT NULL,
    pid BIGINT NOT NULL,
    last_cancellation BIGINT,
    expires_at BIGINT NOT NULL DEFAULT 0,
    plugs_checksum BIGINT,
    PRIMARY KEY (network, deployment)
);

INSERT INTO worker_report (network, deployment, worker, pid, last_cancellation, expires_at, plugs_checksum)
SELECT substr(place, 1, ${find}(place, '/') - 1), substr(place, ${find}(place, '/') + 1),
    substr(holder, 1, colon - 1), CAST(substr(holder, colon + 1) AS BIGINT), term, expires_at,
    (SELECT term FROM lease WHERE name = 'plugs/' || place AND holder = confirmed.holder)
FROM (
    SELECT substr(name, 11) AS place, length(rtrim(holder, '0123456789')) AS colon, holder, term, expires_at
    FROM lease WHERE name LIKE 'cancelled/%/%'
) AS confirmed
WHERE substr(holder, colon) LIKE ':_%';

-- The hosts for which an account of agents may write, or * for all.
CREATE TABLE account_host (
    account ${text} NOT NULL,
    host ${text} NOT NULL,
    PRIMARY KEY (account, host)
);

INSERT INTO account_host (account, host)
SELECT substr(name, 6, ${find}(substr(name, 6), '/') - 1), holder FROM lease WHERE name LIKE 'host/%/%'
ON CONFLICT DO NOTHING;

-- Requests of commands to agents, workers and the scheduler.
CREATE TABLE daemon_request (
    id ${text} PRIMARY KEY CHECK (id NOT LIKE '%/%'),
    kind ${text} NOT NULL,
    body ${text} NOT NULL,
    requester ${text} NOT NULL,
    expires_at BIGINT NOT NULL,
    is_accepted ${flag} NOT NULL DEFAULT FALSE
);

INSERT INTO daemon_request (id, kind, body, requester, expires_at, is_accepted)
SELECT substr(id, ${find}(id, '/') + 1),
    CASE
        WHEN id LIKE 'queue/%' THEN 'queue'
        WHEN id LIKE 'held/%' THEN 'held_messages'
        WHEN replace(body, ' ', '') LIKE '%"code_of":""%' THEN 'unused_images'
        WHEN body LIKE '%"code_of":%' THEN 'edited_code'
        ELSE 'logs'
    END,
    body, asker, expires_at, EXISTS (SELECT 1 FROM told WHERE ask_id = ask.id AND told.body = '{}')
FROM ask WHERE id NOT LIKE '%/%/%'
ON CONFLICT DO NOTHING;

CREATE TABLE daemon_response (
    id ${sequence},
    request_id ${text} NOT NULL REFERENCES daemon_request (id) ON DELETE CASCADE,
    body ${text} NOT NULL
);
CREATE INDEX daemon_response_request ON daemon_response (request_id, id);

-- Without acceptances, and without the empty logs with which agents of 0.1.0 answer every request.
INSERT INTO daemon_response (request_id, body)
SELECT request.id, told.body
FROM told JOIN daemon_request AS request ON request.id = substr(ask_id, ${find}(ask_id, '/') + 1)
WHERE told.body <> '{}' AND NOT (ask_id LIKE '%/%' AND told.body LIKE '{"agent":"%","place":%')
ORDER BY told.id;
