-- The secret end of the address of each webhook. It outlasts its socket, which `undo` can return.
CREATE TABLE webhook_address (
    socket_id ${text} NOT NULL PRIMARY KEY,
    address ${text} NOT NULL UNIQUE,
    is_replaced ${flag} NOT NULL
);
-- Until now it was the ID of the socket. Whether a removed socket was a webhook is not recorded.
INSERT INTO webhook_address (socket_id, address, is_replaced)
SELECT id, id, FALSE FROM socket WHERE spec LIKE '%"webhook":{%'
UNION SELECT id, id, FALSE FROM socket_identity WHERE id NOT IN (SELECT id FROM socket);

-- The records of deleted networks whose name another network has got: after `since`, up to and including `until`.
CREATE TABLE deleted_network (
    seq ${sequence},
    name ${text} NOT NULL,
    since BIGINT NOT NULL,
    until BIGINT NOT NULL
);
ALTER TABLE journal ADD COLUMN is_of_deleted ${flag} NOT NULL DEFAULT FALSE;
