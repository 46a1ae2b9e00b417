-- The sockets that a token or an account with the role `caller` may call, as `network/processor.socket`.
ALTER TABLE token ADD COLUMN sockets ${text} NOT NULL DEFAULT '[]';
ALTER TABLE account ADD COLUMN sockets ${text} NOT NULL DEFAULT '[]';
