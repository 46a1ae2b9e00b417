-- Only programs of 0.5.0 named these tables; they are empty.
DROP TABLE told;
DROP TABLE ask;
DROP TABLE claim;
DROP TABLE cancel;

-- For the sockets that such a program has added after the migration to 0.6.0.
UPDATE socket SET key_scope = queue WHERE key_scope = '';
